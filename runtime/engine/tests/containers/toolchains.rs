//! Tests guests written in other languages. Each is built if its toolchain is installed, and reported as skipped
//! otherwise. `tests/guests/README.md` explains how to install the toolchains.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use dhow_engine::{Io, Program};
use dhow_runtime_contract::{EntryPoint, Scratch};
use dhow_testing::SharedCode;
use tokio::io::AsyncReadExt;

use crate::rig::{Net, guests, output, rig, run, serve, spec, start, until, with_data, with_scratch};

/// What a guest's build script ends with where its toolchain is missing.
const SKIPPED: i32 = 77;

/// The programs of a language, built.
struct Built {
    language: &'static str,
    dir: PathBuf,
    /// Keeps other runs out of the directory.
    _lock: File,
}

impl Built {
    async fn load(&self, name: &str) -> Program {
        let path = self.dir.join(name).with_extension("wasm");
        let (name, cache) = (format!("{}-{name}", self.language), rig().dir.path().join("cache"));
        let shared = SharedCode::of_runtime(self.dir.join(&name)).unwrap();
        shared.copy_to(&cache).unwrap();
        let program = rig().engine.load(&path, &format!("sha256:{name}")).await.unwrap();
        shared.add_from(&cache, &format!("sha256-{name}.")).unwrap();
        program
    }
}

/// Builds a language's guests, or reports a skip and returns `None` if its toolchain is missing. If `slow_tool` is one
/// that `.ci/install` has installed, the guests and their code are kept until it or their sources change.
fn build(language: &'static str, slow_tool: Option<&str>) -> Option<Built> {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("toolchains").join(language);
    fs::create_dir_all(&root).unwrap();
    let lock = File::open(&root).unwrap();
    lock.lock().unwrap();
    let built = Built { language, dir: root.join("guests"), _lock: lock };
    let version = slow_tool.and_then(|name| {
        // Each version of a tool has its own directory.
        let tool = dhow_testing::tools().join("bin").join(name).canonicalize().ok()?;
        let own = fs::read_dir(guests().join(language)).unwrap().map(|entry| entry.unwrap().path());
        // componentize-py writes this folder beside the sources.
        let mut sources: Vec<_> = own.filter(|path| !path.ends_with("__pycache__")).collect();
        sources.sort();
        sources.extend(["toolchain.sh", "../../wit"].map(|path| guests().join(path)));
        Some(format!("{} {}", tool.display(), SharedCode::version_of(&sources).unwrap()))
    });
    let stamp = built.dir.join("version");
    if version.is_some() && version == fs::read_to_string(&stamp).ok() {
        return Some(built);
    }
    if built.dir.exists() {
        fs::remove_dir_all(&built.dir).unwrap();
    }
    fs::create_dir(&built.dir).unwrap();
    let why = match Command::new(guests().join(language).join("build.sh")).arg(&built.dir).output() {
        Ok(output) if output.status.code() == Some(SKIPPED) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Ok(output) => {
            assert!(output.status.success(), "{language}: {}", String::from_utf8_lossy(&output.stderr));
            fs::write(stamp, version.unwrap_or_default()).unwrap();
            return Some(built);
        }
        Err(error) => error.to_string(),
    };
    dhow_testing::skip(format!("guests in `{language}` were not tested: {}", why.trim()));
    None
}

/// Arguments, environment, a file on a mount, standard input, and a code of its own.
async fn is_a_program(program: &Program, args: &[&str], code: i32) {
    assert_eq!(program.entry(), EntryPoint::Command);
    let dir = tempfile::tempdir().unwrap();
    let (guest_stdout, mut stdout) = tokio::io::duplex(1024);
    let (guest_stderr, mut stderr) = tokio::io::duplex(1024);
    let io = Io::Streams {
        stdin: Some(Box::new(b"one\ntwo\n".as_slice())),
        stdout: Box::new(guest_stdout),
        stderr: Box::new(guest_stderr),
        tty: false,
    };
    let container = rig().engine.start(program, with_data(dir.path(), false, args), io, Net::new().pod(2));
    let (mut said, mut errors) = (String::new(), String::new());
    let (out, err) = tokio::join!(stdout.read_to_string(&mut said), stderr.read_to_string(&mut errors));
    out.and(err).unwrap();
    let exit = container.wait().await;
    assert_eq!(said, "/data value\ntext\nONE\nTWO\n", "{args:?}: {exit:?} {errors}");
    assert_eq!(exit.code, code, "{args:?}: {exit:?} {errors}");
    let files: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(matches!(files.as_slice(), [file] if fs::read_to_string(file).unwrap() == "text"), "{files:?}");
}

/// The program logs to `/dev/stdout`, waits for the stop notice without blocking, and saves a file with `O_SYNC`.
async fn is_a_daemon(program: &Program) {
    let (data, dev) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let spec = with_scratch(dev.path(), "/dev", with_data(data.path(), false, &["program", "daemon"]));
    let container = start(program, spec, Net::new().pod(2));
    until(|| output(&container).contains('\n')).await;
    container.stop(Duration::from_secs(60));
    assert_eq!((container.wait().await.code, output(&container).as_str()), (0, "waiting\n"));
    assert_eq!(fs::read_to_string(data.path().join("state")).unwrap(), "saved");
}

