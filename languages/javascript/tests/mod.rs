//! The JavaScript and TypeScript templates. A build is slow, so one program contains all but the first,
//! and the Pod's name selects one.

mod node;

use crate::behaviours::Trial;
use crate::harness::eventually;
use crate::notes::{check_notes, check_released_notes};
use crate::project::Project;
use crate::running::{check_http, check_logs_and_delete, check_sources, deploy_http};
use crate::tools::wants_latest;
use serde_json::{Value as Json, json};

pub const NEEDS: &[&str] = &["npm", "$TOOLS/bin/biome", "$TOOLS/bin/tsc"];
pub const LINT_NODE: &str =
    r#""$TOOLS/bin/biome" check --error-on-warnings --indent-style=space src; "$TOOLS/bin/tsc""#;
pub const SLOW_STEPS: &str = r"^npm (install|run build)|\.dhow/build\.sh";
pub const VERSIONS: &str = "node --version; npm --version";

const NOTES: [(&str, &str); 4] = [
    ("js-postgres", "--lang js --template postgres"),
    ("js-sqlite", "--lang js --template sqlite"),
    ("ts-postgres", "--lang ts --template postgres"),
    ("ts-sqlite", "--lang ts --template sqlite"),
];
const LIBRARIES: &str = r#""dependencies": {"@hono/node-server": "2.2.0", "@noble/ciphers": "2.5.0",
    "@noble/hashes": "2.5.1", "@types/better-sqlite3": "9.6.0", "drizzle-orm": "0.45.4", "jose": "6.3.3",
    "dotenv": "18.0.10", "node-sqlite3-wasm": "0.8.62", "uuid": "14.0.3", "zod": "4.7.4","#;
const MERGE: &str = "cp ../ts-postgres/package.json .; mv src/app.ts src/hello.ts; mv src/entry.ts src/app.ts";
const REUSE_BUILD: &str = r#"ln -s ../ts-app/.dhow/app.wasm .; rm package.json
    printf '[build]\ncommand = "true"\noutput = "app.wasm"\n' >dhow.toml"#;
/// The lock pins the dependencies of the libraries too. npm drops its other entries.
const LOCK: &str = include_str!("../package-lock.json");
const USE_LATEST: &str = r#"sed -Ei 's/: "[0-9][0-9.]*"/: "latest"/g' package.json"#;

#[test]
fn js_http() {
    let Some(project) = Project::new("js-app", "--lang js --template http", NEEDS) else { return };
    project.cache_steps(SLOW_STEPS, VERSIONS);
    check_http(&project);
    check_sources(&project, LINT_NODE, "pass 1");
}

#[test]
fn a_released_project_runs() {
    let Some(project) = Project::released("javascript", "0.4", &["npm"]) else { return };
    project.cache_steps(SLOW_STEPS, VERSIONS);
    check_released_notes(&project, "[]");
}

