//! Redis, MQTT and the triggers of Spin, against real servers.

use std::process::Stdio;
use std::sync::Arc;

use dhow_engine::{Container, Io};
use dhow_runtime_contract::{ContainerSpec, ExitReason, SpinComponent, SpinTrigger};
use dhow_testing::{Deadline, Server, ServerKind, ServerOptions};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::rig::{Net, load, output, rig, spec, start, until, with_data};

const GUESTS: [&str; 2] = ["brokers", "brokers3"];

/// Runs the calls as one request to the Pod `last`. Each result must contain the text that is paired with its call.
pub(crate) async fn script(net: &Net, last: u8, calls: &[(&str, &str)]) {
    let lines: Vec<_> = calls.iter().map(|(call, _)| *call).collect();
    let (status, body) = net.request(&format!("10.64.0.{last}:8080"), "/", &lines.join("\n")).await;
    assert_eq!((status, body.lines().count()), (200, calls.len()), "{lines:?}: {body}");
    for ((call, expected), result) in calls.iter().zip(body.lines()) {
        assert!(result.contains(expected), "`{call}` gave {result:.300} instead of {expected}");
    }
}

pub(crate) async fn running(net: &Net, last: u8, guest: &str, spec: ContainerSpec) -> Container {
    let container = start(&load(guest).await, spec, net.pod(last));
    container.running().await.unwrap();
    container
}

pub(crate) async fn logged(container: &Container, text: &str) {
    tokio::select! {
        biased;
        () = until(|| output(container).contains(text)) => {}
        exit = container.wait() => assert!(output(container).contains(text), "{exit:?}: {}", output(container)),
    }
}

/// A container that trusts the server's CA.
pub(crate) fn trusting(server: &Server) -> ContainerSpec {
    let ca = server.ca_file();
    let env = [("SSL_CERT_FILE".to_owned(), format!("/data/{}", ca.file_name().unwrap().display()))].into();
    ContainerSpec { env, ..with_data(ca.parent().unwrap(), true, &[]) }
}

/// A container whose pooled connections have this maximum age.
fn with_age(age: &str) -> ContainerSpec {
    ContainerSpec { env: [("DHOW_POOL_MAX_AGE".to_owned(), age.to_owned())].into(), ..spec(&[]) }
}

fn component(component: SpinComponent) -> ContainerSpec {
    ContainerSpec { spin: Some(Arc::new(SpinComponent { id: "app".into(), ..component })), ..spec(&[]) }
}

fn triggered(trigger: SpinTrigger) -> ContainerSpec {
    component(SpinComponent { triggers: vec![trigger], ..Default::default() })
}

fn channel(address: &str) -> SpinTrigger {
    SpinTrigger::Redis { address: address.into(), channel: "news".into() }
}

fn cron(expression: &str) -> SpinTrigger {
    SpinTrigger::Cron { expression: expression.into() }
}

