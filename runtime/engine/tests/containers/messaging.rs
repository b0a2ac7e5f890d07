//! `wasmcloud:messaging`, between Pods and through a real NATS server.

use std::net::IpAddr;
use std::time::Duration;

use dhow_engine::Container;
use dhow_mesh::{Update, Workload};
use dhow_runtime_contract::{ContainerSpec, EntryPoint, ExitReason, FaultReason, MESSAGING_PORT};
use dhow_switch::PodIdentity;
use dhow_testing::{Deadline, Server, ServerKind, ServerOptions};
use dhow_types::Uid;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::brokers::{logged, running, script, trusting};
use crate::rig::{Net, load, memory_limit, output, spec, start, until};

/// Adds `name=value` pairs, separated by spaces, to the environment.
fn with_env(base: ContainerSpec, pairs: &str) -> ContainerSpec {
    let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
    let env = base.env.iter().cloned().chain(pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))).collect();
    ContainerSpec { env, ..base }
}

fn env(pairs: &str) -> ContainerSpec {
    with_env(spec(&[]), pairs)
}

/// Makes these Pods the ready subscribers of the namespace `default`.
fn set_endpoints(net: &Net, pods: &[u8]) {
    let meta = json!({"name": "bus", "namespace": "default", "labels": {"kubernetes.io/service-name": "bus"}});
    let endpoints: Vec<_> = pods.iter().map(|last| json!({"addresses": [format!("10.64.0.{last}")]})).collect();
    let slice = json!({"metadata": meta, "ports": [{"name": "", "port": MESSAGING_PORT}], "endpoints": endpoints});
    net.switch.apply(Update::slice(&slice).unwrap());
}

fn set_workload(net: &Net, last: u8, name: &str) {
    let labels = vec![("app".to_owned(), name.to_owned())];
    let workload = Workload { namespace: "default".into(), name: name.into(), labels, ..Workload::default() };
    net.switch.set_workload(&net.pod(last).identity().uid, workload);
}

fn received(container: &Container, start: &str) -> usize {
    output(container).matches(&format!("got {start}")).count()
}