#[test]
fn javascript_templates_behave_as_natively() {
    let needs = [NEEDS, &["python3"]].concat();
    let Some(trial) = Trial::new("ts-app", "--lang ts --template http", &needs) else { return };
    let project = &trial.project;
    let notes = NOTES.map(|(name, options)| project.sibling(name, options));
    project.run("cp package.json original.json");
    trial.add_application("javascript");
    project.run(MERGE);
    project.edit("package.json", r#""dependencies": {"#, LIBRARIES);
    if wants_latest() {
        project.run(USE_LATEST);
    } else {
        std::fs::write(project.path("package-lock.json"), LOCK).unwrap();
    }
    for (name, _) in NOTES {
        project.run(&format!("mkdir src/{name}; cp ../{name}/src/*.?s src/{name}; rm src/{name}/*.test.*"));
    }

    project.cache_steps(SLOW_STEPS, VERSIONS);
    deploy_http(project);
    trial.compare("javascript", "exec node --import tsx src/native.ts");
    check_drizzle(&trial);
    project.request("/t/unhandled", "");
    check_log(project, "deployment/ts-app", &["Error: lost result", "Error: lost callback"]);
    check_logs_and_delete(project);
    check_refused_import(project);
    project.run("mv original.json package.json");
    check_sources(project, LINT_NODE, "pass 1");

    for project in &notes {
        let name = &project.name;
        project.run("ln -s ../ts-app/node_modules .");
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

/// Migrates both databases in Jobs, and uses them through the application in `src/shop`.
fn check_drizzle(trial: &Trial) {
    let project = &trial.project;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}});
    trial.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shop"}, "spec": spec}),
    );
    let mut pod = Json::Null;
    trial.change_pods(|spec| {
        spec["volumes"][1] = json!({"name": "default", "persistentVolumeClaim": {"claimName": "shop"}});
        pod = spec.clone();
    });
    // Only the new Pod may answer, and have the log.
    eventually(|| {
        let pods = pods_of(project, "app=ts-app");
        let is_replaced = matches!(&pods[..], [only] if only["spec"]["volumes"][1]["emptyDir"].is_null());
        is_replaced.then_some(()).ok_or_else(|| format!("{pods:?}"))
    });
    project.front_page();
    // Hono logs the error, and Drizzle puts the database's into its cause.
    assert_eq!(project.request("/shop/postgres", "-d tea").0, 500);
    check_log(
        project,
        "deployment/ts-app",
        &["Failed query", "node_modules/drizzle-orm/", "Caused by: ", "code: 42P01"],
    );

    pod["restartPolicy"] = json!("Never");
    pod["containers"][0].as_object_mut().unwrap().retain(|key, _| !key.ends_with("Probe"));
    for (name, command, status, says) in [
        ("migrate", "node src/shop/migrate.ts", 0, "migrated"),
        ("again", "npx tsx ./src/shop/migrate.ts", 0, "migrated"),
        ("rejected", "node src/shop/migrate.ts missing", 1, "the build found `drizzle/postgres`, `drizzle/sqlite`"),
        ("status", "node src/shop/migrate.ts a b", 2, "usage"),
        ("unknown", "npm start", 127, "unknown command `npm start`: this image has `node src/shop/migrate.ts`"),
    ] {
        pod["containers"][0]["command"] = command.split(' ').collect();
        let spec = json!({"backoffLimit": 0, "template": {"spec": pod}});
        trial.apply(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
        project.wait_for(&format!("job/{name}"), if status == 0 { "/status/succeeded" } else { "/status/failed" }, 1);
        let pods = pods_of(project, &format!("job-name={name}"));
        assert_eq!(pods[0]["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], status);
        check_log(project, &format!("job/{name}"), &[says]);
    }

    for (database, expected) in [
        ("sqlite", json!([[{"zero": 0, "name": "tea", "id": 1}], "SQLITE_CONSTRAINT_UNIQUE", [1, "tea", "a:b"]])),
        ("files", json!(["tea", "tea", "SQLITE_READONLY", "SQLITE_CANTOPEN", [3_126_250, 1]])),
        ("postgres", json!([{"name": "tea", "zoned": "2024-02-29 05:08:09.12+00", "plain": "2024-02-29 07:08:09.12"}])),
    ] {
        let (_, body) = project.request(&format!("/shop/{database}"), "-d tea");
        assert_eq!(serde_json::from_str::<Json>(&body).ok(), Some(expected), "{body}");
    }
}

fn pods_of(project: &Project, selector: &str) -> Vec<Json> {
    let list: Json = serde_json::from_str(&project.run(&format!("dhow get pods -l {selector} -o json"))).unwrap();
    list["items"].as_array().unwrap().clone()
}

fn check_log(project: &Project, object: &str, parts: &[&str]) {
    eventually(|| {
        let log = project.run(&format!("dhow logs {object}"));
        parts.iter().all(|part| log.contains(part)).then_some(()).ok_or(log)
    });
}

fn check_refused_import(project: &Project) {
    let import = r#"echo 'import "node:os"; import "@hono/node-server/serve-static";' >src/server.ts"#;
    let output = project.run(&format!("{import}; ! dhow build 2>&1 || exit 1; rm src/server.ts"));
    for part in ["`src/server.ts` imports `node:os`, but a handler has no", "the package `@hono/node-server` imports `"]
    {
        assert!(output.contains(part), "{output}");
    }
}
