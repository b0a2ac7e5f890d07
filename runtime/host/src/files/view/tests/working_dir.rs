//! Tests where the paths of programs start that cannot ask for their working directory.

use std::fs;

use dhow_runtime_contract::{ImageDir, Mount, Scratch};

use super::*;
use crate::files::Setup;
use crate::files::working_dir::WorkingDirSource::{self, Interface, None as Unable, Variable};

/// Returns an instance with a claim at `/data` and read-only at `/ro`, and these files. Each contains its own path.
fn instance(dir: &std::path::Path, source: WorkingDirSource, working_dir: Option<&str>, files: &str) -> State {
    fs::create_dir_all(dir.join("image")).unwrap();
    fs::create_dir_all(dir.join("data")).unwrap();
    for file in files.split_whitespace() {
        let host = dir.join(if file.starts_with("/data/") { "" } else { "image" }).join(&file[1..]);
        fs::create_dir_all(host.parent().unwrap()).unwrap();
        fs::write(host, file).unwrap();
    }
    let mount = |guest: &str, read_only| Mount {
        host: dir.join("data"),
        below: "".into(),
        guest: guest.into(),
        read_only,
        volume: Some("data".into()),
        is_persistent: true,
    };
    let files = Files::open(Setup {
        mounts: vec![mount("/data", false), mount("/ro", true)],
        scratch: vec![Scratch { host: dir.join("own"), guest: "/".into(), files: Vec::new(), read_only: false }],
        image: vec![ImageDir { root: dir.join("image"), guest: "/".into() }],
        working_dir: working_dir.map(str::to_owned),
        ..Setup::default()
    });
    let files = files.unwrap();
    let start = Start::new(&files, working_dir, source);
    State::starting(files, &start)
}

#[tokio::test]
async fn a_relative_path_starts_in_the_working_directory_or_the_pod_is_told() {
    let data = Some("/data");
    // The program, `workingDir`, the files, the preopen and the path that it opens or creates, the file, and a warning.
    for (source, working_dir, files, call, expected, warns) in [
        (Unable, data, "", "/ out", "/data/out", false),
        (Unable, data, "", ". out", "/data/out", false),
        (Unable, data, "/in", ". ../in", "/in", false),
        (Unable, data, "/in", "/ in", "/in", false),
        (Unable, data, "/in", "/ ./in", "/data/in", false),
        (Unable, data, "/etc/a /data/etc/b", "/ etc/a", "/etc/a", true),
        (Unable, data, "/etc/a /data/etc/b", "/ etc/b", "/etc/b", true),
        (Unable, data, "/etc/a /data/etc/b", "/ etc/new", "/etc/new", true),
        (Unable, data, "/in /data/in", "/ in", "/in", true),
        (Unable, Some("/work"), "", "/ out", "/work/out", false),
        (Unable, Some("/work"), "/work/data/in", "/data in", "/data/in", false),
        (Unable, Some("/ro"), "", "/ out", "/out", false),
        (Interface, data, "", "/ out", "/out", true),
        (Variable, data, "", "/ out", "/out", false),
        // Earlier releases started these in their first mount.
        (Unable, None, "/data/db", "/ db", "/db", false),
        (Unable, None, "/data/db", ". db", "/data/db", false),
        (Unable, None, "/db", ". db", "/db", false),
        (Unable, None, "", ". out", "/data/out", false),
        (Unable, Some("/"), "/data/db", "/ db", "/db", false),
        (Variable, None, "/data/db", "/ db", "/db", true),
        (Variable, None, "/data/db", "/ other", "/other", false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut state = instance(dir.path(), source, working_dir, files);
        let (preopen, path) = call.split_once(' ').unwrap();
        let base = state.preopens.iter().find(|(_, name)| name == preopen).unwrap().0.rep();
        let file = state.open(base, path, OpenFlags::CREATE).await.unwrap();
        let case = format!("{source:?} {working_dir:?} {files}: {call}");
        let id = state.view().metadata_hash(file).await.unwrap().lower;
        let tree = state.files.tree();
        assert_eq!(tree.status(&tree.find(expected).unwrap()).expect(&case).id, id, "{case}");
        let notice = state.files.account().take_working_dir_notice();
        assert_eq!(notice.is_some_and(|it| it.is_warning && it.message.contains("`workingDir`")), warns, "{case}");
    }
}

#[test]
fn only_a_program_that_needs_it_gets_the_directory_dot() {
    for (source, working_dir, expected) in [
        (Unable, Some("/data"), ". / /data /ro"),
        (Unable, None, ". / /data /ro"),
        (Unable, Some("/"), "/ /data /ro"),
        (Interface, Some("/data"), "/ /data /ro"),
        (Variable, None, "/ /data /ro"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let state = instance(dir.path(), source, working_dir, "");
        let names: Vec<_> = state.preopens.iter().map(|(_, name)| name.as_str()).collect();
        assert_eq!(names.join(" "), expected, "{source:?} {working_dir:?}");
    }
}
