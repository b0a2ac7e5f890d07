//! Programs that publish at the broker of their own trigger.

use dhow_engine::Io;
use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;
use crate::brokers::script;
use crate::rig::rig;

const BINDS_IDS: &str = "use_username_as_clientid true";

/// Starts a broker with these messages in the session `session` of the user `till`, and a session that collects `out`.
async fn with_backlog(config: &'static str, backlog: &str) -> Option<Server> {
    let server = broker(config)?;
    client(&server, "mosquitto_sub -c -E -q 1 -u till -i session -t sales/#", "").await;
    client(&server, "mosquitto_sub -c -E -q 1 -u out -i out -t out", "").await;
    client(&server, "mosquitto_pub -u sensor -t sales/a -q 1 -l", backlog).await;
    Some(server)
}

/// Returns the numbers that were published to `out`, until `last`.
async fn published(server: &Server, last: u32) -> Vec<u32> {
    let mut command = tokio::process::Command::new("mosquitto_sub");
    command.args(format!("-h 127.0.0.1 -p {} -c -q 1 -u out -i out -t out -W 60", server.port()).split(' '));
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let (mut lines, mut numbers) = (BufReader::new(child.stdout.take().unwrap()).lines(), Vec::new());
    while numbers.last() != Some(&last)
        && let Some(line) = lines.next_line().await.unwrap()
    {
        numbers.push(line.split(' ').next().unwrap().parse().unwrap());
    }
    numbers
}

async fn republishing(net: &Net, mut spec: ContainerSpec, address: &str, qos: u8) -> Container {
    let text = include_str!("republish.wat").replace("ADDRESS", address).replace("LEVEL", &qos.to_string());
    let program = rig().load_wat(&text.replace("LENGTH", &address.len().to_string())).await.unwrap();
    Arc::make_mut(spec.spin.as_mut().unwrap()).allowed_outbound_hosts = vec!["mqtt://*".into()];
    let container = start(&program, spec, net.pod(2));
    container.running().await.unwrap();
    container
}

#[tokio::test]
async fn a_handler_that_publishes_keeps_its_backlog() {
    let (id, kept) = ("client_id=session", "client_id=session&clean_session=false");
    for (config, trigger, publisher, qos, padding) in [
        ("", id, "client_id=other", 1, 0),
        ("", id, id, 1, 0),
        (BINDS_IDS, "", "", 1, 0),
        ("", kept, kept, 2, 0),
        ("queue_qos0_messages true", id, id, 0, 0),
        (BINDS_IDS, id, "client_id=other", 1, 0),
        // The messages before the broker's acknowledgment exceed the memory limit.
        ("", id, id, 1, 300_000),
    ] {
        let backlog = lines(0..30).replace('\n', &format!(" {}\n", "x".repeat(padding)));
        let Some(server) = with_backlog(config, &backlog).await else { return };
        let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
        let _broker = net.forward("broker", 1883, server.port());
        let spec = subscribed(dir.path(), &format!("mqtt://till@broker?{trigger}"), "stock sales/#", "");
        let container = republishing(&net, spec, &format!("mqtt://till@broker?{publisher}"), qos).await;
        let mut numbers = published(&server, 29).await;
        let log = format!("`{config}` `{trigger}` `{publisher}` {qos}: {}", output(&container));
        if config == BINDS_IDS {
            // Testing the broker disconnects the trigger once.
            numbers.dedup();
        }
        assert_eq!(numbers, Vec::from_iter(0..30), "{log}");
        assert_eq!(log.contains("reconnecting for waiting messages"), padding > 0, "{log}");
        assert!(!log.contains("failed") && !log.contains("aside"), "{log}");
        stop(container).await;
    }
}

#[tokio::test]
async fn a_publish_that_always_ends_the_connection_has_its_message_set_aside() {
    let Some(server) = with_backlog("", "1\n").await else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _names = ["broker", "alias"].map(|name| net.forward(name, 1883, server.port()));
    let spec = subscribed(dir.path(), "mqtt://broker?client_id=session", "sales/#", "");
    let container = republishing(&net, spec, "mqtt://alias?client_id=session", 1).await;
    logged(&container, "no publisher uses the client ID with another address").await;
    logged(&container, "handled the message 000001").await;
    assert!(!output(&container).contains("has lost"), "{}", output(&container));
}

#[tokio::test]
async fn a_refused_publish_is_no_outage() {
    let Some(server) = with_backlog("max_packet_size 1000", "0\n").await else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let _broker = net.forward("broker", 1883, server.port());
    std::fs::create_dir(dir.path().join("set-aside")).unwrap();
    let message = format!("dhow-mqtt 1 app sales/a\n{}", "x".repeat(2000));
    std::fs::write(dir.path().join("set-aside/000001"), message).unwrap();
    let address = "mqtt://broker?client_id=session";
    let container = republishing(&net, subscribed(dir.path(), address, "sales/#", ""), address, 1).await;
    for count in 1..=3 {
        until(|| output(&container).matches("subscribing again").count() >= count).await;
        assert_eq!(container.lost_subscription(), None);
        std::fs::write(dir.path().join("set-aside/replay"), "").unwrap();
    }
    assert!(!output(&container).contains("again in 200ms"), "{}", output(&container));
    publish(&server, "1\n").await;
    assert_eq!(published(&server, 1).await.last(), Some(&1));
}

