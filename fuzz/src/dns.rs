//! DNS: the server that answers Pods, and the resolver's reader of responses.
//!
//! The input is one message. Its QR bit decides which of the two gets it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::LazyLock;

use bytes::Bytes;
use dhow_mesh::Update;
use dhow_outbound::{Resolver, Settings};
use dhow_switch::{Config, Egress, PodIdentity, PodNet, Switch};
use dhow_types::{NodeName, Uid};
use domain::base::Message;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Runtime;

use crate::included::outbound::exchange::{self, Family};
use crate::{Outcome, executor};

/// The cluster's DNS server. The address exists only inside the switch.
const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 43, 0, 10)), 53);
/// The size limits of a UDP response, without and with EDNS.
const PLAIN_BYTES_MAX: usize = 512;
const EDNS_BYTES_MAX: usize = 1232;

static CLIENT: LazyLock<(Runtime, PodNet)> = LazyLock::new(|| {
    let runtime = executor::runtime();
    let pod = runtime.block_on(async { pod() });
    (runtime, pod)
});

/// Checks that every query gets a well-formed response that fits its transport, and that the resolver takes only
/// addresses of the requested family from a response.
pub fn run(input: &[u8]) -> Outcome {
    match (Message::from_octets(Bytes::copy_from_slice(input)), u16::try_from(input.len())) {
        (Ok(message), Ok(_)) if message.header().qr() => read_response(&message),
        (Ok(message), Ok(len)) => ask(&message, len),
        _ => Outcome::Rejected,
    }
}

fn read_response(response: &Message<Bytes>) -> Outcome {
    for family in [Family::V4, Family::V6] {
        let Ok((ips, _)) = exchange::read(response, family) else { return Outcome::Rejected };
        assert!(ips.iter().all(|ip| ip.is_ipv4() == (family == Family::V4)), "{ips:?} are not {family:?}");
        assert!(ips.len() <= usize::from(response.header_counts().ancount()), "more addresses than records");
    }
    Outcome::Parsed
}

fn ask(query: &Message<Bytes>, len: u16) -> Outcome {
    let (runtime, pod) = &*CLIENT;
    let (by_tcp, by_udp) = executor::finish(runtime, query.as_slice(), async {
        (by_tcp(pod, query, len).await, by_udp(pod, query).await)
    });
    let max = if query.opt().is_some() { EDNS_BYTES_MAX } else { PLAIN_BYTES_MAX };
    assert!(by_udp.len() <= max, "a UDP response has {} bytes", by_udp.len());
    let is_valid = query.sole_question().is_ok();
    let [by_tcp, by_udp] = [by_tcp, by_udp].map(|response| {
        let response = Message::from_octets(response).expect("a response has a header");
        assert!(response.header().qr() && response.header().id() == query.header().id(), "the header is wrong");
        assert!(!is_valid || response.is_answer(query), "the response is for another question");
        assert!(response.iter().all(|record| record.is_ok()), "the response has a malformed record");
        response
    });
    assert_eq!(by_tcp.header().rcode(), by_udp.header().rcode());
    assert!(by_udp.header().tc() || by_udp.header_counts() == by_tcp.header_counts(), "UDP dropped records");
    if is_valid { Outcome::Parsed } else { Outcome::Rejected }
}

async fn by_tcp(pod: &PodNet, query: &Message<Bytes>, len: u16) -> Bytes {
    let mut stream = pod.connect(SERVER).await.expect("the server accepts connections");
    stream.write_all(&[&len.to_be_bytes(), query.as_slice()].concat()).await.expect("the server reads a query");
    let mut response = vec![0; usize::from(stream.read_u16().await.expect("every query gets a response"))];
    stream.read_exact(&mut response).await.expect("the response is complete");
    response.into()
}

async fn by_udp(pod: &PodNet, query: &Message<Bytes>) -> Bytes {
    let socket = pod.udp_bind((Ipv4Addr::UNSPECIFIED, 0).into()).expect("the Pod has a free port");
    assert_eq!(socket.try_send_to(query.as_octets().clone(), SERVER), Ok(true));
    loop {
        std::future::poll_fn(|cx| socket.poll_readable(cx)).await;
        if let Some((response, _)) = socket.try_recv() {
            return response;
        }
    }
}

/// Creates a Pod on a node with a Service of each type. Egress is closed, so no query is forwarded.
fn pod() -> PodNet {
    let switch = Switch::new(Config {
        egress: Egress { closed: true, allow: Vec::new() },
        resolver: Resolver::new(Settings { servers: Vec::new(), ..Settings::default() }),
        ..Config::new(NodeName::new("n1"), [192, 0, 2, 1].into())
    });
    let ports = json!([{"name": "http", "port": 80}]);
    for (name, spec) in [
        ("web", json!({"clusterIP": "10.43.0.7", "ports": ports})),
        ("set", json!({"clusterIP": "None", "ports": ports})),
        ("ext", json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local"})),
        ("own", json!({"type": "ExternalName", "externalName": "own.default.svc.cluster.local"})),
    ] {
        let service = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
        switch.apply(Update::service(&service).expect("the Service is valid"));
    }
    // These addresses do not fit into 512 bytes.
    let endpoints: Vec<_> = (1..40).map(|last| json!({"addresses": [format!("10.64.1.{last}")]})).collect();
    let metadata = json!({"name": "set", "namespace": "default", "labels": {"kubernetes.io/service-name": "set"}});
    let slice = json!({"metadata": metadata, "ports": ports, "endpoints": endpoints});
    switch.apply(Update::slice(&slice).expect("the EndpointSlice is valid"));
    switch.add_pod(PodIdentity {
        uid: Uid::new("client"),
        namespace: "default".into(),
        name: "client".into(),
        ips: IpAddr::from([10, 64, 0, 2]).into(),
        hostname: "client".into(),
        service_account: "default".into(),
    })
}
