//! The Python templates. A build is slow, so one program contains them all, and the Pod's name selects one.

use crate::behaviours::{DIRECTORY, Trial};
use crate::harness::eventually;
use crate::notes::check_notes;
use crate::project::Project;
use crate::running::{LINT_PYTHON, check_logs_and_delete, check_sources, deploy_http};
use serde_json::json;

const CLI: &str = env!("CARGO_MANIFEST_DIR");
const LINT_SCRIPTS: &str = r#"python=$TOOLS/python/bin/python
    "$python" -m ruff check -n ./*.py; "$python" -m ruff format -n --diff ./*.py
    "$python" -m mypy --strict --cache-dir "$cache" ./*.py"#;
const LIBRARIES: &str = r#"dependencies = ["gunicorn==27.0.1", "httpx==0.29.0", "pyjwt==2.15.1",
    "python-multipart==0.0.37", "requests==2.34.2", "starlette==1.11.2", "#;
const MERGE: &str = "cp ../py-sqlite/web.py sqlite_web.py; cd ../py-postgres
    cp web.py ../py-app/postgres_web.py; cp -R database.py migrations pyproject.toml ../py-app";
/// Makes a project use the packages and the program of `py-app`.
const REUSE_BUILD: &str = r#"ln -s ../py-app/.venv ../py-app/app.wasm .; rm pyproject.toml
    printf '[build]\ncommand = "true"\noutput = "app.wasm"\n' >dhow.toml"#;
const WORLD: &str = "dhow:python/handler --import-interface-name wasi:http/types@0.2.12=types \
    --import-interface-name wasi:tls/types@0.2.0-draft=tls";

#[test]
fn python_templates_behave_as_natively() {
    let Some(trial) = Trial::new("py-app", "--lang python --template http", &["python3"]) else { return };
    let project = &trial.project;
    let postgres = project.sibling("py-postgres", "--lang python --template postgres");
    let sqlite = project.sibling("py-sqlite", "--lang python --template sqlite");
    trial.add_application("python");
    project.run(MERGE);
    project.edit("pyproject.toml", "dependencies = [", LIBRARIES);
    project.edit("pyproject.toml", "web:app", "entry:app");
    project.edit("pyproject.toml", "preload = [", r#"preload = ["preloaded", "sqlalchemy.dialects.sqlite", "#);

    deploy_http(project);
    trial.compare("python", "HOME=$PWD exec .venv/bin/python -m gunicorn -b 127.0.0.1:$PORT -t 0 entry:app");
    assert!(!project.run("dhow logs deployment/py-app").contains("a request failed"));

    let data = json!({"url": trial.database_url().replace("verify-full", "disable")});
    trial.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "py-postgres-db"}, "stringData": data}),
    );
    for project in [postgres, sqlite] {
        project.run(REUSE_BUILD);
        check_notes(&project, "[]\n");
        assert!(project.run_own_tests().contains("Ran 1 test"));
    }
    check_starlette(&project.sibling("py-starlette", "--lang python"));
    check_frozen_setting(&trial);

    let lint = LINT_PYTHON.replace("wasi:http/proxy@0.2.12", WORLD).replace("./*.py", "./*.py dhow_wasi");
    check_sources(project, &lint, "Ran 1 test");
    for scripts in [DIRECTORY, &format!("{CLI}/../benches/templates"), &format!("{CLI}/../benches/compare")] {
        project.run(&format!("cache=$PWD/.scripts; cd '{scripts}'; {LINT_SCRIPTS}"));
    }
    // The compiler's warnings are errors.
    project.run(&format!("'{CLI}/templates/python/kdf/build.sh' rebuilt"));
}

fn check_starlette(project: &Project) {
    project.run(&format!("{REUSE_BUILD}; dhow deploy"));
    assert_eq!(project.front_page(), "Starlette");
    assert_eq!(project.request("/error", "").0, 500);
    assert_eq!(project.request("/?a=%C3%A9", ""), (200, "Starletteé".into()));
    assert!(project.request("/static/page.css", "").1.contains("teal"));
    let numbers = project.run("seq 30000 | tee numbers");
    assert!(project.request("/upload", "-F f=@numbers") == (200, numbers), "the upload differs");
    check_logs_and_delete(project);
}

/// Checks that a Pod does not serve with the build's value of one of its variables.
fn check_frozen_setting(trial: &Trial) {
    trial.change_pods(|pod| {
        pod["containers"][0]["env"] = json!([{"name": "FROZEN_SETTING", "value": "production"}]);
        pod["containers"][0]["readinessProbe"].take();
    });
    eventually(|| {
        let (status, _) = trial.project.request("/", "");
        let log = trial.project.run("dhow logs deployment/py-app || true");
        (status == 500 && log.contains("preloaded.py read FROZEN_SETTING during the build")).then_some(()).ok_or(log)
    });
    check_logs_and_delete(&trial.project);
}
