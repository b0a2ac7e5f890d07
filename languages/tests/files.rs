//! The files that `dhow new` and `dhow wit` write, and those that they leave alone. These tests need no tools.

use crate::harness::{launcher, text};
use dhow_languages::templates::adapters::{self, LOCK};
use dhow_testing::CommandExt as _;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the standard output on success, and the standard error otherwise.
fn dhow(directory: &Path, args: &str) -> Result<String, String> {
    let output = launcher().command().current_dir(directory).args(args.split(' ')).output_in_time().unwrap();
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

/// Turns a new project into one that a release without `dhow.lock` made. Returns its files after a refresh.
fn make_released(project: &Path, language: &str) -> BTreeMap<PathBuf, String> {
    dhow(project.parent().unwrap(), &format!("new app --lang {language}")).unwrap();
    assert!(!project.join("src/dhow").exists() && !project.join(LOCK).exists());
    fs::remove_file(project.join("dhow.toml")).unwrap();
    fs::write(project.join("package.json"), r#"{"scripts": {"build": "componentize-js"}}"#).unwrap();
    fs::write(project.join(format!("src/app.{language}")), "mine").unwrap();
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../languages/javascript/tests/released");
    fs::copy(released.join(format!("main.{language}.in")), project.join(format!("src/main.{language}"))).unwrap();
    fs::create_dir(project.join("wit")).unwrap();
    fs::copy(released.join("world.wit.in"), project.join("wit/world.wit")).unwrap();
    let mut current = tree(project);
    let plan = adapters::plan(&|path| current.get(Path::new(path)).cloned()).unwrap().unwrap();
    current.extend(plan.changes.into_iter().map(|change| (change.path.into(), change.text.unwrap())));
    current.insert(LOCK.into(), plan.lock);
    for (path, text) in current.iter().filter(|(path, _)| path.starts_with("src/dhow")) {
        for module in text.split("\"./").skip(1).filter_map(|rest| rest.split_once(".js\"")) {
            assert!(current.contains_key(&path.with_file_name(format!("{}.ts", module.0))), "{path:?}: {}", module.0);
        }
    }
    current
}

/// Returns the report. It finds no tools, and so builds nothing.
fn doctor(project: &Path) -> String {
    let output = launcher()
        .command()
        .current_dir(project)
        .env("PATH", project)
        .args(["doctor", "--kubeconfig", "missing"])
        .output_in_time();
    text(&output.unwrap().stdout)
}

#[test]
fn refresh_updates_the_adapter_of_a_released_project() {
    for language in ["js", "ts"] {
        let parent = tempfile::tempdir().unwrap();
        let project = parent.path().join("app");
        let current = make_released(&project, language);
        assert!(doctor(&project).contains("script): run `dhow refresh`"));
        dhow(parent.path(), "refresh").unwrap();
        assert!(tree(&project) == current);
        assert!(doctor(&project).contains("ok       adapter"));
        assert_eq!(dhow(&project, "refresh").unwrap(), "the adapters are up to date\n");
    }
}

#[test]
fn refresh_loses_no_edit_and_follows_no_link() {
    let parent = tempfile::tempdir().unwrap();
    let project = parent.path().join("app");
    let mut expected = make_released(&project, "ts");
    fs::write(project.join("wit/world.wit"), "edited").unwrap();
    fs::write(project.join("wit/world.wit.orig"), "earlier").unwrap();
    let before = tree(&project);
    assert!(dhow(&project, "refresh").unwrap_err().contains("edits of yours: wit/world.wit\n"));
    std::os::unix::fs::symlink("../k8s", project.join("src/dhow")).unwrap();
    assert!(dhow(&project, "refresh --force").unwrap_err().contains("has a symbolic link"));
    fs::remove_file(project.join("src/dhow")).unwrap();
    assert!(tree(&project) == before);
    dhow(&project, "refresh --force").unwrap();
    expected.insert("wit/world.wit.orig".into(), "earlier".into());
    expected.insert("wit/world.wit.orig.orig".into(), "edited".into());
    assert!(tree(&project) == expected);
}

#[test]
fn doctor_checks_the_dependencies() {
    let project = tempfile::Builder::new().prefix("app").tempdir().unwrap();
    let package =
        r#"{"scripts": {"build": "jco"}, "dependencies": {"express": "5", "hono": "4", "bcryptjs": "3", "x": "1"}}"#;
    fs::write(project.path().join("package.json"), package).unwrap();
    let report = doctor(project.path());
    for line in [
        "express does not work",
        "Use Hono",
        "bcryptjs needs a change",
        "ok       libraries: hono\n",
        "untested libraries: x\n",
    ] {
        assert!(report.contains(line), "{report}");
    }
}