/// Answers of an HTTP handler, each by an instance of its own.
async fn answers(program: &Program, cases: &[(&str, &str, u16, &str)]) {
    assert_eq!(program.entry(), EntryPoint::Http);
    let net = Net::new();
    let container = start(program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    for &(path, body, status, text) in cases {
        let found = net.request("10.64.0.2:8080", path, body).await;
        assert_eq!((found.0, found.1.as_str()), (status, text), "{path}: {}", output(&container));
    }
    container.kill();
    container.wait().await;
}

const FAILED: &str = "the program failed; see its log\n";

#[tokio::test]
async fn programs_in_go() {
    let Some(go) = build("go", None) else { return };
    let program = go.load("program").await;
    is_a_program(&program, &["go", "/data"], 7).await;
    let (exit, said) = run(&program, spec(&["go", "nest"]), Net::new().pod(2)).await;
    assert_eq!((exit.code, said.as_str()), (0, "<nil>\n"), "{exit:?}");
    starts_in_the_root(&program).await;
    is_a_daemon(&program).await;
}

/// `/data` is the first mount, which must not change what a path means.
async fn starts_in_the_root(program: &Program) {
    for (existing, path, working_dir, expected) in [
        ("other", "data/note", None, "/  <nil>"),
        ("note", "data/note", None, "/ old <nil>"),
        ("note", "note", None, "/  <nil>"),
        ("note", "note", Some("/data"), "/data old <nil>"),
    ] {
        let (volume, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = volume.path().join(existing);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "old").unwrap();
        let mut spec = with_data(volume.path(), false, &["go", "append", path]);
        spec.mounts[0].is_persistent = true;
        spec.scratch =
            vec![Scratch { host: root.path().join("root"), guest: "/".into(), files: Vec::new(), read_only: false }];
        spec.env = working_dir.iter().map(|dir: &&str| ("PWD".to_owned(), (*dir).to_owned())).collect();
        let (exit, said) = run(program, spec, Net::new().pod(2)).await;
        assert_eq!((exit.code, said.trim_end()), (0, expected), "{path}: {exit:?}");
    }
}

#[tokio::test]
async fn programs_in_c() {
    let Some(c) = build("c", None) else { return };
    let program = c.load("program").await;
    // Its libc ends by `exit`, which knows success and failure only.
    is_a_program(&program, &["c", "plain", "/data"], 1).await;
    is_a_daemon(&program).await;
    let net = Net::new();
    let server = serve(&program, &["c", "serve", "7000"], net.pod(2)).await;
    for word in ["first", "second"] {
        let (exit, said) = run(&program, spec(&["c", "call", "10.64.0.2", "7000", word]), net.pod(3)).await;
        assert_eq!((exit.code, said), (0, format!("{word}\n")));
    }
    let (exit, said) = run(&program, spec(&["c", "call", "nobody.default.svc", "7000", "x"]), net.pod(3)).await;
    assert!(exit.code == 1 && said.starts_with("nobody.default.svc: "), "{said}");
    server.kill();
    let cases = [("/path?query", "", 201, "/path?query 1\n"), ("/", "", 201, "/ 1\n"), ("/abort", "", 500, FAILED)];
    answers(&c.load("handler").await, &cases).await;
}

#[tokio::test]
async fn programs_in_python() {
    let Some(python) = build("python", Some("componentize-py")) else { return };
    let program = python.load("command").await;
    is_a_program(&program, &["python", "plain", "/data"], 7).await;
    let net = Net::new();
    let server = serve(&program, &["python", "serve", "7000"], net.pod(2)).await;
    let client = spec(&["python", "call", "10.64.0.2", "7000", "one", "two"]);
    let (exit, said) = run(&program, client, net.pod(3)).await;
    assert_eq!((exit.code, said.as_str()), (0, "ONE\nTWO\n"));
    server.kill();
    let cases = [
        ("/path", "", 201, "/path 1"),
        ("/", "", 201, "/ 1"),
        ("/upper", "some text", 201, "SOME TEXT"),
        ("/fetch?10.64.0.2:8080/other", "", 201, "201 /other 1"),
        ("/raise", "", 500, FAILED),
    ];
    answers(&python.load("handler").await, &cases).await;
}

#[tokio::test]
async fn programs_in_javascript() {
    let Some(js) = build("js", Some("componentize-js")) else { return };
    is_a_program(&js.load("command").await, &["js", "/data"], 7).await;
    let cases = [
        ("/path", "", 201, "/path 1"),
        ("/", "", 201, "/ 1"),
        ("/upper", "some text", 200, "SOME TEXT"),
        ("/fetch?10.64.0.2:8080/other", "", 200, "201 /other 1"),
        ("/throw", "", 500, ""),
    ];
    answers(&js.load("handler").await, &cases).await;
}
