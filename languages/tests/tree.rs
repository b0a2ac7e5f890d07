//! Runs the tables of file behaviours and of process facts with each language's program, natively and in a cluster.

use crate::project::Project;
use crate::tools::{self, LANGUAGES};
use crate::{python, rust};
use dhow_testing::{Capability, CommandExt as _, skip_unsupported};

#[test]
fn check() {
    tools::run_check("tests/tree");
}

#[test]
fn rust() {
    compare("rust", rust::tests::NEEDS, |_| {});
}

#[test]
fn c() {
    compare("c", &["cc", "$WASI_SDK_PATH/bin/clang"], |_| {});
}

#[test]
fn zig() {
    compare("zig", &["zig"], |_| {});
}

#[test]
fn go() {
    compare("go", &["go"], |_| {});
}

#[test]
fn python() {
    compare("python", python::tests::NEEDS, |project| {
        project.cache_steps(python::tests::SLOW_STEPS, python::tests::VERSIONS);
    });
}

#[test]
fn node() {
    compare("node", &["node", r#"test -f "$TOOLS/node-runtime/runtime/app.wasm""#], |_| {});
}

#[track_caller]
fn compare(program: &str, needs: &[&str], prepare: impl FnOnce(&Project)) {
    if !tools::has(&["python3", "unshare", "mount"]) {
        return;
    }
    let probe = tools::shell("unshare --map-root-user --mount --uts --pid --kill-child mount --rbind /dev /tmp", &[])
        .output_in_time();
    if !probe.unwrap().status.success() {
        return skip_unsupported(Capability::Namespaces);
    }
    let Some(project) = Project::created_by("mkdir ops", "ops", needs) else { return };
    prepare(&project);
    project.run(&format!("python3 -B '{LANGUAGES}/tests/tree/table.py' {program}"));
}
