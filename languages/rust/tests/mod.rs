//! The Rust templates.

mod application;

use crate::gateway::Gateway;
use crate::project::Project;
use crate::running::{check_cron, check_http, check_sources};

pub const NEEDS: &[&str] = &[
    "cargo fmt --version",
    "cargo clippy --version",
    r#"test -d "$(rustc --print target-libdir --target wasm32-wasip2)""#,
];
pub const LINT_RUST: &str = "cargo fmt --check; cargo clippy --quiet --all-targets -- -D warnings";

#[test]
fn rust_http() {
    // `cargo new` refuses this name, which is a likely first choice.
    let Some(project) = Project::new("test", "--lang rust --template http", NEEDS) else { return };
    check_http(&project);
    check_sources(&project, LINT_RUST, "1 passed");
}

#[test]
fn rust_sqlite() {
    let Some(project) = Project::new("notes", "--lang rust --template sqlite", NEEDS) else { return };
    project.run("dhow deploy");
    assert_eq!(project.front_page(), "[]");
    assert_eq!(project.request("/", "-d \"it's milk\"").0, 201);
    assert_eq!(project.request("/", "-d ''").0, 400);
    project.run("dhow rollout restart deployment/notes; dhow rollout status deployment/notes");
    assert_eq!(project.front_page(), r#"[{"id":1,"text":"it's milk"}]"#);
    check_sources(&project, LINT_RUST, "2 passed");
}

#[test]
fn rust_postgres() {
    let Some(trial) = crate::behaviours::Trial::new("pg", "--lang rust --template postgres", NEEDS) else {
        return;
    };
    let (project, url) = (&trial.project, trial.database_url().replace("verify-full", "disable"));
    trial.apply(&serde_json::json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pg-db"}, "stringData": {"url": url},
    }));
    assert!(project.run("dhow deploy").contains("dhow port-forward -n default service/pg"));
    assert_eq!(project.front_page(), "[]");
    assert_eq!(project.request("/", "-d milk").0, 201);
    project
        .run("echo \"UPDATE notes SET text = upper(text); UPDATE notes SET text = text || '!';\" >migrations/0002.sql");
    project.run("dhow deploy");
    assert_eq!(project.front_page(), r#"[{"id":1,"text":"MILK!"}]"#);
    check_sources(project, LINT_RUST, "2 passed");
}

#[test]
fn rust_cron() {
    let longest = "a".repeat(52);
    let Some(project) = Project::new(&longest, "--lang rust --template cron", NEEDS) else { return };
    check_cron(&project);
    check_sources(&project, LINT_RUST, "1 passed");
}

#[test]
fn rust_operator() {
    let Some(project) = Project::new("greeter", "--lang rust --template operator", NEEDS) else { return };
    let wait_for_message = |message: &str| project.wait_for("configmap/greeter-example", "/data/message", message);
    project.run("dhow deploy");
    wait_for_message("Hello, World!");
    project.edit("k8s/greeting.yaml", "World", "Ada");
    project.run("dhow apply -f k8s/greeting.yaml");
    wait_for_message("Hello, Ada!");
    project.wait_for("greeting/greeter-example", "/status/observedGeneration", 2);
    project.run("dhow delete configmap greeter-example");
    wait_for_message("Hello, Ada!");
    check_sources(&project, LINT_RUST, "1 passed");
}

#[test]
fn rust_gateway() {
    let Some(gateway) = Gateway::new("--lang rust --template gateway", NEEDS) else { return };
    // The build names its own directory, and this shares compiled crates with the other tests.
    gateway.project.run(r#"mkdir -p "$CARGO_TARGET_DIR"; ln -s "$CARGO_TARGET_DIR" target"#);
    gateway.check_delivery();
    check_sources(&gateway.project, LINT_RUST, "2 passed");
}
