//! The ends of an embedded node: it is dropped, or the cluster revokes it. The first node uses the API of 0.6.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dhow_node::{Builder, Compile, Config, EventQueue, HostInterface, Node, NodeError, Value};
use serde_json::json;

use crate::harness::eventually;
use crate::members::Member;

/// Returns the interface that the sample's Pod calls twice a second, and the number of these calls.
fn climate() -> (HostInterface, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = calls.clone();
    let interface = HostInterface::new("example:greenhouse/climate@0.1.0")
        .function("celsius", move |_| {
            counter.fetch_add(1, Ordering::SeqCst);
            Ok(Value::Float(20.0))
        })
        .function_with_caller("open-window", |_, _| Ok(Value::from(())))
        .bytes_function("irrigate", |_, frame| Ok(frame.to_vec()))
        .events("next-notice", &EventQueue::new());
    (interface, calls)
}

fn wait_for_calls(calls: &AtomicUsize, count: usize) {
    eventually(|| (calls.load(Ordering::SeqCst) >= count).then_some(()).ok_or_else(|| format!("{calls:?} calls")));
}

#[test]
fn a_dropped_or_revoked_node_stops_its_guests() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("device");
    let server = Member::first(dir.path());
    let token = server.dhow(&["token", "create", "--agent"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();

    let (interface, old_calls) = climate();
    let mut config = runtime.block_on(Config::join(&server.url, Some(token.trim()), "device", &data)).unwrap();
    config.interfaces.push(interface);
    config.compile = Compile::ControlNode;
    config.eviction = super::lenient_eviction();
    let node = runtime.block_on(Node::start(config)).unwrap();

    // No other test has this address, so the port stays free.
    let address = dhow_testing::reserve_address(Ipv4Addr::new(127, 0, 122, 1)).unwrap();
    let container =
        json!({"name": "c", "image": "gardener:1.0", "ports": [{"containerPort": 80, "hostPort": address.port()}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "gardener"}, "spec": {"containers": [container]}});
    let manifest = dir.path().join("pod.json");
    std::fs::write(&manifest, pod.to_string()).unwrap();
    server.dhow(&["push", "samples/embedded-node/gardener/gardener.wasm", "gardener:1.0"]);
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    wait_for_calls(&old_calls, 1);
    eventually(|| match server.try_dhow(&["get", "events"])? {
        events if events.contains("HostPortUnavailable") && events.contains("opens no ports") => Ok(()),
        events => Err(events),
    });

    drop(node);
    eventually(|| dhow_files::Lock::take(&data).map(drop).map_err(|error| format!("{error:?}")));
    let last_call = old_calls.load(Ordering::SeqCst);

    let (interface, calls) = climate();
    let node =
        Builder::new(&server.url, &data).name("device").node_ip(address.ip()).eviction(super::lenient_eviction());
    let node = node.shutdown_grace(std::time::Duration::ZERO).interface(interface);
    let run = runtime.spawn(node.run(std::future::pending::<()>()));
    wait_for_calls(&calls, 3);
    assert_eq!(old_calls.load(Ordering::SeqCst), last_call, "the first node's guest runs on");
    eventually(|| TcpStream::connect(address).map_err(|error| error.to_string()));
    assert!(server.dhow(&["get", "node/device", "-o", "yaml"]).contains("dhow.dev/compile: control-node"));

    server.dhow(&["node", "remove", "device", "--yes"]);
    eventually(|| run.is_finished().then_some(()).ok_or_else(|| "the node still runs".to_owned()));
    assert!(matches!(runtime.block_on(run).unwrap(), Err(NodeError::Revoked(_))));
    eventually(|| dhow_files::Lock::take(&data).map(drop).map_err(|error| format!("{error:?}")));
}
