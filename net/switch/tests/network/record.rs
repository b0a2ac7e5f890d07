//! What a container's record says of the connections that its guest accepts.

use super::{at, pod, switch};
use bytes::Bytes;
use dhow_switch::{ClientRecord, Refusal, Stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::advance;

#[tokio::test(start_paused = true)]
async fn outcomes_and_load_follow_the_bytes() {
    for (script, expected) in [
        ("client GET 200 GET 404 GET 501", "succeeded=3"),
        ("client GET GET 503 200", "succeeded=1 failed=1 Status(503)"),
        ("probe GET 503 GET close own GET 503 loopback GET 503 probe TLS", ""),
        ("client", "silent=1"),
        ("queued", "silent=1"),
        ("client leave close", ""),
        ("client GET wait", "requests=1"),
        ("client GET 101 TLS 503", "succeeded=1 requests=1"),
        ("client GET 101 close", "succeeded=1"),
        ("client TLS 503", "connections=1"),
        ("client TLS close", ""),
        // A dropped request has failed unless the port is for another protocol.
        ("probe TLS probe GET 200 client GET close", "failed=1 Dropped"),
        ("probe TLS ingress GET shutdown leave close", "failed=1 Dropped"),
        ("client GET close", "failed=1 Dropped"),
        ("client TLS close client GET close", ""),
        ("client PUT close", "failed=1 Dropped"),
        ("client PUT wait close", ""),
        ("ingress GET GET 200 close", "succeeded=1"),
        // A client may give up, as on a long poll.
        ("ingress GET wait leave close wait", ""),
        ("ingress GET leave 502 wait", ""),
        ("ingress GET leave 200 wait", "succeeded=1"),
        ("ingress GET leave wait", "failed=1 silent=1 Hung"),
        ("ingress GET leave wait 200 close wait", "failed=1 Hung"),
    ] {
        assert_eq!(play(script).await, expected, "{script}");
    }
}

#[tokio::test(start_paused = true)]
async fn connections_fail_while_a_listener_accepts_none() {
    let switch = switch();
    let server = pod(&switch, 2);
    let listener = server.listen(at("0.0.0.0:80"), 2).unwrap();
    let call = async || drop(switch.dial_for_client(at("10.64.0.2:80")).await);
    for (seconds, expected) in [(0, 0), (600, 0), (119, 0), (1, 1)] {
        advance(Duration::from_secs(seconds)).await;
        call().await;
        let counted = server.take_connections();
        assert_eq!((counted.refused, counted.refusal == Refusal::NotAccepting), (expected, expected > 0));
    }
    drop(listener.accept().await);
    call().await;
    assert_eq!(server.take_connections().refused, 0);
}

async fn play(script: &str) -> String {
    let (switch, record, to) = (switch(), Arc::<ClientRecord>::default(), at("10.64.0.2:80"));
    let net = pod(&switch, 2).with_record(record.clone());
    let listener = net.bind(at("0.0.0.0:80")).unwrap().listen(8);
    let (mut clients, mut servers) = (Vec::<Stream>::new(), Vec::<Stream>::new());
    for step in script.split(' ') {
        let connecting = match step {
            "client" => Some(pod(&switch, 3).connect(to)),
            "ingress" => Some(switch.dial_for_ingress(to)),
            "probe" => Some(switch.dial(to)),
            "own" => Some(net.connect(to)),
            "loopback" => Some(net.connect(at("127.0.0.1:80"))),
            _ => None,
        };
        match (step, connecting) {
            (_, Some(connecting)) => {
                clients.insert(0, connecting.await.unwrap());
                servers.insert(0, listener.accept().await.unwrap());
            }
            ("GET", _) => pass(&clients[0], &servers[0], "GET / HTTP/1.1\r\n\r\n"),
            ("PUT", _) => pass(&clients[0], &servers[0], "PUT / HTTP/1.1\r\ncontent-length: 9\r\n\r\n"),
            ("queued", _) => clients.push(switch.dial_for_client(to).await.unwrap()),
            ("TLS", _) => pass(&clients[0], &servers[0], "\x16\x03\x01"),
            ("shutdown", _) => servers[0].shutdown_write(),
            ("close", _) => servers.clear(),
            ("leave", _) => {
                clients[0].shutdown_write();
                assert!(servers[0].try_read(1).is_err());
            }
            ("wait", _) => {
                advance(Duration::from_secs(120)).await;
                record.read();
            }
            (status, _) => pass(&servers[0], &clients[0], &format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n")),
        }
    }
    let before = record.read();
    advance(Duration::from_secs(1)).await;
    let now = record.read();
    let on_edges = switch.edges().iter().fold((0, 0), |sum, edge| (sum.0 + edge.requests, sum.1 + edge.failures));
    assert_eq!(on_edges, (now.outcomes.total(), now.outcomes.failed), "{script}");
    let counts = [
        ("succeeded", now.outcomes.succeeded),
        ("failed", now.outcomes.failed),
        ("requests", (now.requests.busy_us - before.requests.busy_us) / 1_000_000),
        ("connections", (now.opaque.unwrap().busy_us - before.opaque.unwrap().busy_us) / 1_000_000),
        ("silent", now.silent.into()),
    ];
    let counts = counts.iter().filter(|(_, count)| *count > 0).map(|(name, count)| format!("{name}={count}"));
    counts.chain(now.last_failure.map(|it| format!("{it:?}"))).collect::<Vec<_>>().join(" ")
}

fn pass(from: &Stream, to: &Stream, text: &str) {
    from.try_write(Bytes::from(text.to_owned())).unwrap();
    assert_eq!(to.try_read(1024).unwrap().unwrap(), text);
}
