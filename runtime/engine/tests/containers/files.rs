//! Tests file limits and accounting in WASI preview 1, 0.2 and 0.3.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dhow_engine::{Answer, ApiAccess, ApiFiles, Container, Io, Program};
use dhow_runtime_contract::{ContainerSpec, ExitReason};
use dhow_types::Uid;

use crate::rig::{Net, Rig, load, memory_limit, output, rig, run, spec, start, until, with_data, with_scratch};

fn with(dir: &Path, args: &[&str]) -> ContainerSpec {
    with_data(dir, false, args)
}

/// The tool of each WASI version, and what it calls a file in the directory.
async fn tools() -> [(Program, &'static str); 3] {
    [(load("tool1").await, "/data/f"), (load("tool").await, "/data/f"), (load("tool3").await, "f")]
}

#[tokio::test]
async fn a_container_has_so_many_files_open_and_no_more() {
    if let Err(missing) = dhow_testing::require_open_files(4096) {
        return missing.skip();
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("f"), "text").unwrap();
    for ((tool, file), error) in
        tools().await.iter().zip(["OutOfMemory", "OutOfMemory", "ErrorCode::InsufficientMemory"])
    {
        let (exit, said) = run(tool, with(dir.path(), &["tool", "open", file]), Net::new().pod(2)).await;
        let expected = (0, format!("1024 files, then {error}; again: true\n"));
        assert_eq!((exit.code, said), expected);
        for device in ["null", "zero", "stdin", "stdout"] {
            let path = file.replace("/data/", "/dev/").replace('f', device);
            let spec = with_scratch(dir.path(), "/dev", spec(&["tool", "open", &path]));
            let (exit, said) = run(tool, spec, Net::new().pod(2)).await;
            assert_eq!((exit.code, said), expected, "{path}");
        }
    }
}

#[tokio::test]
async fn devices_are_not_files() {
    let dir = tempfile::tempdir().unwrap();
    for ((tool, _), dev) in tools().await.iter().zip(["/dev/", "/dev/", ""]) {
        for (verb, device, expected) in [
            ("write", "stdout", "textwritten\n"),
            ("append", "stderr", "text"),
            ("write", "null", "written\n"),
            ("read", "null", "\n"),
            ("read", "stdin", "\n"),
            ("write", "stop-notice", "error: "),
        ] {
            let args = ["tool", verb, &format!("{dev}{device}"), "text"];
            let spec = with_scratch(dir.path(), "/dev", spec(&args[..if verb == "read" { 3 } else { 4 }]));
            let (_, said) = run(tool, spec, Net::new().pod(2)).await;
            assert!(said.starts_with(expected) && !dir.path().join(device).exists(), "{args:?}: {said}");
        }
    }
}

#[tokio::test]
async fn only_files_that_are_written_outside_volumes_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    for (tool, file) in &tools().await {
        let own = |args: &[&str]| with_scratch(dir.path(), "/data", spec(args));
        for (spec, expected) in [
            (own(&["tool", "write", file, "text"]), Some("`/data`")),
            (own(&["tool", "read", file]), None),
            (own(&["tool", "write", &format!("{file}/no-folder"), "text"]), None),
            (own(&["tool", "write", &file.replace('f', "termination-log"), "text"]), None),
            (with(dir.path(), &["tool", "write", file, "text"]), None),
        ] {
            let container = start(tool, spec.clone(), Net::new().pod(2));
            container.wait().await;
            assert_eq!(container.take_unsaved_folders().as_deref(), expected, "{:?}", spec.args);
        }
    }
}

#[tokio::test]
async fn what_is_read_and_written_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    for (tool, file) in &tools().await {
        let used = async |args: &[&str]| {
            let container = start(tool, with(dir.path(), args), Net::new().pod(2));
            assert_eq!(container.wait().await.code, 0, "{}", output(&container));
            let used = container.usage();
            (used.fs_reads, used.fs_read_bytes, used.fs_writes, used.fs_written_bytes)
        };
        let long = "x".repeat(100_000);
        let written = used(&["tool", "write", file, &long]).await;
        assert_eq!((written.0, written.1, written.3), (0, 0, 100_000));
        assert!(written.2 >= 1);
        let read = used(&["tool", "read", file]).await;
        assert_eq!((read.1, read.2, read.3), (100_000, 0, 0));
        assert!(read.0 >= 1);
        assert_eq!(std::fs::read_to_string(dir.path().join("f")).unwrap(), long);
        used(&["tool", "append", file, "end"]).await;
        assert!(std::fs::read_to_string(dir.path().join("f")).unwrap().starts_with(&format!("{long}end")));
    }
}

