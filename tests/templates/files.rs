//! The files that `dhow new` and `dhow wit` write, and those that they leave alone. These tests need no tools.

use crate::harness::text;
use crate::project::DHOW;
use dhow_testing::CommandExt as _;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the standard output on success, and the standard error otherwise.
fn dhow(directory: &Path, args: &str) -> Result<String, String> {
    let output = Command::new(DHOW).current_dir(directory).args(args.split(' ')).output_in_time().unwrap();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Reads all files below a directory, by their relative paths.
fn tree(directory: &Path) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            files.extend(tree(&entry.path()).into_iter().map(|(path, text)| (name.join(path), text)));
        } else {
            files.insert(name, fs::read_to_string(entry.path()).unwrap_or_default());
        }
    }
    files
}

#[test]
fn new_prints_the_next_commands_and_accepts_an_existing_directory() {
    let parent = tempfile::tempdir().unwrap();
    fs::create_dir(parent.path().join("app")).unwrap();
    fs::write(parent.path().join("app/LICENSE"), "mine").unwrap();
    assert!(dhow(parent.path(), "new app --lang go").unwrap().ends_with("\n  cd app\n  dhow dev\n"));
    let files = tree(&parent.path().join("app"));
    assert_eq!(files[Path::new("LICENSE")], "mine");
    assert!(files[Path::new("go.mod")].starts_with("module example.com/app\n"));
}

#[test]
fn a_refused_command_changes_nothing() {
    let parent = tempfile::tempdir().unwrap();
    for directory in ["edited/src", "linked", "wit/deps"] {
        fs::create_dir_all(parent.path().join(directory)).unwrap();
    }
    for file in ["edited/src/app.rs", "file", "wit/deps/io.wit"] {
        fs::write(parent.path().join(file), "mine").unwrap();
    }
    std::os::unix::fs::symlink("../elsewhere", parent.path().join("linked/README.md")).unwrap();
    let before = tree(parent.path());
    for (args, message) in [
        ("new edited --lang rust", "edited already has src/app.rs with other contents"),
        ("new linked --lang rust", "linked already has README.md with other contents"),
        ("new file --lang rust", "cannot create file/"),
        ("new ../up --lang rust", "invalid name `../up`"),
        ("new app", "needs `--lang`"),
        ("new app --lang java", "possible values: rust, js, ts, python, go, c"),
        ("new app --lang c --template sqlite", "sqlite    rust"),
        ("wit", "wit already has deps/io.wit with other contents"),
    ] {
        let error = dhow(parent.path(), args).unwrap_err();
        assert!(error.contains(message), "{args}: {error}");
        assert_eq!(tree(parent.path()), before, "{args}");
    }
}

#[test]
fn wit_writes_all_interfaces_of_the_repository() {
    let parent = tempfile::tempdir().unwrap();
    dhow(parent.path(), "wit a/b").unwrap();
    let (written, expected) =
        (tree(&parent.path().join("a/b")), tree(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../wit")));
    assert!(written == expected, "{:?} differ from {:?}", written.keys(), expected.keys());
    assert_eq!(dhow(parent.path(), "wit a/b").unwrap(), "wrote 0 files to a/b\n");
}
