//! The TypeScript template, and the database templates of both languages. A build is slow, so one program contains them
//! all, and the Pod's name selects one.

use crate::behaviours::Trial;
use crate::notes::check_notes;
use crate::running::{LINT_NODE, check_logs_and_delete, check_sources, deploy_http};
use serde_json::json;

const NOTES: [(&str, &str); 4] = [
    ("js-postgres", "--lang js --template postgres"),
    ("js-sqlite", "--lang js --template sqlite"),
    ("ts-postgres", "--lang ts --template postgres"),
    ("ts-sqlite", "--lang ts --template sqlite"),
];
const LIBRARIES: &str = r#""dependencies": {"@hono/node-server": "2.1.13", "@noble/ciphers": "2.5.0",
    "@noble/hashes": "2.5.1", "drizzle-orm": "0.45.4", "jose": "6.3.1", "node-sqlite3-wasm": "0.8.62",
    "uuid": "14.0.3", "zod": "4.6.7","#;
/// Takes the packages and the imports from the database templates, so that the build checks them.
const MERGE: &str = r#"cp ../ts-postgres/package.json .; mv src/app.ts src/hello.ts; mv src/entry.ts src/app.ts
    sed -i 's|// import dhow:|import dhow:|; $d' wit/world.wit
    { grep -h '^  import' ../ts-postgres/wit/world.wit ../ts-sqlite/wit/world.wit; echo '}'; } >>wit/world.wit"#;
const REUSE_BUILD: &str = r#"ln -s ../ts-app/dist/app.wasm .; rm package.json
    printf '[build]\ncommand = "true"\noutput = "app.wasm"\n' >dhow.toml"#;

#[test]
fn javascript_templates_behave_as_natively() {
    let Some(trial) = Trial::new("ts-app", "--lang ts --template http", &["npm"]) else { return };
    let project = &trial.project;
    let notes = NOTES.map(|(name, options)| project.sibling(name, options));
    project.run("cp package.json original.json");
    trial.add_application("ts");
    project.run(MERGE);
    project.edit("package.json", r#""dependencies": {"#, LIBRARIES);
    for (name, _) in NOTES {
        project.run(&format!(
            "mkdir src/{name}; cp ../{name}/src/*.?s src/{name}; cd src/{name}; rm main.* wasi.d.ts *.test.*
            sed -i 's|\"./dhow/|\"../dhow/|' *"
        ));
    }

    deploy_http(project);
    trial.compare("ts", "exec node --import tsx src/native.ts");
    check_logs_and_delete(project);
    project.run("mv original.json package.json");
    check_sources(project, LINT_NODE, "pass 1");

    for project in &notes {
        let name = &project.name;
        project.run("ln -s ../ts-app/node_modules .; npm run bundle");
        check_sources(project, LINT_NODE, "pass 1");
        // Both PostgreSQL templates start with an empty database, and a new server has two.
        let database = if name.starts_with("js") { "/postgres?sslmode=disable" } else { "/template1?sslmode=disable" };
        let data = json!({"url": trial.database_url().replace("/postgres?sslmode=verify-full", database)});
        let metadata = json!({"name": format!("{name}-db")});
        trial.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}));
        project.run(REUSE_BUILD);
        check_notes(project, "[]");
    }
}