#[tokio::test]
async fn a_volume_in_memory_is_full_when_it_holds_what_it_may() {
    let dir = tempfile::tempdir().unwrap();
    for (tool, file) in &tools().await {
        let write = async |bytes: usize| {
            let size_limits = vec![(dir.path().to_owned(), 64 << 10)];
            let spec = ContainerSpec { size_limits, ..with(dir.path(), &["tool", "write", file, &"x".repeat(bytes)]) };
            run(tool, spec, Net::new().pod(2)).await.1
        };
        assert_ne!(write(100_000).await, "written\n");
        assert!(std::fs::metadata(dir.path().join("f")).unwrap().len() <= 64 << 10);
        // The file is written anew: what it held does not count any more.
        assert_eq!(write(60_000).await, "written\n");
    }
}

/// Two containers see one volume, and each is counted when it writes and not only when it starts.
#[tokio::test]
async fn containers_share_the_room_of_a_volume_in_memory() {
    let (dir, net, sleeper) = (tempfile::tempdir().unwrap(), Net::new(), load("tool").await);
    let containers = [2, 3].map(|pod| {
        let size_limits = vec![(dir.path().to_owned(), 64 << 10)];
        start(&sleeper, ContainerSpec { size_limits, ..with(dir.path(), &["tool", "sleep"]) }, net.pod(pod))
    });
    for container in &containers {
        container.running().await.unwrap();
    }
    for (tool, file) in &tools().await {
        let write = async |by: usize, name: &str, bytes: usize| {
            let spec = with(dir.path(), &["tool", "write", &format!("{file}-{name}"), &"x".repeat(bytes)]);
            let capture = Io::Capture { max_bytes: 64 * 1024 };
            let writer = rig().engine.exec(&containers[by], tool, spec, capture, net.pod(4));
            writer.wait().await;
            output(&writer) == "written\n"
        };
        let written = [write(0, "a", 20_000).await, write(1, "b", 30_000).await, write(0, "c", 20_000).await];
        assert_eq!(written, [true, true, false]);
        for name in ["a", "b", "c"] {
            std::fs::remove_file(dir.path().join(format!("f-{name}"))).unwrap();
        }
        // Files of nothing, until there is no room for a name; then one that is there can still be written anew.
        assert!(write(1, "full", 56_000).await);
        let mut names = 0;
        while names < 9 && write(names % 2, &names.to_string(), 0).await {
            names += 1;
        }
        assert!((1..=8).contains(&names), "{names}");
        assert!(write(0, "full", 1000).await);
        for entry in std::fs::read_dir(dir.path()).unwrap() {
            std::fs::remove_file(entry.unwrap().path()).unwrap();
        }
    }
    containers.iter().for_each(Container::kill);
}

#[tokio::test]
async fn a_pipe_that_never_opens_holds_up_nobody_else() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = CString::new(dir.path().join("f").as_os_str().as_bytes()).unwrap();
    // SAFETY: the path is a string that lives as long as the call.
    assert_eq!(unsafe { libc::mkfifo(pipe.as_ptr(), 0o600) }, 0);
    let net = Net::new();
    let mut stuck = Vec::new();
    // More than there are threads for the files of all.
    for number in 0..40 {
        let (tool, file) = &tools().await[number % 3];
        let spec = ContainerSpec { foreign_files: true, ..with(dir.path(), &["tool", "read", file]) };
        let container = start(tool, spec, net.pod(u8::try_from(number).unwrap() + 10));
        container.running().await.unwrap();
        until(|| container.usage().cpu_ns > 0).await;
        stuck.push(container);
    }
    let own = tempfile::tempdir().unwrap();
    for (tool, file) in &tools().await {
        assert_eq!(run(tool, with(own.path(), &["tool", "write", file, "text"]), net.pod(2)).await.1, "written\n");
        assert_eq!(run(tool, with(own.path(), &["tool", "read", file]), net.pod(3)).await.1, "text\n");
    }
    for container in stuck {
        container.kill();
        assert_eq!((container.wait().await.code, output(&container)), (137, String::new()));
    }
}

