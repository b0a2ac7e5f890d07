//! Restarts the only node under load, with a stand-in for systemd's file descriptor store.

use std::io::{self, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use dhow_testing::{ChildExt as _, CommandExt as _, Launch, Node, ON_FULL_DISKS};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

use crate::harness::{TIMEOUT, client_of, eventually, get_once, launcher, own_address, text};

/// A handler behind an Ingress and a host port, another team's handler with a hook, and a server that is ready late.
const OBJECTS: &str = "
{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}},
  spec: {containers: [{name: main, image: 'http:1', ports: [{containerPort: 8080, hostPort: HOST_PORT}]}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
  spec: {defaultBackend: {service: {name: web, port: {number: 8080}}}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: other}}
---
{apiVersion: v1, kind: Pod, metadata: {name: hooked, namespace: other, labels: {app: hooked}},
  spec: {containers: [{name: main, image: 'http:1', lifecycle: {preStop: {sleep: {seconds: 2}}}}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: hooked, namespace: other},
  spec: {type: NodePort, selector: {app: hooked}, ports: [{port: 8080, nodePort: 30001}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: late, labels: {app: late}},
  spec: {containers: [{name: main, image: 'http:1', readinessProbe: {httpGet: {port: 8080}, initialDelaySeconds: 2}}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: late},
  spec: {type: NodePort, selector: {app: late}, ports: [{port: 8080, nodePort: 30002}]}}
";

/// Runs `dhow up` as systemd would.
struct Manager {
    data: PathBuf,
    ingress: SocketAddr,
    notifications: UnixDatagram,
}

impl Manager {
    fn launch(&self, stored: Vec<OwnedFd>) -> Launch {
        let dhow = launcher().wrapped(["sh", "-c", r#"LISTEN_PID=$$ exec "$@""#, "sh"]);
        let mut launch = dhow
            .up(&self.data, format!("{}:6443", self.ingress.ip()))
            .args(ON_FULL_DISKS)
            .flag("--ingress-http-port", self.ingress.port().to_string())
            .env("NOTIFY_SOCKET", self.data.join("notify"))
            .env("LISTEN_FDS", stored.len().to_string())
            .env("LISTEN_FDNAMES", vec!["dhow-listener"; stored.len()].join(":"));
        // Above the numbers that they get in the child.
        let above: Vec<OwnedFd> =
            stored.into_iter().map(|fd| rustix::io::fcntl_dupfd_cloexec(fd, 200).unwrap()).collect();
        let pass = move || {
            for (number, fd) in (3..).zip(&above) {
                // SAFETY: the descriptor is open, and the child has no use for its earlier ones with these numbers.
                if unsafe { libc::dup2(fd.as_raw_fd(), number) } < 0 {
                    return Err(io::Error::last_os_error());
                }
            }
            Ok(())
        };
        // SAFETY: the closure only makes system calls.
        unsafe { launch.command.pre_exec(pass) };
        launch
    }

    /// Waits for the exit of a node that was asked to restart, and returns the sockets that it has stored.
    #[track_caller]
    fn stored_by(&self, node: &mut Node) -> Vec<OwnedFd> {
        assert!(node.wait_in_time().unwrap().success());
        let (message, stored) = self.receive().unwrap();
        assert_eq!(message, "FDSTORE=1\nFDNAME=dhow-listener");
        stored
    }

    #[track_caller]
    fn until_store_is_emptied(&self) {
        eventually(|| match self.receive() {
            Some((message, _)) if message == "FDSTOREREMOVE=1\nFDNAME=dhow-listener" => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Returns the next notification with its descriptors, if there is one.
    fn receive(&self) -> Option<(String, Vec<OwnedFd>)> {
        let mut bytes = [0; 256];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(64))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        let count = recvmsg(&self.notifications, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags).ok()?.bytes;
        let Some(RecvAncillaryMessage::ScmRights(fds)) = control.drain().next() else {
            return Some((text(&bytes[..count]), Vec::new()));
        };
        Some((text(&bytes[..count]), fds.collect()))
    }

    #[track_caller]
    fn dhow(&self, args: &[&str]) -> String {
        let output = client_of(&launcher(), &self.data).args(args).output_in_time().unwrap();
        assert!(output.status.success(), "{args:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }
}

/// Ends the load, also when the test fails.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn hello(at: SocketAddr) -> Result<(), String> {
    let answer = get_once(at, "/").map_err(|error| format!("{at}: {error}"))?;
    if answer.starts_with("HTTP/1.1 200") && answer.ends_with("hello\n") {
        Ok(())
    } else {
        Err(format!("{at}: {answer}"))
    }
}

/// Sends ten requests a second to each address during `work`, and returns the failures.
fn failures_during(addresses: &[SocketAddr], work: impl FnOnce()) -> Vec<String> {
    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut requests = Vec::new();
            while !has_ended.load(Ordering::Relaxed) {
                requests.extend(addresses.iter().map(|at| scope.spawn(|| hello(*at))));
                thread::sleep(Duration::from_millis(100));
            }
            requests
        });
        let end = EndOnDrop(&has_ended);
        work();
        drop(end);
        load.join().unwrap().into_iter().filter_map(|request| request.join().unwrap().err()).collect()
    })
}

fn connect_and_send(at: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(at).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

#[test]
fn a_restart_of_the_only_node_fails_no_request() {
    let dir = tempfile::tempdir().unwrap();
    let ip = own_address(dir.path());
    let [ingress, host_port] = [(); 2].map(|()| TcpListener::bind((ip, 0)).unwrap()).map(|it| it.local_addr().unwrap());
    let notifications = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    let manager = Manager { data: dir.path().to_owned(), ingress, notifications };
    let mut node = manager.launch(Vec::new()).start().unwrap();
    let objects = dir.path().join("objects.yaml");
    std::fs::write(&objects, OBJECTS.replace("HOST_PORT", &host_port.port().to_string())).unwrap();
    manager.dhow(&["push", "tests/guests/http.wasm", "http:1"]);
    manager.dhow(&["apply", "-f", objects.to_str().unwrap()]);
    let addresses = [ingress, host_port, (ip, 30001).into(), (ip, 30002).into()];
    let until_served = || addresses.iter().for_each(|at| eventually(|| hello(*at)));
    until_served();

    let idle = connect_and_send(ingress, "GET / HTTP/1.1\r\nhost: x\r\n\r\n");
    let mut running = connect_and_send(ingress, "POST /echo HTTP/1.1\r\nhost: x\r\ncontent-length: 8\r\n\r\nhalf");
    running.read_exact(&mut [0]).unwrap();
    let failures = failures_during(&addresses, || {
        node.signal(libc::SIGINT).unwrap();
        let is_stopping = |pod: &str, namespace: &str| {
            manager.dhow(&["get", "pod", pod, "-n", namespace, "-o", "json"]).contains("AgentStopped")
        };
        eventually(|| is_stopping("hooked", "other").then_some(()).ok_or_else(|| "its hook has not begun".to_owned()));
        assert!(!is_stopping("web", "default"));
        assert_eq!(addresses.map(hello), [const { Ok(()) }; 4]);

        running.write_all(b"rest").unwrap();
        let [echoed, greeted] = [running, idle].map(|stream| io::read_to_string(stream).unwrap());
        assert!(echoed.ends_with("rest\r\n0\r\n\r\n") && greeted.ends_with("hello\n"), "{echoed} {greeted}");
        let stored = manager.stored_by(&mut node);

        // The next restart comes as soon as the process has taken the sockets.
        node = manager.launch(stored).spawn().unwrap();
        manager.until_store_is_emptied();
        node.signal(libc::SIGINT).unwrap();
        let stored = manager.stored_by(&mut node);

        // Another comes while requests wait for the Pod that is ready late.
        node = manager.launch(stored).start().unwrap();
        manager.until_store_is_emptied();
        assert_eq!(hello(ingress), Ok(()));
        node.signal(libc::SIGINT).unwrap();
        let stored = manager.stored_by(&mut node);

        node = manager.launch(stored).start().unwrap();
        manager.until_store_is_emptied();
        until_served();
    });
    assert_eq!(failures, [""; 0]);

    node.signal(libc::SIGTERM).unwrap();
    assert!(node.wait_in_time().unwrap().success());
    assert!(manager.receive().is_none(), "a stop closes the ports");
}