/// Checks the behavior that both back ends share. The environment of `base` selects one.
async fn check_delivery(net: &Net, base: ContainerSpec) {
    let env = |pairs| with_env(base.clone(), pairs);
    set_workload(net, 3, "worker");
    set_workload(net, 4, "worker");
    let first = running(net, 3, "subscriber", env("NAME=worker subscriptions=jobs.*,relay")).await;
    let second = running(net, 4, "subscriber", env("NAME=worker subscriptions=jobs.*,relay")).await;
    let audit = running(net, 5, "brokers3", env("NAME=audit subscriptions=jobs.>,echo consumer_group=broadcast")).await;
    let copy = running(net, 6, "subscriber", env("subscriptions=jobs.a consumer_group=broadcast")).await;
    let _publisher = running(net, 2, "brokers", env("")).await;
    set_endpoints(net, &[3, 4, 5, 6]);

    script(net, 2, &[("send jobs.a x", "Ok"); 20]).await;
    script(net, 5, &[("send jobs.a y", "Ok"); 20]).await;
    until(|| received(&first, "jobs") + received(&second, "jobs") == 40).await;
    until(|| received(&audit, "jobs") == 40 && received(&copy, "jobs") == 40).await;
    assert!(received(&first, "jobs") > 0 && received(&second, "jobs") > 0);

    let both = [
        ("request echo hello 60000", r#"Ok("audit hello")"#),
        ("request relay big*900000 60000", r#"Ok("worker big..."#),
        ("request relay forward:echo 60000", r#"Ok("audit forwarded")"#),
        ("send nobody x", "Ok"),
        ("request nobody x 60000", "no responders"),
    ];
    script(net, 2, &both).await;
    script(net, 5, &both).await;
    let invalid = [("send a.* x", "a subject must be"), ("send a x*16777217", "larger than")];
    script(net, 2, &[invalid[0], invalid[1], ("request relay fail 20", "no reply within 20 ms")]).await;
    let invalid = [("send a..b x", "SubjectInvalid"), ("send a x*16777217", "MessageTooLarge")];
    script(net, 5, &[invalid[0], invalid[1], ("request relay fail 20", "Timeout")]).await;

    // A replica that stops finishes what it has, and the other one gets the rest.
    script(net, 2, &[("send jobs.b sleep:300", "Ok"); 20]).await;
    first.stop(Duration::from_secs(60));
    assert_eq!(first.wait().await.reason, ExitReason::Completed);
    script(net, 2, &[("request relay x 60000", "worker x"); 4]).await;
    until(|| received(&first, "jobs.b") + received(&second, "jobs.b") == 20).await;
    assert_eq!(received(&first, "jobs.a") + received(&second, "jobs.a"), 40);
}

#[tokio::test]
async fn messages_reach_groups_and_broadcasts_without_a_broker() {
    check_delivery(&Net::new(), spec(&[])).await;
}

#[tokio::test]
async fn messages_reach_groups_and_broadcasts_through_nats() {
    let options = ServerOptions { tls_name: Some("nats"), config: "authorization { user: me, password: secret }" };
    let Some(mut server) = Server::start_with(ServerKind::Nats, options) else { return };
    let net = Net::new();
    let nats = net.forward("nats", 4222, server.port());
    let base = with_env(trusting(&server), "NATS_URL=nats://me:secret@nats");
    check_delivery(&net, base.clone()).await;
    script(&net, 2, &[("send a x*1048577", "larger than 1048576 bytes")]).await;

    let subscriber = running(&net, 7, "subscriber", with_env(base.clone(), "NAME=late subscriptions=late")).await;
    server.restart();
    logged(&subscriber, "subscribed again").await;
    script(&net, 2, &[("request late x 60000", "late x")]).await;

    let wrong = with_env(base, "NATS_URL=tls://me:wrong@nats subscriptions=a");
    let exit = start(&load("subscriber").await, wrong, net.pod(8)).running().await.unwrap_err();
    assert_eq!(exit.message, "subscription `a` at tls://nats:4222 failed: Authorization Violation");

    // NATS has `handshake_first` since 2.10. An older server's plain greeting fails the handshake.
    let (mut tls_first, mut expected) = (None, "the TLS handshake with `nats` failed");
    if !server.log().contains("Version:  2.9.") {
        let dir = server.ca_file().parent().unwrap().parent().unwrap().display().to_string();
        let files = format!("cert_file: '{dir}/server.crt', key_file: '{dir}/server.key'");
        let config = format!("tls {{ {files}, handshake_first: true }}").leak();
        let options = ServerOptions { tls_name: None, config };
        nats.redirect(tls_first.insert(Server::start_with(ServerKind::Nats, options).unwrap()).port());
        expected = "Ok";
    }
    let _publisher =
        running(&net, 9, "brokers", with_env(trusting(&server), "NATS_URL=tls://nats?tls_first=true")).await;
    script(&net, 9, &[("send a x", expected)]).await;
}

#[tokio::test]
async fn a_subject_that_nats_forbids_is_denied() {
    let config = "authorization { users: [{user: me, password: secret, permissions: {publish: {deny: [closed]}}}] }";
    let Some(server) = Server::start_with(ServerKind::Nats, ServerOptions { tls_name: None, config }) else { return };
    let net = Net::new();
    let _nats = net.forward("nats", 4222, server.port());
    let _publisher = running(&net, 2, "brokers3", env("NATS_URL=nats://me:secret@nats subscriptions=a")).await;
    script(&net, 2, &[("send closed x", "AccessDenied"), ("send open x", "Ok")]).await;
}

#[tokio::test]
async fn nats_publishers_and_subscribers_follow_a_name_to_another_server() {
    let [Some(old), Some(new)] = [ServerKind::Nats; 2].map(Server::start) else { return };
    let net = Net::new();
    let _services = [("old", &old), ("new", &new)].map(|(name, server)| net.forward(name, 4222, server.port()));
    let alias = |name: &str| {
        let spec = json!({"type": "ExternalName", "externalName": format!("{name}.default.svc.cluster.local")});
        let service = json!({"metadata": {"name": "nats", "namespace": "default"}, "spec": spec});
        net.switch.apply(Update::service(&service).unwrap());
    };
    alias("old");
    let _publisher = running(&net, 2, "brokers", env("NATS_URL=nats://nats")).await;
    let moving = running(&net, 3, "subscriber", env("NATS_URL=nats://nats NAME=moving subscriptions=a")).await;
    let _fixed = running(&net, 4, "subscriber", env("NATS_URL=nats://new NAME=fixed subscriptions=b")).await;
    script(&net, 2, &[("request a x 60000", "moving x"), ("request b x 60000", "no responders")]).await;
    alias("new");
    logged(&moving, "moved to another server").await;
    let deadline = Deadline::new("both publishing connections to move");
    for (call, reply) in [("request b x 60000", "fixed x"), ("request a x 1000", "moving x")] {
        while !net.request("10.64.0.2:8080", "/", call).await.1.contains(reply) {
            deadline.check();
        }
    }
}

#[tokio::test]
async fn the_containers_of_a_pod_share_its_port_and_need_no_service() {
    let net = Net::new();
    let named = |name: &str| ContainerSpec { name: name.into(), ..env(&format!("NAME={name} subscriptions={name}")) };
    let first = running(&net, 2, "subscriber", named("a")).await;
    assert_eq!(first.entry(), EntryPoint::Events);
    let _second = running(&net, 2, "subscriber", named("b")).await;
    let _neighbor = running(&net, 2, "brokers", spec(&[])).await;
    let _stranger = running(&net, 3, "brokers", spec(&[])).await;
    let calls = [("request a x 60000", "a x"), ("request b x 60000", "b x")];
    script(&net, 2, &calls).await;
    script(&net, 3, &[("request a x 60000", "no responders")]).await;
    set_endpoints(&net, &[2]);
    script(&net, 3, &calls).await;
}

#[tokio::test]
async fn messages_stay_in_their_namespace_and_obey_network_policies() {
    let net = Net::new();
    let foreign = net.switch.add_pod(PodIdentity {
        uid: Uid::new("foreign"),
        namespace: "other".into(),
        ips: IpAddr::from([10, 64, 0, 9]).into(),
        ..net.pod(2).identity().clone()
    });
    start(&load("subscriber").await, env("subscriptions=foreign"), foreign.clone()).running().await.unwrap();
    set_workload(&net, 2, "publisher");
    set_workload(&net, 3, "worker");
    let _worker = running(&net, 3, "subscriber", env("NAME=worker subscriptions=work")).await;
    let _publisher = running(&net, 2, "brokers", spec(&[])).await;
    set_endpoints(&net, &[3, 9]);
    // A reply needs no connection to the requester.
    net.deny_ingress("publisher");
    script(
        &net,
        2,
        &[("request work x 60000", "worker x"), ("request foreign x 60000", "not a Pod of this namespace")],
    )
    .await;
    let mut stream = foreign.connect(([10, 64, 0, 3], MESSAGING_PORT).into()).await.unwrap();
    assert!(stream.read_u8().await.is_err());
    net.deny_ingress("worker");
    let _other = running(&net, 4, "brokers", spec(&[])).await;
    script(&net, 4, &[("request work x 60000", "no responders")]).await;
    script(&net, 2, &[("request work x 60000", "Err")]).await;
}

#[tokio::test]
async fn a_connection_that_a_publisher_opened_brings_it_only_replies() {
    let net = Net::new();
    let _both = running(&net, 2, "brokers3", env("subscriptions=private")).await;
    let listener = net.pod(3).listen(([10, 64, 0, 3], MESSAGING_PORT).into(), 1).unwrap();
    set_endpoints(&net, &[3]);
    let subscriber = async {
        let mut stream = BufReader::new(listener.accept().await.unwrap());
        stream.write_all(b"INFO {\"pod\":\"p\",\"subscriptions\":[]}\r\nMSG private 1 1\r\nx\r\n").await.unwrap();
        stream.lines().next_line().await.unwrap().unwrap()
    };
    let (answer, ()) = tokio::join!(subscriber, script(&net, 2, &[("send other x", "Ok")]));
    assert_eq!(answer, "-ERR only replies are accepted");
}

#[tokio::test]
async fn a_stuck_or_failing_handler_affects_only_its_own_messages() {
    let net = Net::new();
    let stuck = running(&net, 3, "subscriber", env("subscriptions=stuck,all max_in_flight=1")).await;
    let limited = ContainerSpec { bounds: memory_limit(32 << 20), ..env("NAME=well subscriptions=well,all") };
    let well = running(&net, 4, "subscriber", limited).await;
    let _publisher = running(&net, 2, "brokers", spec(&[])).await;
    set_endpoints(&net, &[3, 4]);

    script(&net, 2, &[("send stuck sleep:600000", "Ok")]).await;
    script(&net, 2, &[("send stuck x*16000000", "Ok"); 4]).await;
    script(&net, 2, &[("send stuck x*4000000", "queues of all subscribers are full")]).await;
    script(&net, 2, &[("request all x*4000000 60000", "well x")]).await;
    assert!(output(&stuck).contains("the message queue is full"));
    assert_eq!(received(&stuck, ""), 1);
    stuck.stop(Duration::from_millis(10));
    assert_eq!(stuck.wait().await.code, 137);

    let faults = [("fail", FaultReason::Refused), ("trap", FaultReason::Trapped), ("grow", FaultReason::OomKilled)];
    for (count, (body, reason)) in (1..).zip(faults) {
        script(&net, 2, &[(&format!("send well {body}"), "Ok")]).await;
        until(|| well.usage().http_failures == count).await;
        assert_eq!(well.last_fault().unwrap().reason, reason);
    }
    script(&net, 2, &[("request well x 60000", "well x")]).await;
    until(|| well.usage().memory_bytes == 0).await;
    assert!(well.usage().cpu_ns > 0);
}
