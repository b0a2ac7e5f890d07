//! Keeps a test's slow results for its next run: those of build commands, and the code that its node has compiled.

use crate::harness::text;
use crate::tools::{self, LANGUAGES};
use dhow_testing::{CommandExt as _, SharedCode};
use std::cell::RefCell;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// `TMPDIR` differs between runs, and the target directory may be within a Git repository and a Cargo workspace.
const WORK_PARENT: &str = "/tmp";

pub struct Cache {
    directory: PathBuf,
    code: SharedCode,
    /// The variables of `bin/sh`.
    steps: RefCell<Vec<(&'static str, String)>>,
    /// Held while the test runs. It was modified at the test's start.
    lock: File,
}

impl Cache {
    pub fn of_this_test() -> Self {
        let test = std::thread::current().name().unwrap().replace("::", "-");
        Self::open(Path::new(env!("CARGO_TARGET_TMPDIR")).join("languages").join(test))
    }

    fn open(directory: PathBuf) -> Self {
        for name in ["code", "steps"] {
            fs::create_dir_all(directory.join(name)).unwrap();
        }
        let lock = File::create(directory.join("lock")).unwrap();
        lock.lock().unwrap();
        let code = SharedCode::of_runtime(directory.join("code")).unwrap();
        Self { directory, code, steps: RefCell::default(), lock }
    }

    /// Returns the directory that must be on `PATH`, before the system's `sh`.
    pub fn programs() -> PathBuf {
        Path::new(LANGUAGES).join("tests/bin")
    }

    /// Returns an empty directory that has the same path in each run, because programs contain their sources' paths.
    pub fn work_directory(&self) -> TempDir {
        let name = format!("with space {:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.directory));
        // A killed run leaves it behind. If it cannot be removed, its creation fails.
        let _removed = fs::remove_dir_all(Path::new(WORK_PARENT).join(&name));
        tempfile::Builder::new().prefix(&name).rand_bytes(0).tempdir_in(WORK_PARENT).unwrap()
    }

    pub fn enable_steps(&self, pattern: &str, inputs: &str) {
        self.steps.replace(vec![("CACHED_STEPS", pattern.to_owned()), ("CACHED_INPUTS", inputs.to_owned())]);
    }

    /// Tools that validate their own caches can keep them below `$CACHE`.
    pub fn configure(&self, shell: &mut Command) {
        shell.env("CACHE", &self.directory).envs(self.steps.borrow().clone());
    }

    /// Gives the compiled code to the cluster in `data`, which finds it by the digests of programs.
    pub fn give_code(&self, data: &Path) {
        for node in entries(&data.join("nodes")) {
            self.give_code_to_node(&node);
        }
    }

    pub fn give_code_to_node(&self, node: &Path) {
        self.code.copy_to(&node.join("compiled")).unwrap();
    }

    /// Keeps only what this run has used: the code of the programs in the registry or on the node, and its steps.
    pub fn keep_results(&self, data: &Path) {
        fs::remove_dir_all(self.directory.join("code")).unwrap();
        for node in entries(&data.join("nodes")) {
            for blob in entries(&data.join("server/registry/blobs")).chain(entries(&node.join("images/sha256"))) {
                let prefix = format!("sha256-{}.", blob.file_stem().unwrap().display());
                // A failure only makes the next run compile. The node may just have removed the file.
                let _kept = self.code.add_from(&node.join("compiled"), &prefix);
            }
        }
        let started = self.lock.metadata().unwrap().modified().unwrap();
        for step in entries(&self.directory.join("steps")) {
            if step.metadata().unwrap().modified().unwrap() < started {
                fs::remove_dir_all(step).unwrap();
            }
        }
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path())
}

#[test]
fn a_step_runs_again_if_any_input_differs() {
    if !tools::has(&["b2sum", "find /dev/null -printf %p"]) {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let (cache, mark) = (Cache::open(root.path().join("cache")), root.path().join("ran"));
    for (before, end, version, runs, expected) in [
        (":", "", "1", true, "said\nout\na\n"),
        (":", "", "1", false, "said\nout\na\n"),
        (":", "", "2", true, "said\nout\na\n"),
        ("echo b >in", "", "1", true, "said\nout\nb\n"),
        ("touch .hidden", "", "1", true, "said\nout\na\n"),
        ("export SETTING=1", "", "1", true, "said\nout\na\n"),
        (":", "false", "1", true, "said\n"),
        (":", "false", "1", true, "said\n"),
    ] {
        let work = cache.work_directory();
        let step = format!("mv in out; echo said >&2; touch \"$MARK\"; {end}");
        let mut shell =
            tools::shell(&format!("echo a >in; {before}; sh -c '{step}' 2>&1; ls; cat out"), &[&Cache::programs()]);
        cache.enable_steps("^mv ", version);
        cache.configure(shell.current_dir(&work).env("MARK", &mark));
        let output = text(&shell.output_in_time().unwrap().stdout);
        assert_eq!((fs::remove_file(&mark).is_ok(), output.as_str()), (runs, expected), "{before}, {end}, {version}");
    }
}
