//! Connections between pods, and how they end.

use crate::{at, pod, service, switch, switch_with};
use dhow_switch::{Duplex, Egress, NetError, PodIdentity, PodNet, ReadError, splice};
use dhow_types::Uid;
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::test]
async fn two_pods_talk() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    let mut call = client.connect(at("10.64.0.2:80")).await.unwrap();
    let mut answer = listener.accept().await.unwrap();
    assert_eq!(call.peer_addr(), at("10.64.0.2:80"));
    assert_eq!(answer.local_addr(), at("10.64.0.2:80"));
    assert_eq!(answer.peer_addr(), call.local_addr());
    assert_eq!(answer.peer_addr().ip(), client.ip());
    call.write_all(b"hello").await.unwrap();
    call.shutdown().await.unwrap();
    let mut heard = String::new();
    answer.read_to_string(&mut heard).await.unwrap();
    assert_eq!(heard, "hello");
    answer.write_all(b"world").await.unwrap();
    drop(answer);
    heard.clear();
    call.read_to_string(&mut heard).await.unwrap();
    assert_eq!(heard, "world");
    let traffic = |pod: &PodNet| (pod.traffic().rx_bytes, pod.traffic().tx_bytes);
    assert_eq!((traffic(&client), traffic(&server)), ((5, 5), (5, 5)));
}

#[tokio::test]
async fn a_pod_tells_the_clients_of_an_ingress_from_probes() {
    let switch = switch();
    let server = pod(&switch, 2);
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    let to = at("10.64.0.2:80");
    for (call, expected) in [
        (switch.dial(to), (true, false)),
        (switch.dial_for_client(to), (false, false)),
        (switch.dial_for_ingress(to), (false, true)),
    ] {
        let _call = call.await.unwrap();
        let stream = listener.accept().await.unwrap();
        assert_eq!((server.is_from_node(&stream), server.is_from_ingress(&stream)), expected);
    }
    let closed = at("10.64.0.2:81");
    for call in [switch.dial(closed), switch.dial_for_client(closed), switch.dial_for_ingress(closed)] {
        assert!(call.await.is_err());
    }
    let counted = server.take_connections();
    assert_eq!((counted.accepted, counted.refused), (2, 2), "probes do not count");
}

#[tokio::test]
async fn a_slow_reader_holds_its_writer_and_loses_nothing() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    let mut call = client.connect(at("10.64.0.2:80")).await.unwrap();
    let mut answer = listener.accept().await.unwrap();
    let sent: Vec<u8> = (0..1_000_000u32).map(|i| (i % 251) as u8).collect();
    let copy = sent.clone();
    let writer = tokio::spawn(async move {
        for piece in copy.chunks(7_919) {
            call.write_all(piece).await.unwrap();
        }
        call.shutdown().await.unwrap();
    });
    let (mut received, mut buffer) = (Vec::new(), vec![0; 5_003]);
    loop {
        match answer.read(&mut buffer).await.unwrap() {
            0 => break,
            count => received.extend_from_slice(&buffer[..count]),
        }
    }
    writer.await.unwrap();
    assert!(received == sent);
}

#[tokio::test]
async fn connects_are_refused_for_the_right_reason() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let _own = server.listen(at("127.0.0.1:81"), 16).unwrap();
    let _bound = server.bind(at("0.0.0.0:82")).unwrap();
    service(&switch, "empty", json!({"clusterIP": "10.43.0.5", "ports": [{"port": 80}]}), &[]);
    for (to, expected) in [
        ("10.64.0.2:80", NetError::Refused),
        ("10.64.0.2:81", NetError::Refused),
        ("10.64.0.2:82", NetError::Refused),
        ("127.0.0.1:81", NetError::Refused),
        ("10.64.0.99:80", NetError::HostUnreachable),
        ("10.64.64.2:80", NetError::HostUnreachable),
        ("10.64.128.2:80", NetError::HostUnreachable),
        ("10.43.0.5:80", NetError::Refused),
        ("10.43.0.5:81", NetError::Refused),
        ("10.43.0.6:80", NetError::HostUnreachable),
        // The host's own loopback, in a form that is not the pod's.
        ("[::127.0.0.1]:81", NetError::Denied),
        ("[::ffff:10.64.0.2]:80", NetError::Refused),
        ("10.64.0.2:0", NetError::AddrNotAvailable),
    ] {
        assert_eq!(client.connect(at(to)).await.err(), Some(expected), "{to}");
    }
    assert_eq!(switch.dial(at("127.0.0.1:81")).await.err(), Some(NetError::Denied), "the node's own loopback");
    assert!(server.connect(at("127.0.0.1:81")).await.is_ok(), "the pod's own loopback");
    assert!(server.connect(at("0.0.0.0:81")).await.is_ok(), "any address means the loopback");
}