#[tokio::test]
async fn a_publisher_that_precedes_the_trigger_keeps_its_backlog() {
    for (config, options, expected) in [
        ("", "client_id=session", &[0, 1][..]),
        (BINDS_IDS, "client_id=other", &[0, 1]),
        ("", "client_id=session&clean_session=true", &[1]),
    ] {
        let Some(server) = with_backlog(config, "0\n").await else { return };
        let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
        let _broker = net.forward("broker", 1883, server.port());
        let _publisher = running(&net, 2, "brokers", spec(&[])).await;
        let open = format!("mqtt mqtt://broker?{options} till secret");
        script(&net, 2, &[(&open, "Ok"), ("mqtt-publish out 7 1", "Ok")]).await;
        let trigger = running(&net, 3, "mqtt", subscribed(dir.path(), "mqtt://till@broker", "sales/#", "")).await;
        logged(&trigger, "subscribed with").await;
        client(&server, "mosquitto_pub -u sensor -t sales/a -q 1 -m 1", "").await;
        logged(&trigger, "got sales/a 1").await;
        assert_eq!(handled(&trigger), expected, "{options}");
    }
}

#[tokio::test]
async fn requests_standbys_and_other_containers_publish_in_the_session() {
    let config = "use_username_as_clientid true\npersistence true";
    let Some(mut server) = with_backlog(config, &lines(0..100)).await else { return };
    let (net, dir) = (Net::new(), tempfile::tempdir().unwrap());
    let broker = net.forward("broker", 1883, server.port());
    let worker = |fail| subscribed(dir.path(), "mqtt://till:secret@broker?max_attempts=1000", "sales/#", fail);
    let send = async |last: u8, number: u32| {
        let call = format!("mqtt-publish out {number} {}", 1 + number % 2);
        script(&net, last, &[("mqtt mqtt://broker till secret", "Ok"), (&call, "Ok")]).await;
    };

    // The first message fails, so all wait. The trigger has not connected yet when the second container publishes.
    server.stop();
    let (pod, handler) = (net.pod(2), load("mqtt").await);
    let first = start(&handler, worker("0"), pod.clone());
    let sidecar = start(&load("brokers3").await, ContainerSpec { name: "sidecar".into(), ..spec(&[]) }, pod);
    sidecar.running().await.unwrap();
    logged(&first, "subscribing again in 800ms").await;
    server.restart();
    send(2, 0).await;
    logged(&first, "retrying a message").await;

    let (routes, allowed_outbound_hosts) = (vec!["/...".into()], vec!["mqtt://broker".into()]);
    let spin = Some(Arc::new(SpinComponent { id: "web".into(), routes, allowed_outbound_hosts, ..Default::default() }));
    let (web, io) = ((load("brokers").await, ContainerSpec { spin, ..spec(&[]) }), Io::Capture { max_bytes: 1 << 16 });
    let worker_of_standby = ContainerSpec { bounds: spec(&[]).bounds, ..worker("") };
    let standby = rig().engine.start_application((&handler, worker_of_standby), vec![web], io, net.pod(3));
    standby.running().await.unwrap();
    send(3, 1).await;
    until(|| first.lost_subscription().is_none()).await;
    let before = broker.connections();
    join_all((2..40).map(|number| send(2 + u8::from(number > 20), number))).await;
    assert_eq!(broker.connections(), before, "{}", output(&first));

    // The session changes hands, and then has no trigger.
    tokio::join!(stop(first), join_all((40..60).map(|number| send(3, number))));
    logged(&standby, "got sales/a 99").await;
    assert_eq!(handled(&standby), Vec::from_iter(0..100));
    stop(standby).await;
    client(&server, "mosquitto_pub -u sensor -t sales/a -q 1 -m 100", "").await;
    send(2, 60).await;
    logged(&running(&net, 4, "mqtt", worker("")).await, "got sales/a 100").await;
    let mut numbers = published(&server, 60).await;
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..=60));
}

#[tokio::test]
async fn the_components_of_an_application_share_a_client_id() {
    let Some(server) = broker("") else { return };
    let net = Net::new();
    let broker = net.forward("broker", 1883, server.port());
    let component = |id: &str| {
        let (routes, allowed_outbound_hosts) = (vec![format!("/{id}")], vec!["mqtt://broker".into()]);
        let spin = SpinComponent { id: id.into(), routes, allowed_outbound_hosts, ..Default::default() };
        let env = [("DHOW_POOL_MAX_AGE".to_owned(), "1h".to_owned())].into();
        ContainerSpec { spin: Some(Arc::new(spin)), env, ..spec(&[]) }
    };
    let (program, io) = (load("brokers").await, Io::Capture { max_bytes: 1 << 16 });
    let others = vec![(program.clone(), component("b"))];
    let container = rig().engine.start_application((&program, component("a")), others, io, net.pod(2));
    container.running().await.unwrap();
    let calls = "mqtt mqtt://broker?client_id=one till secret\nmqtt-publish out 1 1";
    let answers = join_all(["/a", "/b"].repeat(5).into_iter().map(|path| net.request("10.64.0.2:8080", path, calls)));
    // The first login looks for a session.
    assert_eq!((answers.await, broker.connections()), (vec![(200, "Ok(())\nOk(())".to_owned()); 10], 2));
}