#[tokio::test]
async fn redis_commands_work_in_all_versions_and_only_clean_connections_are_reused() {
    let Some(mut server) = Server::start(ServerKind::Redis) else { return };
    let open = ("redis redis://cache", "Ok");
    for guest in GUESTS {
        let net = Net::new();
        let cache = net.forward("cache", 6379, server.port());
        let _container = running(&net, 2, guest, with_age("1h")).await;
        let calls = [
            open,
            ("get a", "Ok(None)"),
            ("set a 41", "Ok(())"),
            ("incr a", "Ok(42)"),
            ("get a", r#"Ok(Some("42"))"#),
            ("sadd s x y", "Ok(2)"),
            ("srem s x z", "Ok(1)"),
            ("smembers s", r#"Ok(["y"])"#),
            ("incr s", "WRONGTYPE"),
            ("publish news hello", "Ok(())"),
            ("execute MGET a b", r#"Ok(["42", "nil"])"#),
            ("execute SSCAN s 0", r#"Ok(["0", "y"])"#),
            ("execute INCRBY a -2", r#"Ok([":40"])"#),
            ("del a s none", "Ok(2)"),
        ];
        script(&net, 2, &calls).await;
        script(&net, 2, &calls).await;
        if guest == "brokers" {
            let expected =
                r#"(Some([]), Some(()), Some(2), Some(2), Some(1), Some(["b"]), Some(2), Some(()), Some(1))"#;
            script(&net, 2, &[("unversioned redis://cache", expected)]).await;
        }
        assert_eq!(cache.connections(), 1);

        script(&net, 2, &[open, ("execute select 1", "+OK"), ("set b 1", "Ok")]).await;
        script(&net, 2, &[open, ("get b", "Ok(None)"), ("execute MULTI", "+OK"), ("execute SET b 2", "+QUEUED")]).await;
        script(&net, 2, &[open, ("get b", "Ok(None)"), ("execute SUBSCRIBE news", "subscribe")]).await;
        script(&net, 2, &[open, ("get b", "Ok(None)")]).await;
        script(&net, 2, &[("redis redis://cache/1", "Ok"), ("del b", "Ok(1)")]).await;

        let huge = [("execute SETRANGE huge 140000000 x", "Ok"), ("get huge", "limit of 128 MiB"), ("get b", "closed")];
        script(&net, 2, &[&[open], &huge[..]].concat()).await;
        script(&net, 2, &[open, ("del huge", "Ok(1)")]).await;
        server.restart();
        // The restart blocks this thread, so the forwarder learns of it only now.
        script(&net, 2, &[("redis redis://cache/2", "Ok"), ("get b", "Ok(None)")]).await;
        script(&net, 2, &[open, ("get b", "Ok(None)")]).await;
    }
}

#[tokio::test]
async fn redis_connections_and_triggers_follow_a_switchover() {
    let [Some(old), Some(new)] = [ServerKind::Redis; 2].map(Server::start) else { return };
    let net = Net::new();
    let (_cache, standby) = (net.forward("cache", 6379, old.port()), net.forward("standby", 6379, new.port()));
    let _client = running(&net, 2, "brokers", with_age("1h")).await;
    let trigger = running(&net, 3, "brokers", triggered(channel("redis://cache"))).await;
    let open = ("redis redis://cache", "Ok");
    script(&net, 2, &[open, ("set server old", "Ok"), ("publish news 1", "Ok")]).await;

    // The Service changes, and the old server stays writable.
    net.point("cache", &standby);
    script(&net, 2, &[open, ("get server", "Ok(None)")]).await;
    logged(&trigger, "moved to another server").await;
    script(&net, 2, &[open, ("publish news 2", "Ok")]).await;
    logged(&trigger, "got 2").await;
    assert_eq!(output(&trigger).matches("got ").count(), 2);

    // A load balancer switches back, which the node cannot see.
    let _busy = running(&net, 4, "brokers", with_age("300ms")).await;
    script(&net, 4, &[open, ("get server", "Ok(None)")]).await;
    standby.redirect(old.port());
    let deadline = Deadline::new("the connection to be replaced");
    while !net.request("10.64.0.4:8080", "/", "redis redis://cache\nget server").await.1.contains("old") {
        deadline.check();
    }
    let demote = format!("execute REPLICAOF 127.0.0.1 {}", old.port());
    script(&net, 2, &[open, (&demote, "+OK"), ("set a 1", "read only")]).await;
    script(&net, 2, &[open, ("set a 1", "Ok")]).await;

    let _invalid = running(&net, 5, "brokers", with_age("soon")).await;
    script(&net, 5, &[(open.0, "`DHOW_POOL_MAX_AGE` must be a duration")]).await;
}

#[tokio::test]
async fn a_hundred_requests_each_hold_a_redis_connection_and_open_another() {
    let Some(server) = Server::start(ServerKind::Redis) else { return };
    let net = Net::new();
    let _cache = net.forward("cache", 6379, server.port());
    let _container = running(&net, 2, "brokers", spec(&[])).await;
    let open = ("redis redis://cache", "Ok");
    let calls = [open, ("execute LPUSH here x", "Ok"), ("execute BLPOP go 0", "go"), ("redis redis://cache/1", "Ok")];
    let go = format!("execute LPUSH go{}", " x".repeat(100));
    let release = [&[open][..], &[("execute BLPOP here 0", "here"); 100], &[(go.as_str(), "Ok")]].concat();
    let requests = futures_util::future::join_all((0..100).map(|_| script(&net, 2, &calls)));
    tokio::join!(requests, script(&net, 2, &release));
}

#[tokio::test]
async fn redis_uses_tls_and_passwords_and_obeys_allow_lists_and_policies() {
    let options = ServerOptions { tls_name: Some("cache"), config: "requirepass s@cret" };
    let Some(server) = Server::start_with(ServerKind::Redis, options) else { return };
    let net = Net::new();
    let (_cache, _other) = (net.forward("cache", 6379, server.port()), net.forward("other", 6379, server.port()));
    let _trusting = running(&net, 2, "brokers", trusting(&server)).await;
    let open = "redis rediss://:s%40cret@cache";
    let calls = [
        (open, "Ok"),
        ("incr a", "Ok(1)"),
        ("redis rediss://:wrong@cache", "WRONGPASS"),
        ("redis rediss://other", "TLS handshake"),
        ("redis valkeys://:s%40cret@other?family=4#insecure", "Ok"),
        ("incr a", "Ok(2)"),
        (open, "Ok"),
        // The unverified connection is in the pool now.
        ("redis valkeys://:s%40cret@other", "TLS handshake"),
        ("redis cache", "InvalidAddress"),
    ];
    script(&net, 2, &calls).await;

    let (routes, allowed_outbound_hosts) = (vec!["/...".into()], vec!["rediss://other:6379".into()]);
    let restricted = component(SpinComponent { routes, allowed_outbound_hosts, ..Default::default() });
    let _restricted = running(&net, 3, "brokers", restricted).await;
    let calls = [
        (open, "InvalidAddress"),
        ("redis rediss://other", "TLS handshake"),
        ("unversioned rediss://cache", "(None, None"),
        ("mqtt mqtt://other user password", "address mqtt://other is not permitted"),
        ("send a b", "Spin components cannot use messaging"),
    ];
    script(&net, 3, &calls).await;

    net.deny_ingress("other");
    script(&net, 2, &[("redis rediss://other", "connecting to `other:6379` failed")]).await;
    script(&net, 2, &[("redis redis://127.0.0.1", "that address is the Pod itself")]).await;
}

#[tokio::test]
async fn mqtt_messages_arrive_at_each_qos_over_one_connection() {
    let Some(server) = Server::start(ServerKind::Mosquitto) else { return };
    let mut subscriber = tokio::process::Command::new("mosquitto_sub");
    subscriber.args(["-h", "127.0.0.1", "-p", &server.port().to_string(), "-t", "#", "-q", "2", "-F", "%t %q %l"]);
    let Ok(mut subscriber) = subscriber.stdout(Stdio::piped()).kill_on_drop(true).spawn() else {
        return dhow_testing::skip("`mosquitto_sub` is not installed");
    };
    let mut lines = BufReader::new(subscriber.stdout.take().unwrap()).lines();
    for guest in GUESTS {
        let net = Net::new();
        let broker = net.forward("broker", 1883, server.port());
        let _container = running(&net, 2, guest, with_age("1h")).await;
        let open = ("mqtt mqtt://broker?client_id=test&clean_session=true user password", "Ok");
        // The subscriber does not say when it has subscribed.
        tokio::select! {
            line = lines.next_line() => assert_eq!(line.unwrap().unwrap(), "ready 1 1"),
            () = async { loop { script(&net, 2, &[open, ("mqtt-publish ready x 1", "Ok")]).await } } => {}
        }
        let before = broker.connections();
        for (qos, size) in [(0, 1), (1, 200), (2, 20_000)] {
            script(&net, 2, &[open, (&format!("mqtt-publish a/b x*{size} {qos}"), "Ok")]).await;
            let mut line = "ready".to_owned();
            while line.starts_with("ready") {
                line = lines.next_line().await.unwrap().unwrap();
            }
            assert_eq!(line, format!("a/b {qos} {size}"));
        }
        assert!(broker.connections() <= before + 1);
        let standby = net.forward("standby", 1883, server.port());
        net.point("broker", &standby);
        script(&net, 2, &[open, ("mqtt-publish ready x 1", "Ok")]).await;
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "ready 1 1");
        assert_eq!(standby.connections(), 1);
        let invalid = [("mqtt http://broker a b", "InvalidAddress"), ("mqtt mqtt://broker?x=y a b", "not supported")];
        script(&net, 2, &[open, ("mqtt-publish a/# x 0", "wildcards"), invalid[0], invalid[1]]).await;
    }
}

#[tokio::test]
async fn mqtt_keeps_a_persistent_session_and_obeys_the_size_limit() {
    let Some(server) = Server::start(ServerKind::Mosquitto) else { return };
    let in_session = async |arguments: &str| {
        let arguments = format!("-h 127.0.0.1 -p {} -c -i kept -t a -q 1 -W 60 {arguments}", server.port());
        tokio::process::Command::new("mosquitto_sub").args(arguments.split(' ')).output().await
    };
    if in_session("-E").await.is_err() {
        return dhow_testing::skip("`mosquitto_sub` is not installed");
    }
    let net = Net::new();
    let _broker = net.forward("broker", 1883, server.port());
    let _container = running(&net, 2, "brokers", spec(&[])).await;
    let options = "clean_session=false&inflight_num=5&max_outgoing_packet_size_bytes=1000";
    let calls = [
        (&*format!("mqtt mqtt://broker?{options} a b"), "needs a `client_id`"),
        (&*format!("mqtt mqtt://broker?{options}&client_id=kept a b"), "Ok"),
        ("mqtt-publish a x*900 2", "Ok"),
        ("mqtt-publish a x*1000 2", "exceed `max_outgoing_packet_size_bytes=1000`"),
        ("mqtt-publish a x 2", "Ok"),
    ];
    script(&net, 2, &calls).await;
    assert_eq!(in_session("-C 2 -F %l").await.unwrap().stdout, b"900\n1\n");
}

#[tokio::test]
async fn mqtt_uses_tls_and_passwords() {
    let passwords = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&passwords, "user:secret\n").unwrap();
    let hashed = std::process::Command::new("mosquitto_passwd").arg("-U").arg(passwords.path()).output();
    std::fs::set_permissions(&passwords, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    let config: &str = format!("password_file {}", passwords.path().display()).leak();
    let options = ServerOptions { tls_name: Some("broker"), config: if hashed.is_ok() { config } else { "" } };
    let Some(server) = Server::start_with(ServerKind::Mosquitto, options) else { return };
    let net = Net::new();
    let _broker = net.forward("broker", 8883, server.port());
    let _container = running(&net, 2, "brokers", trusting(&server)).await;
    script(&net, 2, &[("mqtt mqtts://broker user secret", "Ok"), ("mqtt-publish a x 2", "Ok")]).await;
    script(&net, 2, &[("mqtt mqtts://broker user wrong", "Ok"), ("mqtt-publish a x 0", "refused the connection")])
        .await;
}

#[tokio::test]
async fn the_redis_trigger_runs_beside_http_survives_failures_and_reconnects() {
    let Some(mut server) = Server::start(ServerKind::Redis) else { return };
    for guest in GUESTS {
        let net = Net::new();
        let _cache = net.forward("cache", 6379, server.port());
        let (routes, allowed_outbound_hosts) = (vec!["/...".into()], vec!["redis://cache".into()]);
        let web = component(SpinComponent { routes, allowed_outbound_hosts, ..Default::default() });
        let application_variables = [("host".to_owned(), Some("cache".to_owned()))].into();
        let triggers = vec![channel("redis://{{ host }}")];
        let worker = component(SpinComponent { triggers, application_variables, ..Default::default() });
        let (program, io) = (load(guest).await, Io::Capture { max_bytes: 1 << 16 });
        let container =
            rig().engine.start_application((&program, worker), vec![(program.clone(), web)], io, net.pod(2));
        container.running().await.unwrap();
        let open = ("redis redis://cache", "Ok");
        script(&net, 2, &[open, ("publish news 1", "Ok"), ("publish news fail", "Ok"), ("publish news 2", "Ok")]).await;
        logged(&container, "got 2").await;
        let failed = "Redis channel `news` at redis://cache:6379: an event failed: the handler returned an error";
        assert!(output(&container).starts_with(&format!("got 1\ngot fail\nasked to fail\n{failed}")));
        assert_eq!(container.usage().http_failures, 1);

        server.restart();
        logged(&container, "subscribed again").await;
        script(&net, 2, &[open, ("publish news 3", "Ok")]).await;
        logged(&container, "got 3").await;
        container.stop(std::time::Duration::from_secs(60));
        assert_eq!(container.wait().await.reason, ExitReason::Completed);
    }
}

#[tokio::test]
async fn the_cron_trigger_fires_every_second_and_opens_no_port() {
    let net = Net::new();
    let container = running(&net, 2, "brokers", triggered(cron("* * * * * *"))).await;
    until(|| output(&container).lines().count() >= 2).await;
    let times: Vec<i64> = output(&container).lines().map(|line| line["tick ".len()..].parse().unwrap()).collect();
    assert!(times[0] >= container.started_at().as_ms() / 1000 && times[1] >= times[0], "{times:?}");
    assert!(times[1] > container.started_at().as_ms() / 1000 + 1, "{times:?}");
    assert!(net.switch.dial("10.64.0.2:8080".parse().unwrap()).await.is_err());
    container.stop(std::time::Duration::from_secs(60));
    assert_eq!(container.wait().await.reason, ExitReason::Completed);
}

#[tokio::test]
async fn a_trigger_that_cannot_run_fails_its_container() {
    for (guest, spec, expected) in [
        ("brokers", triggered(cron("* * * * *")), "6 or 7 fields"),
        ("brokers", triggered(cron("0 0 0 1 1 * 2020")), "no time in the future"),
        ("brokers3", triggered(cron("* * * * * *")), "does not export `handle-cron-event`"),
        ("tool", triggered(channel("redis://cache")), "does not export `inbound-redis`"),
        ("brokers", triggered(channel("cache")), "not a URL"),
        ("brokers", triggered(channel("redis://:secret@10.64.0.2")), "at redis://10.64.0.2:6379 failed"),
        ("subscriber", spec(&[]), "set the variable `subscriptions`"),
    ] {
        let exit = start(&load(guest).await, spec, Net::new().pod(2)).running().await.unwrap_err();
        assert_eq!(exit.reason, ExitReason::ContainerCannotRun);
        assert!(exit.message.contains(expected) && !exit.message.contains("secret"), "{}", exit.message);
    }
}