#[tokio::test]
async fn a_command_in_a_container_is_on_its_account_and_ends_with_it() {
    let (tool, net) = (load("tool").await, Net::new());
    let main = ContainerSpec { bounds: memory_limit(16 << 20), ..spec(&["tool", "sleep"]) };
    let main = start(&tool, main, net.pod(2));
    main.running().await.unwrap();
    let idle = main.usage();
    let exec = |args: &[&str]| {
        let capture = Io::Capture { max_bytes: 64 * 1024 };
        rig().engine.exec(&main, &tool, spec(args), capture, net.pod(2))
    };
    let sleeping = exec(&["tool", "sleep"]);
    sleeping.running().await.unwrap();
    assert_eq!(main.usage().memory_bytes, 2 * idle.memory_bytes);
    let printing = exec(&["tool", "print", "1000"]);
    assert_eq!(printing.wait().await.code, 0);
    assert!(main.usage().cpu_ns > idle.cpu_ns);
    let hog = exec(&["tool", "hog"]);
    let exit = hog.wait().await;
    assert_eq!((exit.code, exit.reason), (137, ExitReason::OomKilled), "the container's limit holds: {exit:?}");
    sleeping.kill();
    sleeping.wait().await;
    until(|| main.usage().memory_bytes == idle.memory_bytes).await;
    let left = exec(&["tool", "sleep"]);
    left.running().await.unwrap();
    main.stop(Duration::ZERO);
    assert_eq!(main.wait().await.code, 143);
    let exit = left.wait().await;
    assert_eq!((exit.code, exit.reason), (137, ExitReason::Killed));
}

/// A node that makes the files for calling the API server, and counts how often it is asked.
#[derive(Debug, Default)]
struct Node {
    dir: PathBuf,
    asked: AtomicUsize,
}

impl ApiAccess for Node {
    fn files(&self, pod: &Uid) -> Answer<ApiFiles> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let made = std::fs::write(self.dir.join("token"), format!("token of {pod}"));
        let files = ApiFiles { dir: self.dir.clone(), fresh_for: Duration::from_secs(60) };
        Box::pin(std::future::ready(made.map(|()| files)))
    }
}

#[tokio::test]
async fn the_files_for_the_api_are_made_when_a_program_looks_for_them() {
    const PLACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
    let dir = tempfile::tempdir().unwrap();
    let node = Arc::new(Node { dir: dir.path().to_owned(), ..Node::default() });
    let rig = Rig::with(|config| config.api_access = Some(node.clone()));
    for (name, token) in
        [("tool1", format!("{PLACE}/token")), ("tool", format!("{PLACE}/token")), ("tool3", "token".to_owned())]
    {
        let tool = rig.load(name).await;
        let said = async |args: &[&str]| {
            let spec = ContainerSpec { api_access: Some(PLACE.to_owned()), ..spec(args) };
            let container = rig.start(&tool, spec, Net::new().pod(2));
            container.wait().await;
            output(&container)
        };
        let before = node.asked.load(Ordering::Relaxed);
        said(&["tool", "env"]).await;
        assert_eq!(node.asked.load(Ordering::Relaxed), before, "{name} has not looked");
        assert_eq!(said(&["tool", "read", &token]).await, "token of uid-2\n", "{name}");
        assert_eq!(node.asked.load(Ordering::Relaxed), before + 1);
        assert!(said(&["tool", "write", &token, "mine"]).await.starts_with("error: "), "{name} may only read");
        if name == "tool3" {
            assert_eq!(said(&["tool", "list", "."]).await, "token: DescriptorType::RegularFile\nOk(())\n");
        }
    }
}
