//! Spin's MQTT trigger, against a real Mosquitto.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use dhow_engine::Container;
use dhow_runtime_contract::{ContainerSpec, ExitReason, MqttTrigger, SpinComponent, SpinTrigger};
use dhow_testing::{Server, ServerKind, ServerOptions};
use tokio::io::AsyncWriteExt;

use crate::brokers::{logged, running};
use crate::rig::{Net, load, memory_limit, output, spec, start, until};

/// A container whose handler fails on the message `fail`.
fn subscribed(address: &str, topic: &str, fail: &str) -> ContainerSpec {
    let trigger = MqttTrigger { address: address.into(), topic: topic.into(), qos: 1, ..Default::default() };
    let spin = SpinComponent { id: "app".into(), triggers: vec![SpinTrigger::Mqtt(trigger)], ..Default::default() };
    let env = [("FAIL".to_owned(), fail.to_owned())].into();
    ContainerSpec { spin: Some(Arc::new(spin)), env, bounds: memory_limit(4 << 20), ..spec(&[]) }
}

/// Publishes each line with QoS 1.
async fn publish(server: &Server, lines: &str) {
    let mut command = tokio::process::Command::new("mosquitto_pub");
    command.args(format!("-h 127.0.0.1 -p {} -t sales/a -q 1 -l", server.port()).split(' '));
    let mut child = command.stdin(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    child.stdin.take().unwrap().write_all(lines.as_bytes()).await.unwrap();
    assert!(child.wait().await.unwrap().success());
}

fn broker(config: &'static str) -> Option<Server> {
    if std::process::Command::new("mosquitto_pub").arg("--help").output().is_err() {
        dhow_testing::skip("`mosquitto_pub` is not installed");
        return None;
    }
    Server::start_with(ServerKind::Mosquitto, ServerOptions { tls_name: None, config })
}

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|number| number.to_string() + "\n").collect()
}

fn handled(container: &Container) -> Vec<u32> {
    output(container).lines().filter_map(|line| line.strip_prefix("got sales/a ")?.parse().ok()).collect()
}

#[tokio::test]
async fn no_message_is_lost_to_a_failure_a_kill_or_a_restart_of_the_broker() {
    for guest in ["mqtt", "mqtt3"] {
        let Some(mut server) = broker("persistence true") else { return };
        let net = Net::new();
        let _broker = net.forward("broker", 1883, server.port());
        let run = async |fail: &str| running(&net, 2, guest, subscribed("mqtt://broker", "sales/#", fail)).await;
        let first = run("10").await;
        logged(&first, "subscribed with QoS 1").await;
        publish(&server, &lines(0..100)).await;
        logged(&first, "retrying a message").await;
        first.kill();
        first.wait().await;
        assert_eq!(handled(&first), Vec::from_iter(0..10));

        publish(&server, &lines(100..300)).await;
        let second = run("").await;
        logged(&second, "got sales/a 10\n").await;
        // This thread also forwards the connection, so the stream stands still until the broker is back.
        server.restart();
        publish(&server, &lines(300..320)).await;
        until(|| handled(&second).contains(&319)).await;
        let all: BTreeSet<u32> = handled(&second).into_iter().chain(handled(&first)).collect();
        assert_eq!(all, BTreeSet::from_iter(0..320), "{}", output(&second));
        let log = output(&second);
        assert!(log.split_once("subscribing again").unwrap().1.contains("got sales/a 299"), "{log}");
        second.stop(Duration::from_secs(60));
        assert_eq!(second.wait().await.reason, ExitReason::Completed);

        // It starts without its broker, and gets nothing again that was acknowledged.
        server.stop();
        let third = run("").await;
        until(|| third.lost_subscription().is_some()).await;
        server.restart();
        publish(&server, "320\n").await;
        logged(&third, "got sales/a 320\n").await;
        assert_eq!(handled(&third), [320]);
        assert_eq!(third.lost_subscription(), None);
        server.stop();
        until(|| third.lost_subscription().is_some_and(|why| why.starts_with("MQTT topic `sales/#` at "))).await;
    }
}

#[tokio::test]
async fn max_attempts_drops_messages_that_fail_or_are_too_large() {
    let Some(server) = broker("") else { return };
    let net = Net::new();
    let _broker = net.forward("broker", 1883, server.port());
    let container = running(&net, 2, "mqtt", subscribed("mqtt://broker?max_attempts=2&client_id=me", "+/a", "1")).await;
    logged(&container, "subscribed with QoS 1 as `me`").await;
    publish(&server, &format!("1\n{}\n2\n", "x".repeat(4 << 20))).await;
    logged(&container, "got sales/a 2").await;
    let counts =
        ["asked to fail", "exceeds the memory", "dropped"].map(|text| output(&container).matches(text).count());
    assert_eq!(counts, [2; 3], "{}", output(&container));
}

#[tokio::test]
async fn wrong_settings_fail_the_container() {
    let Some(server) = broker("allow_anonymous false") else { return };
    let net = Net::new();
    let _broker = net.forward("broker", 1883, server.port());
    for (guest, address, topic, expected) in [
        ("mqtt", "mqtt://user:secret@broker", "a", "not authorized"),
        ("mqtt", "http://user:secret@broker", "a", "the address must be"),
        ("mqtt", "mqtt://broker", "a/#/b", "the whole last level"),
        ("tool", "mqtt://broker", "a", "does not export `handle-message`"),
    ] {
        let exit = start(&load(guest).await, subscribed(address, topic, ""), net.pod(2)).running().await.unwrap_err();
        assert!(exit.message.contains(expected) && !exit.message.contains("secret"), "{}", exit.message);
    }
}
