//! Tests what a service manager relies on: the configuration file, the data's owner, priorities and exit statuses.

use crate::harness::{DHOW, client_of, eventually, launcher, own_address, text};
use crate::members::Member;
use dhow_testing::{Capability, CommandExt as _, Dhow, Launch, Node, skip_unsupported};
use dhow_trial::signed_release::Signer;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

const REFUSED: Option<i32> = Some(78);

const SLEEPER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: shell}
spec: {nodeName: device, containers: [{name: c, image: dhow.dev/toolbox, command: [sleep, '600']}]}
";

/// Makes the file `log` the journal of a node.
fn journaled(launch: Launch, log: &Path) -> Launch {
    let file = File::create(log).unwrap();
    let found = file.metadata().unwrap();
    launch.env("JOURNAL_STREAM", format!("{}:{}", found.dev(), found.ino())).stderr(file)
}

#[track_caller]
fn assert_logged(log: &Path, start: &str, part: &str) {
    let log = fs::read_to_string(log).unwrap();
    assert!(log.lines().any(|line| line.starts_with(start) && line.contains(part)), "{start}…{part} in {log}");
}

fn exit_code(node: &mut Node) -> Option<i32> {
    eventually(|| node.try_wait().unwrap().ok_or_else(|| "it still runs".to_owned())).code()
}

fn configured(dir: PathBuf, text: &str) -> PathBuf {
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("config.yaml"), text).unwrap();
    dir
}

#[test]
fn an_agent_runs_from_its_file_until_it_is_removed() {
    if !crate::harness::has_programs(&["openssl"]) {
        return;
    }
    let (dir, host) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (mut server, log) = (Member::first(dir.path()), dir.path().join("log"));
    Signer::create(dir.path().join("keys")).unwrap();
    let (token, port) = (server.dhow(&["token", "create", "--once"]), host.local_addr().unwrap().port());
    let settings = format!(
        "server: {}\ntoken: {}\nname: device\nupdate-key: ../keys/public.pem\nallow-loopback-port: {port}\n\
         eviction-hard: memory.available<1Mi\n",
        server.url,
        token.trim()
    );
    let data = configured(dir.path().join("device"), &settings);
    let agent = || journaled(launcher().launch(["agent"], &data).env("DHOW_CONFIG", ""), &log);
    let mut starter = agent().start().unwrap();

    fs::write(dir.path().join("pod.yaml"), SLEEPER).unwrap();
    server.dhow(&["apply", "-f", dir.path().join("pod.yaml").to_str().unwrap()]);
    std::thread::spawn(move || {
        let mut stream = host.accept().unwrap().0;
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nhost").unwrap();
    });
    let url = format!("http://host.dhow.internal:{port}/");
    assert_eq!(eventually(|| server.try_dhow(&["exec", "shell", "--", "wget", "-qO-", &url])), "host");

    // A start at another address warns, and is no reason for the agent to give up.
    server.kill();
    let moved = dir.path().join("moved");
    let elsewhere = launcher().server(&server.data, format!("{}:0", own_address(&data)));
    drop(journaled(elsewhere, &moved).start().unwrap());
    assert_logged(&moved, "<4>", &format!("drops the address {}", server.url.trim_start_matches("https://")));
    server.restart();

    server.dhow(&["node", "remove", "device", "--yes"]);
    assert_eq!(exit_code(&mut starter), REFUSED);
    assert_logged(&log, "<3>error: ", "is revoked");
    fs::remove_dir_all(data.join("identity")).unwrap();
    assert_eq!(exit_code(&mut agent().spawn().unwrap()), Some(1), "the disk with its identity may be late");
    assert_logged(&log, "<3>error: ", "expired or used");
    fs::write(data.join("config.yaml"), "\nsever: a").unwrap();
    assert_eq!(exit_code(&mut agent().spawn().unwrap()), Some(2));
    assert_logged(&log, "<3>error: ", "line 2: unknown key `sever`; the nearest is `server`");
}