#[tokio::test]
async fn addresses_are_taken_and_given_back() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    assert_eq!(server.listen(at("10.64.0.3:80"), 1).err(), Some(NetError::AddrNotAvailable));
    let first = server.listen(at("0.0.0.0:80"), 1).unwrap();
    assert_eq!(server.listen(at("0.0.0.0:80"), 1).err(), Some(NetError::AddrInUse));
    drop(first);
    let free = server.listen(at("0.0.0.0:0"), 1).unwrap();
    assert!((32_768..=60_999).contains(&free.local_addr().port()));
    let again = server.listen(at("0.0.0.0:80"), 2).unwrap();
    let to = at("10.64.0.2:80");
    let (one, _two) = (client.connect(to).await.unwrap(), client.connect(to).await.unwrap());
    assert_eq!(client.connect(to).await.err(), Some(NetError::Refused), "the queue is full");
    assert!(again.try_accept().unwrap().is_ok());
    assert!(client.connect(to).await.is_ok());
    drop(again);
    assert_eq!(client.connect(to).await.err(), Some(NetError::Refused));
    // Its peer was accepted and dropped; the others waited in the queue and are reset.
    assert_eq!(one.try_read(1), Err(ReadError::Eof));
    assert_eq!(_two.try_read(1), Err(ReadError::Reset));
    let from = client.bind(at("0.0.0.0:4000")).unwrap();
    let _listener = server.listen(at("0.0.0.0:81"), 1).unwrap();
    assert_eq!(from.connect(at("10.64.0.2:81")).await.unwrap().local_addr(), at("10.64.0.3:4000"));
}

#[tokio::test]
async fn a_pods_end_is_heard_by_all() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    let mut call = client.connect(at("10.64.0.2:80")).await.unwrap();
    let mut answer = listener.accept().await.unwrap();
    let waiting = tokio::spawn(async move { listener.accept().await.err() });
    let reading = tokio::spawn(async move { call.read_u8().await.err().map(|error| error.kind()) });
    tokio::task::yield_now().await;
    switch.remove_pod(&Uid::new("uid-2"));
    assert_eq!(waiting.await.unwrap(), Some(NetError::Reset));
    assert_eq!(reading.await.unwrap(), Some(std::io::ErrorKind::ConnectionReset));
    assert_eq!(answer.read_u8().await.err().map(|e| e.kind()), Some(std::io::ErrorKind::ConnectionReset));
    assert_eq!(client.connect(at("10.64.0.2:80")).await.err(), Some(NetError::HostUnreachable));
    assert_eq!(server.listen(at("0.0.0.0:81"), 1).err(), Some(NetError::Reset));
    assert!(switch.pod(&Uid::new("uid-2")).is_none());
}

#[tokio::test]
async fn port_forward_reaches_a_pods_loopback() {
    let switch = switch();
    let server = pod(&switch, 2);
    let listener = server.listen(at("127.0.0.1:80"), 16).unwrap();
    let uid = Uid::new("uid-2");
    let mut call = switch.dial_pod(&uid, 80).unwrap();
    call.write_all(b"x").await.unwrap();
    assert_eq!(listener.accept().await.unwrap().read_u8().await.unwrap(), b'x');
    assert_eq!(switch.dial_pod(&uid, 81).err(), Some(NetError::Refused));
    assert_eq!(switch.dial_pod(&Uid::new("nobody"), 80).err(), Some(NetError::HostUnreachable));
}

