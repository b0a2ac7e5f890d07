//! What a container's record says of the connections that its guest accepts.

use super::{at, pod, switch};
use bytes::Bytes;
use dhow_switch::{ClientRecord, Refusal, Stream};
use std::sync::Arc;
use std::task::{Context, Waker};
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
        ("client PUT wait close", "abandoned=1"),
        ("ingress GET GET 200 close", "succeeded=1"),
        // A response has its outcome at its end.
        ("client GET begin", "requests=1"),
        ("client GET begin wait rest", "succeeded=1"),
        ("client GET begin close", "failed=1 Cut"),
        ("client GET GET 200 begin shutdown close", "succeeded=1 failed=1 Cut"),
        ("client GET stream wait close", "succeeded=1"),
        ("client GET begin vanish close", "abandoned=1"),
        ("client GET begin end tick close", "abandoned=1"),
        // A body of declared length may stall, unless it waits for its client.
        ("client GET begin wait end review close", "failed=1 Cut"),
        ("client GET begin wait leave close", "failed=1 Cut"),
        ("client GET begin wait vanish close", "failed=1 Cut"),
        ("client GET chunks wait end review close", "abandoned=1"),
        ("client GET flood wait end review close", "abandoned=1"),
        ("client PUT begin wait end review close", "abandoned=1"),
        // A client may give up, as on a long poll. One that only ends its side gets a prompt response.
        ("ingress GET wait leave close wait", "abandoned=1"),
        ("ingress GET leave 502 wait", "abandoned=1"),
        ("ingress GET leave 200 wait", "succeeded=1"),
        ("ingress GET end tick 200", "abandoned=1"),
        ("ingress GET leave wait wait", "abandoned=1 silent=1"),
        ("ingress GET end review wait 200 close wait", "abandoned=1"),
        // A request is unread if the server still has not taken it after its client has left, or after a long time.
        ("client send review review", "silent=1"),
        ("client send review wait", "failed=1 silent=1 Unread"),
        ("client send vanish review review close", "failed=1 Unread"),
        ("client GET 200 send end review review review read 200", "succeeded=1 failed=1 Unread"),
        ("client send close", "failed=1 Unread"),
        ("client send vanish close", ""),
        ("client send vanish tick close", "failed=1 Unread"),
        ("client send review read review 200", "succeeded=1"),
        ("client send end review read 200", "abandoned=1"),
        ("client PUT 413 send end review review", "succeeded=1"),
        ("client TLS close client send end review review", "silent=1 unread=1 Unread"),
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

#[tokio::test(start_paused = true)]
async fn a_listener_has_less_time_once_a_waiting_client_has_given_up() {
    let switch = switch();
    let server = pod(&switch, 2);
    let _listener = server.listen(at("0.0.0.0:80"), 8).unwrap();
    for (seconds, expected) in [(0, 0), (0, 0), (9, 0), (1, 1)] {
        advance(Duration::from_secs(seconds)).await;
        switch.dial_for_client(at("10.64.0.2:80")).await.unwrap().try_write(Bytes::from("GET")).unwrap();
        assert_eq!(server.take_connections().refused, expected);
    }
}

#[tokio::test]
async fn outgoing_connections_count_unless_they_are_for_an_http_request() {
    let switch = switch();
    let record = Arc::<ClientRecord>::default();
    let worker = pod(&switch, 2).with_record(record.clone());
    let _database = pod(&switch, 3).listen(at("0.0.0.0:5432"), 8).unwrap();
    worker.connect(at("10.64.0.3:5432")).await.unwrap();
    worker.connect(at("10.64.0.3:5433")).await.unwrap_err();
    worker.connect_host("10.64.0.3", 80).await.unwrap_err();
    let dials = record.read().dials;
    assert_eq!((dials.succeeded, dials.failed), (1, 1));
    assert_eq!(record.last_failed_dial(), "an outgoing request to tcp://10.64.0.3:5433 failed: connection refused");

    worker.resolve_counted("db.default.svc.cluster.local.").await.unwrap_err();
    assert_eq!(record.read().dials.failed, 2);
    assert_eq!(dhow_health::work::callee(&record.last_failed_dial()), Some("db.default.svc.cluster.local."));
}

#[tokio::test]
async fn a_stop_waits_for_a_request_but_not_for_a_websocket() {
    let switch = switch();
    let record = Arc::<ClientRecord>::default();
    let net = pod(&switch, 2).with_record(record.clone());
    let listener = net.bind(at("0.0.0.0:80")).unwrap().listen(8);
    let client = switch.dial_for_client(at("10.64.0.2:80")).await.unwrap();
    let server = listener.accept().await.unwrap();
    pass(&client, &server, "GET / HTTP/1.1\r\n\r\n");
    assert!(record.is_serving());
    pass(&server, &client, "HTTP/1.1 101\r\n\r\n");
    assert!(!record.is_serving());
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
                record.review();
            }
            ("review", _) => {
                advance(Duration::from_secs(5)).await;
                record.review();
            }
            ("tick", _) => advance(Duration::from_secs(1)).await,
            ("send", _) => clients[0].try_write(Bytes::from("GET / HTTP/1.1\r\n\r\n")).unwrap(),
            ("read", _) => drop(servers[0].try_read(1024).unwrap()),
            ("end", _) => clients[0].shutdown_write(),
            ("vanish", _) => clients.clear(),
            ("begin", _) => pass(&servers[0], &clients[0], "HTTP/1.1 200\r\ncontent-length: 2\r\n\r\na"),
            ("chunks", _) => pass(&servers[0], &clients[0], "HTTP/1.1 200\r\ntransfer-encoding: chunked\r\n\r\n"),
            ("flood", _) => {
                pass(&servers[0], &clients[0], "HTTP/1.1 200\r\ncontent-length: 999999999\r\n\r\n");
                while servers[0].poll_writable(&mut Context::from_waker(Waker::noop())).is_ready() {
                    servers[0].try_write(vec![0; servers[0].writable_bytes()].into()).unwrap();
                }
            }
            ("rest", _) => pass(&servers[0], &clients[0], "b"),
            ("stream", _) => pass(&servers[0], &clients[0], "HTTP/1.1 200\r\n\r\na"),
            (status, _) => pass(&servers[0], &clients[0], &format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n")),
        }
    }
    let before = record.read();
    advance(Duration::from_secs(1)).await;
    let now = record.read();
    let on_edges = switch.edges().iter().fold((0, 0), |sum, edge| (sum.0 + edge.requests, sum.1 + edge.failures));
    assert_eq!(on_edges, (now.outcomes.total(), now.outcomes.failed), "{script}");
    assert_eq!(switch.edges().iter().map(|edge| edge.abandoned).sum::<u64>(), now.abandoned, "{script}");
    let counts = [
        ("succeeded", now.outcomes.succeeded),
        ("failed", now.outcomes.failed),
        ("abandoned", now.abandoned),
        ("requests", (now.requests.busy_us - before.requests.busy_us) / 1_000_000),
        ("connections", (now.opaque.unwrap().busy_us - before.opaque.unwrap().busy_us) / 1_000_000),
        ("silent", now.silent.into()),
        ("unread", now.unread_opaque),
    ];
    let counts = counts.iter().filter(|(_, count)| *count > 0).map(|(name, count)| format!("{name}={count}"));
    counts.chain(now.last_failure.map(|it| format!("{it:?}"))).collect::<Vec<_>>().join(" ")
}

fn pass(from: &Stream, to: &Stream, text: &str) {
    from.try_write(Bytes::from(text.to_owned())).unwrap();
    assert_eq!(to.try_read(1024).unwrap().unwrap(), text);
}