#[test]
fn a_removed_control_node_ends_and_creates_no_cluster_until_it_is_asked() {
    let dir = tempfile::tempdir().unwrap();
    let [data, mark, log] = ["b", "member", "log"].map(|name| dir.path().join(name));
    let first = Member::first(dir.path());
    let server = || journaled(launcher().server(&data, "127.0.0.1:0").env("DHOW_MEMBERSHIP_FILE", &mark), &log);
    let joining = || server().args(["--name", "b", "--join", &first.url]);
    assert_eq!(exit_code(&mut joining().spawn().unwrap()), REFUSED, "it has no token");
    assert!(!mark.exists());
    let mut second = joining().env("DHOW_TOKEN", first.dhow(&["token", "create", "--control"])).start().unwrap();
    eventually(|| first.try_dhow(&["member", "remove", "b"]));
    assert_eq!(exit_code(&mut second), REFUSED);

    fs::remove_dir_all(&data).unwrap();
    assert_eq!(exit_code(&mut server().spawn().unwrap()), REFUSED);
    assert_logged(&log, "<3>hint: ", &format!("`rm {}`", mark.display()));

    let backup = dir.path().join("backup");
    first.dhow(&["backup", backup.to_str().unwrap()]);
    configured(data.clone(), "hardened: no");
    launcher().command().arg("restore").arg(&backup).arg("--data-dir").arg(&data).try_run().unwrap();
    // Two clusters with one CA would otherwise find each other.
    drop(first);
    drop(server().start().unwrap());

    fs::remove_dir_all(&data).unwrap();
    fs::remove_file(&mark).unwrap();
    let _new = server().start().unwrap();
    assert!(mark.exists());
}

#[test]
fn commands_of_root_keep_the_owner_of_the_data_directory() {
    const OWNER: u32 = 61_234;
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(&dir, std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let settings = "bind: 127.0.0.1:0\ndetach: yes\neviction-hard: memory.available<1Mi";
    let [data, restored] = ["data", "restored"].map(|name| configured(dir.path().join(name), settings));
    for path in [&data, &restored].into_iter().flat_map(|dir| [dir.clone(), dir.join("config.yaml")]) {
        if chown(path, Some(OWNER), Some(OWNER)).is_err() {
            return skip_unsupported(Capability::Root);
        }
    }
    let dhow = |line: &str| Dhow::new(DHOW).command().current_dir(&dir).args(line.split(' ')).output_in_time().unwrap();
    let up = "up --data-dir data --kubeconfig kube/config";
    let misled = dhow(up);
    assert!(
        text(&misled.stderr).contains("Permission denied"),
        "the owner's options get no rights of root: {misled:?}"
    );
    chown(data.join("config.yaml"), Some(0), Some(0)).unwrap();
    let started = dhow(up);
    chown(data.join("config.yaml"), Some(OWNER), Some(OWNER)).unwrap();
    let stopped = dhow("down --data-dir data");
    let others = ["backup file --data-dir data", "restore file --data-dir restored", "recover --data-dir data"];
    for output in [started, stopped].into_iter().chain(others.map(dhow)) {
        assert!(output.status.success(), "{}", text(&output.stderr));
    }
    let foreign = format!("find data restored ! -uid {OWNER} -o ! -gid {OWNER}; find file kube ! -uid 0");
    assert_eq!(Command::new("sh").current_dir(&dir).args(["-ec", &foreign]).try_run().unwrap(), "");
}

#[test]
fn bash_completes_from_the_cluster_and_is_silent_without_it() {
    const SCRIPT: &str = r#"source <(dhow completion bash); COMP_WORDS=(dhow "$@"); COMP_CWORD=$#
        _clap_complete_dhow dhow "${COMP_WORDS[-1]}"; echo "${COMPREPLY[@]}""#;
    let dir = tempfile::tempdir().unwrap();
    let mut server = Member::first(dir.path());
    let objects = "{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: kube-public}}\n---\n\
        {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: 'a$(b)'}}";
    fs::write(dir.path().join("objects.yaml"), objects).unwrap();
    client_of(&launcher(), &server.data).args(["apply", "-f"]).arg(dir.path().join("objects.yaml")).try_run().unwrap();
    let path = format!("{}:/usr/bin:/bin", Path::new(DHOW).parent().unwrap().display());
    let kubeconfig = server.data.join("dhow.kubeconfig");
    let complete = |line: &str| {
        let mut bash = Command::new("bash");
        bash.env("PATH", &path).env("KUBECONFIG", &kubeconfig).current_dir(&dir).args(["-c", SCRIPT, "bash"]);
        let output = bash.args(line.split(' ')).output_in_time().unwrap();
        assert_eq!(text(&output.stderr), "", "{line}");
        text(&output.stdout).split_whitespace().filter(|word| !word.starts_with('-')).collect::<Vec<_>>().join(" ")
    };
    for (line, expected) in [
        ("rollout und", "undo"),
        ("get secre", "secrets"),
        ("get deployments.", "deployments.apps"),
        ("get pods -n kube-p", "kube-public"),
        ("--context dho", "dhow"),
        ("-n kube-public describe secret ", "db"),
        ("delete --namespace = kube-public secret/", "secret/db"),
        ("get secret ", ""),
        ("get role a", ""),
        ("apply -f obj", "objects.yaml"),
    ] {
        assert_eq!(complete(line), expected, "{line}");
    }
    server.kill();
    assert_eq!(complete("get secre"), "");
}
