use super::*;
use crate::{Config, PodIdentity, PodNet, ReadError, Stream};
use dhow_mesh::Update;
use dhow_types::{NodeName, Uid};
use serde_json::json;
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use tokio::io::AsyncWriteExt;

const BUDGET: usize = 256 << 10;

/// A switch whose passes the test makes.
fn switch() -> Switch {
    let switch = Switch::new(Config::new(NodeName::new("n1"), [192, 0, 2, 1].into()));
    for (name, range) in [("n1", "10.64.0.0/18"), ("n2", "10.64.64.0/18")] {
        switch.apply(Update::node(&json!({"metadata": {"name": name}, "spec": {"podCIDRs": [range]}})).unwrap());
    }
    switch.census().budget.set(BUDGET as u64).unwrap();
    switch
}

fn pod(switch: &Switch, namespace: &str, last: u8) -> PodNet {
    switch.add_pod(PodIdentity {
        uid: Uid::new(namespace),
        namespace: namespace.to_owned(),
        name: "p".to_owned(),
        ips: IpAddr::from([10, 64, 0, last]).into(),
        hostname: "p".to_owned(),
        service_account: "default".to_owned(),
    })
}

fn is_reset(stream: &Stream) -> bool {
    stream.try_read(1) == Err(ReadError::Reset)
}

#[tokio::test]
async fn unread_bytes_cost_only_their_namespace_its_connections() {
    let switch = switch();
    let (quiet, noisy) = (pod(&switch, "quiet", 2), pod(&switch, "noisy", 3));
    let [to_quiet, to_noisy] = [&quiet, &noisy].map(|pod| SocketAddr::new(pod.ip(), 80));
    let (of_quiet, of_noisy) = (quiet.listen(to_quiet, 64).unwrap(), noisy.listen(to_noisy, 64).unwrap());
    let send = async |from: &PodNet, len: usize| {
        from.connect(to_quiet).await.unwrap().try_write(vec![0; len].into()).unwrap();
        of_quiet.accept().await.unwrap()
    };
    // The largest connection is the quiet namespace's own. All callers have ended.
    let (own, mut others) = (send(&quiet, 62 << 10).await, Vec::new());
    for _ in 0..10 {
        others.push(send(&noisy, 30 << 10).await);
    }
    let served = send(&noisy, 1).await;
    served.buffer_gauge().add(BUDGET);
    let (link, mut peer) = tokio::io::duplex(BUDGET);
    let from = "10.64.64.2:4000".parse().unwrap();
    switch.accept_remote(&NodeName::new("n2"), from, to_noisy).await.unwrap().attach(Box::new(link));
    peer.write_all(&vec![0; BUDGET]).await.unwrap();

    switch.census().pass();
    assert!(!is_reset(&own) && is_reset(&served) && is_reset(&of_noisy.accept().await.unwrap()));
    assert_eq!(others.iter().filter(|stream| is_reset(stream)).count(), 4);
    drop((own, others));
    switch.census().pass();
    assert!(switch.census().list.lock().entries.is_empty());
}

#[tokio::test]
async fn connections_of_the_proxy_count_for_the_namespace_that_they_serve() {
    let switch = switch();
    let server = pod(&switch, "server", 2);
    let listener = server.listen(SocketAddr::new(server.ip(), 80), 64).unwrap();
    let mut open = Vec::new();
    for (namespace, bytes) in [("quiet", 110 << 10), ("noisy", 100 << 10), ("noisy", 90 << 10)] {
        let stream = switch.dial_on_behalf(namespace, "10.64.0.2", 80).await.unwrap();
        let accepted = listener.accept().await.unwrap();
        accepted.buffer_gauge().add(bytes);
        open.push((stream, accepted));
    }
    switch.census().pass();
    assert_eq!(open.iter().map(|(stream, _)| is_reset(stream)).collect::<Vec<_>>(), [false, true, false]);
}

#[tokio::test]
async fn a_full_socket_is_reset_and_the_next_with_its_descriptor_is_not() {
    let (switch, listener) = (switch(), TcpListener::bind("127.0.0.1:0").unwrap());
    let [mut full, mut idle, replaced] = [(); 3].map(|()| TcpStream::connect(listener.local_addr().unwrap()).unwrap());
    for (socket, bytes) in [(&full, 0), (&idle, 0), (&replaced, BUDGET)] {
        switch.count_socket(socket, "a", bytes);
    }
    let (stale, mut replaced) = (WeakSocket::new(replaced.as_raw_fd()).unwrap(), std::os::fd::OwnedFd::from(replaced));
    rustix::io::dup2(&idle, &mut replaced).unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[0; 8192]).is_ok() {}
    switch.census().pass();
    stale.reset();
    assert_eq!(full.write(b"x").map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    assert!(idle.write(b"x").is_ok() && stale.bytes().is_none());
}
