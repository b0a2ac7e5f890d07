//! Runs `samples/factors` with `dhow compose up` and with `dhow dev`, and lints its sources.

use crate::harness::{eventually, text};
use crate::javascript::tests::{self as javascript, LINT_NODE};
use crate::project::{COMMAND_TIMEOUT, Project};
use crate::python::tests as python;
use crate::rust::tests::{self as rust, LINT_RUST};
use dhow_testing::{CommandExt as _, Process};

/// Copies the sample without the results of earlier builds, and the interfaces and the adapter that it refers to.
const COPY: &str = concat!(
    "cd '",
    env!("CARGO_MANIFEST_DIR"),
    "/..'; tar -c --exclude node_modules --exclude .venv --exclude target samples/factors wit rustfmt.toml \
    languages/javascript/runtime languages/javascript/released | tar -x -C \"$OLDPWD\""
);

/// Keeps the programs of the first run for the second. Another build would give other bytes, which the node would
/// have to compile again.
const KEEP_PROGRAMS: &str = r#"
    keep() { printf '[build]\ncommand = "true"\noutput = "%s"\n' "$2" >"$1/dhow.toml"; }
    keep api "$CARGO_TARGET_DIR/wasm32-wasip2/release/api.wasm"; keep web dist/app.wasm; keep worker app.wasm"#;

/// The components read files outside their own folders.
const DIGESTS: &str = "find ../.. -type f -exec sha256sum {} + | sort";

const LINT_WORKER: &str = r#"cd worker; "$TOOLS/bin/ruff" check; "$TOOLS/bin/ruff" format --diff ./*.py
    .venv/bin/componentize-py -d ../wit -w subscriber bindings .bindings
    "$TOOLS/bin/mypy" --cache-dir "$CACHE/mypy" --python-executable .venv/bin/python ."#;

#[test]
fn a_request_reaches_the_worker_both_ways() {
    let needs = [rust::NEEDS, javascript::NEEDS, python::NEEDS].concat();
    let Some(project) = Project::created_by(COPY, "samples/factors", &needs) else { return };
    let inputs = [javascript::VERSIONS, python::VERSIONS, DIGESTS].join(";");
    project.cache_steps(&[javascript::SLOW_STEPS, python::SLOW_STEPS].join("|"), &inputs);

    let (address, port) = (project.cluster().address(), project.cluster().free_port());
    // Within the command, the variable would be an input of the cached steps.
    let mut up = project.shell(&project.path(""), "dhow compose up --wait 2>&1");
    let output = up.env("WEB_PORT", port.to_string()).output_within(COMMAND_TIMEOUT).unwrap();
    assert!(output.status.success(), "{}", text(&output.stdout));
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
    project.run(LINT_WORKER);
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
