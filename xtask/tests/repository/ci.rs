//! Tests the scripts by which CI reuses crates and tools, and reports the size, on small repositories.
#![allow(clippy::unwrap_used, reason = "the helpers belong to the tests")]

use dhow_testing::{CommandExt as _, require_programs};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

fn run(dir: &Path, script: &str) -> String {
    Command::new("bash").current_dir(dir).args(["-ec", script]).try_run().unwrap()
}

/// Creates a repository with this project's `.ci`, and adds the files that `script` writes.
fn repository(dir: &Path, script: &str) {
    fs::create_dir(dir).unwrap();
    run(dir, &format!("git init -q; cp -r '{}/../.ci' .; {script}; git add -A", env!("CARGO_MANIFEST_DIR")));
}

#[test]
fn the_cached_checkout_follows_the_content_of_any_clone() {
    if let Err(missing) = require_programs(&["git"]) {
        return missing.skip();
    }
    let dir = tempfile::tempdir().unwrap();
    let [first, second, copy] = ["first", "second", "copy"].map(|name| dir.path().join(name));
    repository(&first, "for name in same changed removed damaged deleted; do echo 1 >$name; done");
    run(&first, ".ci/checkout ../copy; cd ../copy; touch -d @0 *; git update-index -q --refresh");
    run(&copy, "echo 2 >damaged; echo 1 >stray; mkdir target; echo 1 >target/kept; : >.git/index.lock");

    // A clone whose files are older than the last build, which Cargo would take for unchanged.
    repository(
        &second,
        "for name in same changed damaged deleted folder; do echo 1 >$name; done; echo secret >.gitignore",
    );
    run(
        &second,
        "echo 2 >changed; rm deleted folder; mkdir folder; echo 1 >folder/new; echo 1 >uncommitted; echo 1 >secret; touch -d @0 *; .ci/checkout ../copy",
    );
    assert_eq!(run(&copy, "grep -r . *"), "changed:2\ndamaged:1\nfolder/new:1\nsame:1\ntarget/kept:1\nuncommitted:1\n");
    let is_old =
        |name| File::open(copy.join(name)).unwrap().metadata().unwrap().modified().unwrap() == SystemTime::UNIX_EPOCH;
    assert_eq!(["same", "changed", "damaged"].map(is_old), [true, false, false]);

    assert!(run(&second, "! .ci/checkout ../first 2>&1").contains("is not a checkout of CI"));
    assert_eq!(run(&first, "cat removed"), "1\n");
}

#[test]
fn only_a_tool_whose_version_changes_is_installed_again() {
    if let Err(missing) = require_programs(&["git", "flock"]) {
        return missing.skip();
    }
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("project");
    let shared = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/guests/toolchain.sh");
    repository(&root, &format!("mkdir -p tests/guests languages/new; cp '{shared}' tests/guests; echo s1 >sail.lock"));
    let recipes = r#"
        tool_oar() { true; echo o1 >programs/oar; }
        tool_sail() { cp "$root/sail.lock" programs/sail; }
        tool_boat() { cp "$tools/sail/programs/sail" programs/boat; }"#;
    fs::write(root.join("languages/new/tools.sh"), recipes).unwrap();
    // The change; then the tools that are installed, and the contents of `boat`, `oar` and `sail`.
    for (change, expected) in [
        (":", "oar sail boat s1 o1 s1"),
        ("rm -r target; echo '# A comment.' >>.ci/tools.sh", "s1 o1 s1"),
        ("sed -i s/o1/o2/ languages/new/tools.sh", "oar s1 o2 s1"),
        ("echo s2 >sail.lock", "sail boat s2 o2 s2"),
        ("echo s1 >sail.lock", "s1 o2 s1"),
        ("sed -i s/true/false/ languages/new/tools.sh", "failed oar s1 s1"),
        (":", "failed oar s1 s1"),
    ] {
        let install = "env -u GUEST_TOOLS DHOW_TEST_CACHE=../cache .ci/install oar boat >log || echo failed";
        let output =
            run(&root, &format!("{change}; {install}; sed -n 's/^==> install //p' log; cat target/guest-tools/bin/*"));
        assert_eq!(Vec::from_iter(output.lines()).join(" "), expected, "{change}");
    }
}

#[test]
fn the_builds_of_a_killed_run_are_kept_unless_another_build_follows() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"
        verdict() { has_only_claimed_builds . && echo kept || echo cleaned; }
        verdict
        (claim_builds .; sleep 4; touch crate; until [[ last-run -nt crate ]]; do sleep 0.1; done; kill -KILL $BASHPID) || true
        verdict
        until [[ other -nt last-run ]]; do sleep 0.2; touch other; done
        verdict"#;
    let output = run(dir.path(), &format!("source '{}/../.ci/step.sh'{script}", env!("CARGO_MANIFEST_DIR")));
    assert_eq!(output, "cleaned\nkept\ncleaned\n");
}

#[test]
fn the_size_separates_the_product_from_tests_and_tools() {
    if let Err(missing) = require_programs(&["git"]) {
        return missing.skip();
    }
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("project");
    repository(
        &root,
        r#"mkdir -p api/src api/tests xtask docs/reference bin languages/go/{runtime/net,templates/build,tests}
        seq 3 | tee languages/go/{runtime/net/a.go,runtime/go.sum,templates/build/a.go,templates/a.rs,tests/a.go}
        printf '#[cfg(test)]\nmod tests;\nfn a() {}\n#[cfg(test)]\nmod inline {\n}\n' >api/src/lib.rs
        seq 10 | tee api/src/tests.rs api/tests/main.rs xtask/main.rs docs/reference/cli.md >docs/upgrade.md
        mkdir -p dashboard/{web,dist} languages/javascript/node/runtime/edits
        seq 5 | tee dashboard/web/a.tsx dashboard/dist/a.js >api/data.yaml
        printf '  reason: "a",\n' >languages/javascript/node/runtime/edits/a.mjs
        printf '#!/bin/sh\ncat "$3"\n' >bin/nm; chmod +x bin/nm
        printf '0 t <wasmtime::runtime::component::linker::LinkerInstance<a::Guest>>::func_wrap%s\n' \
            '::<a::f>' '_async::<(u32,)>' '::<a::f>::{closure#0}' >symbols"#,
    );
    let table = run(&root, "PATH=$PWD/bin:$PATH .ci/size symbols 100");
    for (name, expected) in [
        ("lines of product code", "6"),
        ("lines of the dashboard", "5"),
        ("lines of adapters", "4"),
        ("characters of adapters", "15"),
        ("lines of tests", "25"),
        ("edits of other projects' code", "1"),
        ("words of the manual", "10"),
        ("host functions", "2"),
        ("processor minutes of CI", "2"),
    ] {
        let row: Vec<&str> = table.lines().find_map(|row| row.strip_prefix(name)).unwrap().split_whitespace().collect();
        assert_eq!(row[row.len() / 2], expected, "{name} in {table}");
    }
}
