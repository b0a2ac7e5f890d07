//! Tests `exec`, `cp`, `attach` and `debug` with the toolbox that every node provides.

use super::{Kubectl, terminal};
use crate::harness::{Cluster, DHOW, eventually, find_kubectl};
use dhow_testing::ChildExt as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

const POD: &str = "---
apiVersion: v1
kind: Pod
metadata: {name: tool}
spec:
  volumes: [{name: data, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory}}]
  containers:
  - name: c
    image: 'tool:1.0'
    args: [sleep]
    volumeMounts: [{name: data, mountPath: /data}, {name: memory, mountPath: /var/lib/memory}]
  - {name: echo, image: 'tool:1.0', args: [echo, '7000'], volumeMounts: [{name: data, mountPath: /shared}]}
---
apiVersion: v1
kind: Pod
metadata: {name: script}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: dhow.dev/toolbox:latest
    command: [sh, -c, 'echo \"$GREETING from $(hostname)\" | tr a-z A-Z; exit 5']
    env: [{name: GREETING, value: hello}]
---
apiVersion: v1
kind: Pod
metadata: {name: shell}
spec: {containers: [{name: c, image: dhow.dev/toolbox, stdin: true}]}
";

/// What came of a command: its code, output, and complaints.
type Came = (Option<i32>, String, String);

/// How kubectl says that it has thrown something away. It does so with what comes before it has made its streams, which takes
/// it long on a busy machine.
const LOST: &str = "Unknown stream id";

/// Runs kubectl, over WebSocket or SPDY. A command in a container is run again if its output was lost on the way.
pub fn run(client: &Kubectl<'_>, sockets: bool, args: &[&str], input: &str) -> Came {
    let mut came = run_once(client, sockets, args, input);
    for _ in 0..3 {
        if !["exec", "cp"].contains(&args[0]) || !came.2.contains(LOST) {
            break;
        }
        came = run_once(client, sockets, args, input);
    }
    came
}

