//! Tests new addresses for all control nodes, and more addresses for Pods.

use crate::harness::{eventually, own_address};
use crate::machine::{Machine, form, three};
use serde_json::json;
use std::net::{SocketAddr, TcpListener, UdpSocket};

fn move_all(members: &mut [Machine; 3]) {
    for member in members {
        member.kill();
        member.address = SocketAddr::new(own_address(&member.data.join("moved")), 0);
    }
}

/// Reserves a port of 127.0.0.1 for TCP and UDP, until the sockets are dropped.
fn reserve_port() -> (SocketAddr, (TcpListener, UdpSocket)) {
    eventually(|| {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = tcp.local_addr().unwrap();
        Ok((address, (tcp, UdpSocket::bind(address).map_err(|error| error.to_string())?)))
    })
}

#[test]
fn control_nodes_find_each_other_by_join() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = form(three(dir.path()));
    let mut agent = members[0].agent("n1").started();
    // Images are copied in the background, so this one goes to a member that survives.
    members[2].push_image(0);
    move_all(&mut members);
    let [a, b, c] = &mut members;
    let (address, reserved) = reserve_port();
    a.address = address;
    b.set_options(&["--join", &a.url()]);
    c.set_options(&["--join", &a.url()]);
    drop(reserved);
    members.iter_mut().for_each(Machine::spawn);
    members.iter_mut().for_each(Machine::wait_ready);

    let [a, b, c] = &mut members;
    agent.set_options(&["--server", &b.url()]);
    agent.start();
    c.is_healthy_with(&[a, b, c]);
    // The two that were told only about the first one know each other too.
    a.kill();
    c.runs_pod("moved", &agent);
}

#[test]
fn control_nodes_find_each_other_by_dns_name() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, (localhost, reserved)) = (three(dir.path()), reserve_port());
    members[0].address.set_port(localhost.port());
    members[0].set_options(&["--tls-san", "localhost"]);
    let mut members = form(members);
    // With a shorter log, the one with the name cannot lead, so the other two must find each other too.
    members[0].kill();
    members[1].write("ahead");
    members[2].has("ahead");
    move_all(&mut members);
    members[0].address = localhost;
    drop(reserved);
    members.iter_mut().for_each(Machine::spawn);
    members.iter_mut().for_each(Machine::wait_ready);
    members[2].is_healthy_with(&members.each_ref());
}

/// Creates a Node without an agent, and checks the Pod range that it gets.
#[track_caller]
fn adds_node(server: &Machine, name: &str, range: &str) {
    server.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}));
    server.shows(&["get", "node", name, "-o", "jsonpath={.spec.podCIDR}"], range);
}

#[test]
fn the_pod_range_is_widened() {
    let dir = tempfile::tempdir().unwrap();
    let narrow = ["--cluster-cidr", "172.24.0.0/24", "--node-cidr-mask-size", "26", "--service-cidr", "172.20.0.0/24"];
    let mut a = Machine::server(dir.path(), "a", &narrow).started();
    a.push_image(0);
    for number in 0..4 {
        adds_node(&a, &format!("early-{number}"), &format!("172.24.0.{}/26", number * 64));
    }
    let mut agent = a.agent("n1");
    agent.spawn();
    a.shows(&["status"], "1 node without Pod addresses (n1)");
    a.shows(&["get", "events", "-A"], "CIDRNotAvailable");

    a.set_options(&["--cluster-cidr", "172.25.0.0/23"]);
    let said = a.start_and_fail();
    assert!(said.contains("Pod ranges are 172.24.0.0/24 and can only grow"), "{said}");
    a.set_options(&["--cluster-cidr", "172.24.0.0/24,172.25.0.0/23"]);
    a.start();
    agent.wait_ready();
    a.runs_pod("wide", &agent);
    a.shows(&["get", "pod", "wide", "-o", "jsonpath={.status.podIP}"], "172.25.0.");

    // The ranges outlast their options, and a new control node gets them.
    a.set_options(&[]);
    a.start();
    adds_node(&a, "late", "172.25.1.0/24");
    let mut b = Machine::server(dir.path(), "b", &[]);
    a.admit(&mut b);
    b.start();
    b.shows(&["get", "service", "kubernetes", "-o", "jsonpath={.spec.clusterIP}"], "172.20.0.1");
}
