//! Runs `samples/factors` with `dhow compose up` and with `dhow dev`, and lints its sources.

use crate::harness::eventually;
use crate::project::{COMMAND_TIMEOUT, Project};
use crate::running::{LINT_NODE, LINT_PYTHON, LINT_RUST};
use dhow_testing::Process;

/// Copies the sample without the results of earlier builds, and the interfaces and the adapter that it refers to.
const COPY: &str = concat!(
    "cd '",
    env!("CARGO_MANIFEST_DIR"),
    "/..'; tar -c --exclude node_modules --exclude .venv --exclude target samples/factors wit rustfmt.toml \
    languages/javascript | tar -x -C \"$OLDPWD\""
);

/// Keeps the programs of the first run for the second. Another build would give other bytes, which the node would
/// have to compile again.
const KEEP_PROGRAMS: &str = r#"
    keep() { printf '[build]\ncommand = "true"\noutput = "%s"\n' "$2" >"$1/dhow.toml"; }
    keep api "$CARGO_TARGET_DIR/wasm32-wasip2/release/api.wasm"; keep web dist/app.wasm; keep worker app.wasm"#;

#[test]
fn a_request_reaches_the_worker_both_ways() {
    let Some(project) = Project::created_by(COPY, "samples/factors", &["cargo", "npm", "python3"]) else { return };

    let (address, port) = (project.cluster().address(), project.cluster().free_port());
    project.run(&format!("WEB_PORT={port} dhow compose up --wait"));
    check_page(&project, &format!("http://{address}:{port}"));
    assert!(project.run("dhow compose logs worker").contains("| 1001 = 7 * 11 * 13"));
    project.run("dhow compose down -v");

    project.run(KEEP_PROGRAMS);
    let mut shell = project.shell(&project.path(""), "exec dhow dev --port 0");
    let (dev, lines) = Process::with_lines("dhow dev", &mut shell).unwrap();
    let dev = dev.ending_with(libc::SIGINT);
    let ready = lines.line_within("ready: ", COMMAND_TIMEOUT);
    let url = ready.split(' ').nth(1).unwrap();
    check_page(&project, url);
    // The Ingress sends this path to the API.
    let jobs = project.run(&format!("curl -fsS --noproxy '*' {url}/api/jobs"));
    assert!(jobs.contains(r#""factors":"7 * 11 * 13""#), "{jobs}");
    drop(dev);

    project.run(&format!("cd api; {LINT_RUST}"));
    project.run(&format!("cd web; {LINT_NODE}"));
    project.run(&format!(
        "cd worker; {}",
        LINT_PYTHON.replace("-d wit -w wasi:http/proxy@0.2.12", "-d ../wit -w subscriber")
    ));
}

/// Submits a number through the front end, and waits until the page shows the worker's answer.
fn check_page(project: &Project, url: &str) {
    let curl =
        |options: &str| project.run(&format!("curl -sS -m 60 --noproxy '*' -w '%{{http_code}}' {options} {url}"));
    assert!(curl("-d number=one").ends_with("400"));
    assert_eq!(curl("-d number=1001"), "303");
    eventually(|| {
        let page = curl("");
        page.contains("<li>1001 = 7 * 11 * 13</li>").then_some(()).ok_or(page)
    });
}