fn run_once(client: &Kubectl<'_>, sockets: bool, args: &[&str], input: &str) -> Came {
    let mut process = Command::new(&client.program)
        .env("KUBECONFIG", client.cluster.kubeconfig())
        .env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", sockets.to_string())
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Who has ended before reads nothing.
    let _ended = process.stdin.take().unwrap().write_all(input.as_bytes());
    let output = process.output_in_time().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn kubectl_finds_a_shell_in_every_pod() {
    let Some((program, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let client = Kubectl { cluster: &cluster, program };
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    client.ok(&format!("apply -f {}", cluster.manifest("toolbox.yaml", POD)));
    client.ok("wait --for=condition=Ready pod/tool pod/shell --timeout=60s");
    for sockets in [true, false] {
        runs_commands(&client, sockets);
        copies(&client, sockets, &dir.path().join(format!("{sockets}")));
    }
    follows(&client);
    terminal::runs_interactively(&client);
    is_an_image(&client);
    attaches(&client);
    debugs(&client);
    debugs_with_volumes(&client, &dir.path().join("custom.json"));
}

/// The same by our own client.
#[test]
fn dhow_finds_a_shell_in_every_pod() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let client = Kubectl { cluster: &cluster, program: DHOW.to_owned() };
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    client.ok(&format!("apply -f {}", cluster.manifest("toolbox.yaml", POD)));
    eventually(|| {
        let pods = client.ok("get pods");
        let ready = |line: &str, pod: &str, count: &str| line.split_whitespace().take(2).eq([pod, count]);
        if pods.lines().any(|line| ready(line, "tool", "2/2")) && pods.lines().any(|line| ready(line, "shell", "1/1")) {
            Ok(())
        } else {
            Err(pods)
        }
    });
    runs_commands(&client, true);
    copies(&client, true, &dir.path().join("files"));
    terminal::runs_interactively(&client);
    refuses(&client, dir.path());
}

/// A sample has no volume, and its program only answers HTTP requests.
pub fn is_in_a_sample(client: &Kubectl<'_>) {
    client.cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    client.ok(&format!("apply -f {}", client.cluster.sample("samples/hello-http/hello-http.yaml")));
    client.ok("rollout status deployment/hello-http --timeout=60s");
    let pod = client.ok("get pods -l app=hello-http -o jsonpath={.items[0].metadata.name}");
    let (here, there) = (client.cluster.file("letter", b"from home\n"), format!("{pod}:/tmp/letter"));
    let back = format!("{here}.back");
    let debug =
        ["debug", &pod, "--image=dhow.dev/toolbox", "-c", "look", "--", "wget", "-qO-", "localhost:8080/inside"];
    for (args, said) in [
        // The first one: `kubectl cp` does not wait until the toolbox is compiled.
        (&["exec", &pod, "--", "hostname"][..], &format!("{pod}\n")[..]),
        (&["cp", &here, &there], ""),
        (&["exec", &pod, "--", "cat", "/tmp/letter"], "from home\n"),
        (&["cp", &there, &back], ""),
        (&debug, ""),
    ] {
        let (code, out, err) = run(client, true, args, "");
        assert!(code == Some(0) && out == said, "{args:?}: {code:?} {out}{err}");
    }
    assert_eq!(fs::read_to_string(back).unwrap(), "from home\n");
    let (code, _, err) = run(client, true, &["exec", &pod, "--", "zsh"], "");
    assert!(code == Some(1) && err.contains("\"zsh\": executable file not found"), "{code:?} {err}");
    for (line, said) in [(format!("logs {pod} -c look"), "you asked for /inside"), (format!("top pod {pod}"), &pod)] {
        eventually(|| {
            let args: Vec<&str> = line.split_whitespace().collect();
            let (_, out, err) = run(client, true, &args, "");
            if out.contains(said) { Ok(()) } else { Err(format!("{line}: {out}{err}")) }
        });
    }
}

fn refuses(client: &Kubectl<'_>, dir: &std::path::Path) {
    let here = dir.join("refused");
    fs::write(&here, "x").unwrap();
    let here = here.to_str().unwrap();
    for (args, says) in [
        (&["exec", "tool", "-c", "none", "--", "ls"][..], "container none is not valid for pod tool"),
        (&["exec", "nobody", "--", "ls"], "pods \"nobody\" not found"),
        (&["cp", here, "/tmp/x"], "are both local"),
        (&["cp", "/no/such/file", "tool:/data/x", "-c", "c"], "reading `/no/such/file`"),
        (&["cp", "tool:/no/such", here, "-c", "c"], "`tar` in the pod exited with code 2"),
        (&["cp", here, "tool:/no/such/x", "-c", "c"], "`tar` in the pod exited with code"),
    ] {
        let (code, _, err) = run(client, true, args, "");
        assert!(code == Some(1) && err.contains(says), "{args:?}: {code:?} {err}");
    }
    assert_eq!(fs::read_to_string(here).unwrap(), "x", "what cannot be copied leaves what was there");
}

/// An archive with one file under three names, one of them on another file system.
fn linked() -> String {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(1);
    builder.append_data(&mut header, "data/one", &b"1"[..]).unwrap();
    header.set_size(0);
    header.set_entry_type(tar::EntryType::Link);
    for name in ["data/two", "var/lib/memory/three"] {
        builder.append_link(&mut header, name, "data/one").unwrap();
    }
    String::from_utf8(builder.into_inner().unwrap()).unwrap()
}

fn runs_commands(client: &Kubectl<'_>, sockets: bool) {
    let exec = |words: &[&str], input: &str| {
        let args = [&["exec", "-i", "tool", "-c", "c", "--"], words].concat();
        run(client, sockets, &args, input)
    };
    let linked = linked();
    for (words, input, code, out) in [
        (&["sh", "-c", "printf 'b\\na\\n' | sort | tr a-z A-Z; exit 7"][..], "", 7, "A\nB\n"),
        (&["/bin/sh", "-c", "echo $0 $1", "me", "you"], "", 0, "me you\n"),
        (&["sh"], "x=20\necho $((x + 1))\nfalse\n", 1, "21\n"),
        (
            &["sh", "-c", "ls /; cat /etc/hostname"],
            "",
            0,
            "data\ndev\netc\nhome\nopt\nroot\nrun\ntmp\nusr\nvar\ntool\n",
        ),
        (&["sh", "-c", "echo shared >/data/x"], "", 0, ""),
        (&["test", "-d", "/nowhere"], "", 1, ""),
        (&["wc", "-c"], "12345", 0, "5\n"),
        (&["sed", "s/a/b/"], "a\n", 0, "b\n"),
        (&["sh", "-c", "tail -n 1 -f /etc/hostname | head -n 1 | base64"], "", 0, "dG9vbAo=\n"),
        (
            &["sh", "-c", "cd /tmp; mkdir -p t; echo 1 >'t/a\\b'; echo 2 >t/z; tar cf - t | tar tf -"],
            "",
            0,
            "t/\nt/a\\b\nt/z\n",
        ),
        (&["sh", "-c", "tar xf - -C / && cat /data/two /var/lib/memory/three"], linked.as_str(), 0, "11"),
        // The other container of the pod, by localhost.
        (&["nc", "-w", "5", "localhost", "7000"], "over there", 0, "over there"),
        (&["nslookup", "kubernetes"], "", 0, "Name:\tkubernetes\nAddress:\t10.43.0.1\n"),
        (&["nslookup", "nobody"], "", 1, ""),
        // The container's own program gets what is nobody else's.
        (&["tool", "env"], "", 0, "arg tool\narg env\n"),
    ] {
        let (found, said, err) = exec(words, input);
        let same = said == out || (words[0] == "tool" && said.starts_with(out));
        assert!(found == Some(code) && same, "{words:?}: {found:?} {said:?} {err}");
    }
    for words in [&["ps"][..], &["top", "-b", "-n", "1"]] {
        let (_, said, _) = exec(words, "");
        assert!(said.contains("echo") && said.contains("running"), "{said}");
    }
    let (code, said, err) = exec(&["df", "-h", "/data/x"], "");
    assert!(code == Some(0) && said.lines().nth(1).is_some_and(|line| line.ends_with("% /data")), "{said}{err}");
    let args = ["exec", "tool", "-c", "echo", "--", "cat", "/shared/x"];
    assert_eq!(run(client, sockets, &args, "").1, "shared\n", "one volume, two containers");
    let (code, out, err) = exec(&["sh", "-c", "echo kept >/x; cat /x; rm /x; echo lost >/nowhere/x"], "");
    assert!(
        code == Some(1) && out == "kept\n" && err.contains("can't create /nowhere/x: No such file"),
        "{code:?} {err}"
    );
    let (code, _, err) = exec(&["sh", "-c", "nothing"], "");
    assert!(code == Some(127) && err.contains("nothing: not found"), "{code:?} {err}");
    let (code, _, err) = run(client, sockets, &["exec", "shell", "--", "nothing"], "");
    assert!(code == Some(127) && err.contains("there is no `nothing`"), "{code:?} {err}");
}

/// What another container adds to a file appears.
fn follows(client: &Kubectl<'_>) {
    let write = |script: &str| {
        let (code, _, err) = run(client, true, &["exec", "tool", "-c", "c", "--", "sh", "-c", script], "");
        assert_eq!(code, Some(0), "{err}");
    };
    write("echo first >/data/log");
    let follower = client.spawn("exec tool -c echo -- tail -f /shared/log");
    follower.lines.line_with("first");
    write("echo second >>/data/log");
    follower.lines.line_with("second");
    write("echo 'tail -F /shared/late 2>&1' >/data/follow");
    let follower = client.spawn("exec tool -c echo -- sh /shared/follow");
    follower.lines.line_with("waiting for it");
    write("echo third >/data/late");
    follower.lines.line_with("third");
}

fn copies(client: &Kubectl<'_>, sockets: bool, dir: &std::path::Path) {
    let (from, back) = (dir.join("from"), dir.join("back"));
    fs::create_dir_all(from.join("deep/er")).unwrap();
    fs::write(from.join("one"), "1\n").unwrap();
    fs::write(from.join("deep/er/two"), vec![b'x'; 300_000]).unwrap();
    let ok = |args: &[&str]| {
        let (code, out, err) = run(client, sockets, args, "");
        assert_eq!(code, Some(0), "{args:?}: {out}{err}");
    };
    let to = format!("tool:/data/copy-{sockets}");
    ok(&["cp", from.to_str().unwrap(), &to, "-c", "c"]);
    ok(&["cp", &to, back.to_str().unwrap(), "-c", "c"]);
    for file in ["one", "deep/er/two"] {
        assert_eq!(fs::read(from.join(file)).unwrap(), fs::read(back.join(file)).unwrap(), "{file}");
    }
    // The second volume is the only thing below `/var`.
    for there in ["tool:/data/file", "tool:/var/lib/memory/file"] {
        ok(&["cp", from.join("one").to_str().unwrap(), there, "-c", "c"]);
        ok(&["cp", there, back.join("file").to_str().unwrap(), "-c", "c"]);
        assert_eq!(fs::read(back.join("file")).unwrap(), b"1\n", "{there}");
        fs::remove_file(back.join("file")).unwrap();
    }
}

fn is_an_image(client: &Kubectl<'_>) {
    client.ok("wait --for=jsonpath={.status.phase}=Failed pod/script --timeout=60s");
    assert_eq!(client.ok("logs script"), "HELLO FROM SCRIPT\n");
    let code = "get pod script -o jsonpath={.status.containerStatuses[0].state.terminated.exitCode}";
    assert_eq!(client.ok(code), "5");
    let id = client.ok("get pod script -o jsonpath={.status.containerStatuses[0].imageID}");
    assert!(id.starts_with("dhow.dev/toolbox@sha256:"), "{id}");
}

fn attaches(client: &Kubectl<'_>) {
    // The end of the input detaches the client, and the shell waits for the next one. With which code the program ends
    // is its pod's affair: the session went well.
    for (sockets, input) in [(true, "a=attached\n"), (false, "b=$(hostname)\n"), (true, "echo $a to $b\nexit 3\n")] {
        let (code, out, err) = run(client, sockets, &["attach", "-i", "shell"], input);
        assert_eq!(code, Some(0), "{out}{err}");
    }
    eventually(|| {
        let logs = ["--previous=false", "--previous"].map(|which| run(client, true, &["logs", "shell", which], "").1);
        if logs.concat().contains("attached to shell") { Ok(()) } else { Err(logs.concat()) }
    });
}

fn debugs(client: &Kubectl<'_>) {
    let script = "echo looked at $(wget -qO- http://localhost:1 2>&1 | grep -c refused); exit 3";
    let args = ["debug", "tool", "--image=dhow.dev/toolbox", "--target=c", "-c", "first", "--", "sh", "-c", script];
    let (code, out, err) = run(client, true, &args, "");
    assert_eq!(code, Some(0), "{out}{err}");
    let at = "get pod tool -o jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}";
    eventually(|| match client.ok(at) {
        code if code == "3" => Ok(()),
        other => Err(other),
    });
    assert!(client.ok("logs tool -c first").starts_with("looked at "));
    let args = ["debug", "-i", "tool", "--image=dhow.dev/toolbox", "-c", "second", "--", "sh"];
    let (_, out, err) = run(client, true, &args, "echo inside\nps\nexit\n");
    assert!(out.contains("inside") && out.contains("tool:1.0"), "{out}{err}");
    assert!(client.ok("get pod tool -o jsonpath={.spec.ephemeralContainers[*].name}").contains("first second"));
    assert_eq!(client.ok("get pod tool -o jsonpath={.status.phase}"), "Running");
    let described = client.ok("describe pod tool");
    assert!(described.contains("Ephemeral Containers:") && described.contains("second:"), "{described}");
}

fn debugs_with_volumes(client: &Kubectl<'_>, custom: &Path) {
    let (code, _, err) =
        run(client, true, &["exec", "tool", "-c", "c", "--", "sh", "-c", "echo kept > /data/seen"], "");
    assert_eq!(code, Some(0), "{err}");
    fs::write(custom, r#"{"volumeMounts": [{"name": "data", "mountPath": "/looked/at"}]}"#).unwrap();
    let custom = format!("--custom={}", custom.display());
    let args = ["debug", "-i", "tool", "--image=dhow.dev/toolbox", &custom, "-c", "third", "--", "sh"];
    let (_, out, err) = run(client, true, &args, "cat /looked/at/seen\nexit\n");
    assert!(out.contains("kept"), "{out}{err}");
}
