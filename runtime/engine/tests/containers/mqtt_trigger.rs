//! Spin's MQTT trigger, against a real Mosquitto.

mod publishing;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use dhow_engine::Container;
use dhow_runtime_contract::{ContainerSpec, ExitReason, MqttHome, MqttTrigger, SpinComponent, SpinTrigger};
use dhow_testing::{Server, ServerKind, ServerOptions};
use tokio::io::AsyncWriteExt;

use crate::brokers::{logged, running};
use crate::rig::{Net, load, memory_limit, output, spec, start, until};

/// A container whose handler fails on the message `fail`. The session's files are in `dir`.
fn subscribed(dir: &Path, address: &str, topics: &str, fail: &str) -> ContainerSpec {
    let home = MqttHome { client_id: "session".into(), dir: dir.to_owned(), ..Default::default() };
    let trigger = |(index, topic): (usize, &str)| {
        let (address, topic, home) = (address.into(), topic.into(), home.clone());
        SpinTrigger::Mqtt(MqttTrigger { address, topic, qos: 1, index, home, ..Default::default() })
    };
    let triggers = topics.split(' ').enumerate().map(trigger).collect();
    let spin = SpinComponent { id: "app".into(), triggers, ..Default::default() };
    let env = [("FAIL".to_owned(), fail.to_owned())].into();
    ContainerSpec { spin: Some(Arc::new(spin)), env, bounds: memory_limit(4 << 20), ..spec(&[]) }
}

/// Publishes each line with QoS 1.
async fn publish(server: &Server, lines: &str) {
    client(server, "mosquitto_pub -t sales/a -q 1 -l", lines).await;
}

async fn client(server: &Server, line: &str, lines: &str) {
    let (program, args) = line.split_once(' ').unwrap();
    let mut command = tokio::process::Command::new(program);
    command.args(format!("-h 127.0.0.1 -p {} {args}", server.port()).split(' '));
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
        let (dir, address) = (tempfile::tempdir().unwrap(), "mqtt://broker");
        let run = async |fail: &str| running(&net, 2, guest, subscribed(dir.path(), address, "sales/#", fail)).await;
        let first = run("10").await;
        logged(&first, "subscribed with QoS 1").await;
        publish(&server, &lines(0..100)).await;
        // This follows the fifth attempt.
        logged(&first, "retrying a message of `sales/a` in 1.6s").await;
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
        until(|| third.lost_subscription().is_some_and(|why| why.starts_with("MQTT broker mqtt://broker:1883: ")))
            .await;
    }
}

#[tokio::test]
async fn max_attempts_drops_messages_that_fail_or_are_too_large() {
    let Some(server) = broker("") else { return };
    let net = Net::new();
    let _broker = net.forward("broker", 1883, server.port());
    let (dir, address) = (tempfile::tempdir().unwrap(), "mqtt://broker?max_attempts=2&client_id=me");
    let container = running(&net, 2, "mqtt", subscribed(dir.path(), address, "+/a", "1")).await;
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
        let dir = tempfile::tempdir().unwrap();
        let exit = start(&load(guest).await, subscribed(dir.path(), address, topic, ""), net.pod(2))
            .running()
            .await
            .unwrap_err();
        assert!(exit.message.contains(expected) && !exit.message.contains("secret"), "{}", exit.message);
    }
}

async fn stop(container: Container) {
    container.stop(Duration::from_secs(60));
    assert_eq!(container.wait().await.reason, ExitReason::Completed);
}