#[tokio::test]
async fn a_splice_passes_ends_and_breaks_on() {
    let switch = switch();
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let listener = server.listen(at("0.0.0.0:80"), 16).unwrap();
    let mut call = client.connect(at("10.64.0.2:80")).await.unwrap();
    let (near, mut far) = tokio::io::duplex(100);
    let carrying = tokio::spawn(splice(listener.accept().await.unwrap(), near));
    call.write_all(b"in").await.unwrap();
    call.shutdown().await.unwrap();
    let mut heard = Vec::new();
    far.read_to_end(&mut heard).await.unwrap();
    assert_eq!(heard, b"in");
    far.write_all(&[7; 1000]).await.unwrap();
    drop(far);
    heard.clear();
    call.read_to_end(&mut heard).await.unwrap();
    assert_eq!(heard, [7; 1000]);
    carrying.await.unwrap().unwrap();
    // A splice that is cut off is a reset, not an end.
    let mut call = client.connect(at("10.64.0.2:80")).await.unwrap();
    let (near, _far) = tokio::io::duplex(100);
    let carrying = tokio::spawn(splice(listener.accept().await.unwrap(), near));
    tokio::task::yield_now().await;
    carrying.abort();
    assert_eq!(call.read_u8().await.err().map(|error| error.kind()), Some(std::io::ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn the_end_of_the_other_side_is_told_beside_the_stream() {
    let outside = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = outside.local_addr().unwrap();
    let switch = switch_with(Egress { closed: true, allow: vec![host] });
    service(&switch, "kubernetes", json!({"clusterIP": "10.43.0.1", "ports": [{"port": 443}]}), &[&host.to_string()]);
    let (server, client) = (pod(&switch, 2), pod(&switch, 3));
    let inside = server.listen(at("0.0.0.0:80"), 16).unwrap();
    for (to, is_outside) in [("10.64.0.2:80", false), ("10.43.0.1:443", true)] {
        for gone in [false, true] {
            let mut call = client.connect(at(to)).await.unwrap();
            let ended = tokio::spawn(call.ended());
            let mut other: Box<dyn Duplex> = if is_outside {
                let (stream, _) = outside.accept().await.unwrap();
                // Closing it is a reset then.
                let linger = gone.then_some(std::time::Duration::ZERO);
                socket2::SockRef::from(&stream).set_linger(linger).unwrap();
                Box::new(stream)
            } else {
                Box::new(inside.accept().await.unwrap())
            };
            other.write_all(b"more").await.unwrap();
            if gone {
                drop(other);
                assert_eq!(ended.await.unwrap(), ReadError::Reset, "{to}");
                continue;
            }
            other.shutdown().await.unwrap();
            assert_eq!(ended.await.unwrap(), ReadError::Eof, "{to}");
            let mut unread = String::new();
            call.read_to_string(&mut unread).await.unwrap();
            assert_eq!(unread, "more");
        }
    }
}

#[tokio::test]
async fn an_idle_pod_costs_little() {
    // Not a measurement, a guard: what one pod keeps is a few small structs, no buffers.
    let switch = switch();
    let nets: Vec<PodNet> = (0..10_000u32)
        .map(|i| {
            switch.add_pod(PodIdentity {
                uid: Uid::new(format!("u{i}")),
                namespace: "default".into(),
                name: format!("p{i}"),
                ips: IpAddr::from(std::net::Ipv4Addr::from_bits(0x0a40_0002 + i)).into(),
                hostname: format!("p{i}"),
                service_account: "default".into(),
            })
        })
        .collect();
    let listeners: Vec<_> = nets.iter().map(|net| net.listen(at("0.0.0.0:8080"), 128).unwrap()).collect();
    let call = nets[0].connect(SocketAddr::new(nets[9_999].ip(), 8080)).await;
    assert!(call.is_ok() && listeners[9_999].try_accept().is_some());
    switch.close();
    assert_eq!(listeners[5].try_accept().unwrap().err(), Some(NetError::Reset));
}