#[tokio::test]
async fn a_failure_of_all_messages_sets_none_aside_for_good() {
    let Some(server) = broker("") else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _broker = net.forward("broker", 1883, server.port());
    // The handler fails until the directory of its file exists.
    let data = tempfile::tempdir().unwrap();
    let env = [("RECORD".to_owned(), "/data/disk/record".to_owned())].into();
    let mounts = crate::rig::with_data(data.path(), false, &[]).mounts;
    let address = "mqtt://broker?set_aside_after_secs=2";
    let spec = ContainerSpec { env, mounts, ..subscribed(dir.path(), address, "sales/#", "") };
    let container = running(&net, 2, "mqtt", spec).await;
    logged(&container, "subscribed with").await;
    publish(&server, "1\n").await;
    logged(&container, "the message 000001 stays set aside").await;
    assert!(!output(&container).contains("after attempt 5"), "{}", output(&container));

    // Without room on the node, a message waits at the broker. Its retries notice that the session is cleared.
    let full = dir.path().join("set-aside/000009");
    std::fs::File::create(&full).unwrap().set_len(MqttHome::SET_ASIDE_BYTES_MAX).unwrap();
    publish(&server, "2\n").await;
    until(|| container.lost_subscription().is_some_and(|why| why.contains("cannot be set aside"))).await;
    client(&server, "mosquitto_pub -i session -t other -n", "").await;
    until(|| container.lost_subscription().is_some_and(|why| why.contains("has lost the session"))).await;
    until(|| output(&container).matches("subscribed with").count() == 2).await;
    std::fs::remove_file(full).unwrap();

    std::fs::create_dir(data.path().join("disk")).unwrap();
    publish(&server, "3\n").await;
    logged(&container, "handled the message 000001").await;
    assert_eq!(BTreeSet::from_iter(handled(&container)), [1, 3].into());
    until(|| container.set_aside_messages().is_none()).await;
}

#[tokio::test]
async fn a_message_beyond_the_memory_limit_waits_on_disk_for_a_higher_one() {
    let Some(server) = broker("") else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _broker = net.forward("broker", 1883, server.port());
    let spec = || subscribed(dir.path(), "mqtt://broker", "sales/#", "");
    let first = running(&net, 2, "mqtt", spec()).await;
    logged(&first, "subscribed with").await;
    publish(&server, &format!("{}\n2\n", "x".repeat(4 << 20))).await;
    logged(&first, "got sales/a 2").await;
    stop(first).await;
    let stored = std::fs::read(dir.path().join("set-aside/000001")).unwrap();
    assert!(stored == format!("dhow-mqtt 1 app sales/a\n{}", "x".repeat(4 << 20)).as_bytes());
    let second = running(&net, 2, "mqtt", ContainerSpec { bounds: memory_limit(32 << 20), ..spec() }).await;
    logged(&second, "got sales/a xxxx").await;
}

#[tokio::test]
async fn retained_messages_arrive_once_and_removed_topics_end() {
    let Some(mut server) = broker("persistence true") else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _broker = net.forward("broker", 1883, server.port());
    for line in ["-t sales/a -q 1 -m 1", "-t sales/b -q 0 -m 1", "-t new -q 1 -m 1"] {
        client(&server, &format!("mosquitto_pub -r {line}"), "").await;
    }
    let run = async |topics| running(&net, 2, "mqtt", subscribed(dir.path(), "mqtt://broker", topics, "")).await;
    let first = run("old sales/#").await;
    until(|| dir.path().join("subscriptions").exists()).await;
    server.restart();
    until(|| output(&first).matches("subscribed with").count() == 4).await;
    publish(&server, "2\n").await;
    logged(&first, "got sales/a 2").await;
    assert_eq!((handled(&first), output(&first).matches("got sales/b").count()), (vec![1, 2], 1));
    stop(first).await;

    let second = run("new sales/#").await;
    logged(&second, "got new 1").await;
    client(&server, "mosquitto_pub -t old -q 1 -m 1", "").await;
    publish(&server, "3\n").await;
    logged(&second, "got sales/a 3").await;
    assert_eq!(handled(&second), [3]);
    assert!(!output(&second).contains("match no trigger"), "{}", output(&second));
}

/// Release 0.4 had a session for each trigger, with these names.
#[tokio::test]
async fn the_sessions_of_release_0_4_are_drained_and_removed() {
    let Some(server) = broker("") else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _broker = net.forward("broker", 1883, server.port());
    let default = format!("default.{}.app", net.pod(2).identity().name);
    for (address, first) in [("mqtt://broker", &*default), ("mqtt://broker?client_id=till", "till")] {
        client(&server, &format!("mosquitto_sub -c -E -q 1 -i {first} -t stock"), "").await;
        client(&server, &format!("mosquitto_sub -c -E -q 1 -i {first}.2 -t sales/#"), "").await;
        client(&server, "mosquitto_pub -t stock -q 1 -m 1", "").await;
        publish(&server, &lines(0..50)).await;
        let container = running(&net, 2, "mqtt", subscribed(dir.path(), address, "stock sales/#", "")).await;
        logged(&container, &format!("drained 50 messages from the older session `{first}.2`")).await;
        publish(&server, "50\n").await;
        logged(&container, "got sales/a 50").await;
        assert_eq!((handled(&container), output(&container).matches("got stock").count()), (Vec::from_iter(0..51), 1));
        stop(container).await;

        let again = running(&net, 2, "mqtt", subscribed(dir.path(), address, "stock sales/#", "")).await;
        publish(&server, "51\n").await;
        until(|| output(&again).contains("subscribed with")).await;
        publish(&server, "52\n").await;
        logged(&again, "got sales/a 52").await;
        assert!(!output(&again).contains("drained"), "{}", output(&again));
        stop(again).await;
    }
}

#[tokio::test]
async fn two_clusters_with_one_client_id_report_it_and_a_new_one_leaves_old_ids_alone() {
    let Some(server) = broker("") else { return };
    let (net, dirs) = (Net::new(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let broker = net.forward("broker", 1883, server.port());
    let of = |dir: &Path| {
        let mut spec = subscribed(dir, "mqtt://broker", "sales/#", "");
        let SpinTrigger::Mqtt(trigger) = &mut Arc::make_mut(spec.spin.as_mut().unwrap()).triggers[0] else { panic!() };
        trigger.home.skips_old_ids = true;
        spec
    };
    let first = running(&net, 2, "mqtt", of(dirs[0].path())).await;
    until(|| dirs[0].path().join("subscriptions").exists()).await;
    assert_eq!(broker.connections(), 1);
    let _second = running(&net, 3, "mqtt", of(dirs[1].path())).await;
    until(|| first.lost_subscription().is_some_and(|why| why.contains("may be using the ID `session`"))).await;
    assert!(output(&first).contains("closed the connection; subscribing again in 100ms"), "{}", output(&first));
}

#[tokio::test]
async fn a_broker_that_ignores_client_ids_keeps_its_session_and_a_standby_needs_a_valid_login() {
    let Some(server) = broker("use_username_as_clientid true") else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _broker = net.forward("broker", 1883, server.port());
    let of = |user: &str| {
        let mut spec = subscribed(dir.path(), "mqtt://broker", "sales/#", "");
        let SpinTrigger::Mqtt(trigger) = &mut Arc::make_mut(spec.spin.as_mut().unwrap()).triggers[0] else { panic!() };
        trigger.username = user.into();
        spec
    };
    let first = running(&net, 2, "mqtt", of("till")).await;
    logged(&first, "the broker closed the connection").await;
    client(&server, "mosquitto_pub -u sensor -t sales/a -q 1 -l", &lines(0..20)).await;
    logged(&first, "got sales/a 19").await;
    assert_eq!(BTreeSet::from_iter(handled(&first)), BTreeSet::from_iter(0..20));
    assert!(!output(&first).contains("has lost") && !output(&first).contains("drained"), "{}", output(&first));

    // This broker refuses a client without a name.
    let refused = start(&load("mqtt").await, of(""), net.pod(3));
    let exit = tokio::time::timeout(Duration::from_secs(60), refused.wait()).await.expect("it does not stand by");
    assert!(format!("{exit:?} {}", output(&refused)).contains("subscribing at the MQTT broker failed"), "{exit:?}");
}
