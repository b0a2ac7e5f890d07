//! Name resolution through WASI and through DNS.

use crate::{at, hear, pod, service, switch, switch_with};
use bytes::Bytes;
use dhow_mesh::Update;
use dhow_switch::{DnsPolicy, Egress, NetError, PodDns};
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::AllRecordData;
use serde_json::json;
use std::net::IpAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::test]
async fn names_are_answered_from_the_tables() {
    let switch = switch();
    let client = pod(&switch, 3);
    service(&switch, "web", json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80}]}), &[]);
    service(&switch, "alias", json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local"}), &[]);
    service(
        &switch,
        "circle",
        json!({"type": "ExternalName", "externalName": "circle.default.svc.cluster.local"}),
        &[],
    );
    for (name, expected) in [
        ("web", Ok("10.43.0.7")),
        ("web.default.svc.cluster.local", Ok("10.43.0.7")),
        ("alias", Ok("10.43.0.7")),
        ("host-3", Ok("10.64.0.3")),
        ("localhost", Ok("127.0.0.1")),
        ("circle", Err(NetError::NameNotFound)),
        ("nobody", Err(NetError::NameNotFound)),
        ("", Err(NetError::NameNotFound)),
        ("gitlab", Ok("192.0.2.8")),
        ("metadata.example", Err(NetError::NameNotFound)),
        ("example.org", Err(NetError::ResolverFailure)),
    ] {
        let expected = expected.map(|ip| vec![ip.parse::<IpAddr>().unwrap()]);
        assert_eq!(client.resolve(name).await, expected, "{name}");
    }
    // What the pod's own list says comes before the cluster's names, and only this pod hears it.
    client.set_hosts(vec![("web".to_owned(), "192.0.2.9".parse().unwrap())]);
    for (net, expected) in [(&client, "192.0.2.9"), (&pod(&switch, 4), "10.43.0.7")] {
        assert_eq!(net.resolve("web").await, Ok(vec![expected.parse::<IpAddr>().unwrap()]));
    }
    let closed = pod(&switch_with(Egress { closed: true, allow: vec![] }), 3);
    assert_eq!(closed.resolve("example.org").await, Err(NetError::NameNotFound));
}

#[tokio::test]
async fn a_pods_spec_may_choose_whose_names_it_knows() {
    let switch = switch();
    service(&switch, "web", json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80}]}), &[]);
    let text = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    let dns = |policy, servers: &[&str], searches: &[&str], options: &[&str]| PodDns {
        policy,
        servers: servers.iter().map(|ip| ip.parse().unwrap()).collect(),
        searches: text(searches),
        options: text(options),
    };
    let cluster = "default.svc.cluster.local svc.cluster.local cluster.local";
    for (last, (dns, conf, web, gitlab)) in [
        (
            dns(DnsPolicy::Cluster, &["192.0.2.1"], &["kube-system.svc.cluster.local"], &["ndots:2", "rotate"]),
            format!(
                "search {cluster} kube-system.svc.cluster.local\nnameserver 10.43.0.10\nnameserver 192.0.2.1\n\
                 options ndots:2 rotate\n"
            ),
            Ok("10.43.0.7"),
            Ok("192.0.2.8"),
        ),
        (
            dns(DnsPolicy::Machine, &[], &[], &[]),
            "nameserver 10.43.0.10\n".to_owned(),
            Err(NetError::ResolverFailure),
            Ok("192.0.2.8"),
        ),
        (
            dns(DnsPolicy::Own, &[], &["corp.example"], &[]),
            "search corp.example\n".to_owned(),
            Err(NetError::ResolverFailure),
            Err(NetError::ResolverFailure),
        ),
        (
            dns(DnsPolicy::Own, &["10.43.0.10"], &["default.svc.cluster.local"], &[]),
            "search default.svc.cluster.local\nnameserver 10.43.0.10\n".to_owned(),
            Ok("10.43.0.7"),
            Ok("192.0.2.8"),
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let client = pod(&switch, 20 + last as u8);
        client.set_dns(dns);
        assert_eq!(client.resolv_conf(), conf);
        for (name, expected) in [("web", web), ("gitlab", gitlab)] {
            let expected = expected.map(|ip| vec![ip.parse::<IpAddr>().unwrap()]);
            assert_eq!(client.resolve(name).await, expected, "{name}: {conf}");
        }
    }
}

#[tokio::test]
async fn no_service_can_take_the_name_of_an_outer_service() {
    let switch = switch();
    let client = pod(&switch, 3);
    service(&switch, "db", json!({"clusterIP": "10.43.0.7", "ports": [{"port": 80}]}), &[]);
    service(&switch, "alias", json!({"type": "ExternalName", "externalName": "db.default.svc.cluster.local"}), &[]);
    switch.apply(Update::OuterServices("db.default,*.shop".parse().unwrap()));
    for (name, expected) in [
        ("db.default.svc.cluster.local", Ok("192.0.2.20")),
        ("DB.default.svc.cluster.local.", Ok("192.0.2.20")),
        ("db.default.svc", Ok("192.0.2.20")),
        ("db.default", Ok("192.0.2.20")),
        ("alias", Ok("192.0.2.20")),
        ("db", Ok("10.43.0.7")),
        ("mq.shop.svc.cluster.local", Ok("192.0.2.22")),
        ("unlisted.default.svc.cluster.local", Err(NetError::NameNotFound)),
        ("overlap.shop.svc.cluster.local", Err(NetError::NameNotFound)),
    ] {
        assert_eq!(client.resolve(name).await, expected.map(|ip| vec![ip.parse::<IpAddr>().unwrap()]), "{name}");
    }
    let socket = client.udp_bind(at("0.0.0.0:0")).unwrap();
    for (name, rtype, expected) in [
        ("db.default", Rtype::A, "NOERROR: 192.0.2.20"),
        ("db.default", Rtype::AAAA, "NOERROR: "),
        ("alias.default", Rtype::A, "NOERROR: db.default.svc.cluster.local., 192.0.2.20"),
        ("unlisted.default", Rtype::A, "NXDOMAIN: "),
        ("overlap.shop", Rtype::A, "NOERROR: "),
        // Forwarded, but this node has no name server.
        ("db.default", Rtype::SRV, "SERVFAIL: "),
    ] {
        let question = question(&format!("{name}.svc.cluster.local"), rtype);
        assert_eq!(socket.try_send_to(question.clone(), at("10.43.0.10:53")), Ok(true));
        assert_eq!(shown(&question, hear(&socket).await.0), expected, "{name} {rtype}");
    }
}

/// A question for the cluster's DNS server.
fn question(name: &str, rtype: Rtype) -> Bytes {
    let mut question = MessageBuilder::new_bytes();
    question.header_mut().set_id(7);
    let mut question = question.question();
    question.push((name.parse::<Name<Bytes>>().unwrap(), rtype)).unwrap();
    question.into_message().into_octets()
}

/// An answer in one line.
fn shown(question: &Bytes, answer: Bytes) -> String {
    let answer = Message::from_octets(answer).unwrap();
    assert!(answer.is_answer(&Message::from_octets(question.clone()).unwrap()));
    let records = answer.answer().unwrap().limit_to::<AllRecordData<_, _>>();
    let records: Vec<String> = records.map(|record| record.unwrap().data().to_string()).collect();
    let more = if answer.header().tc() { " and more" } else { "" };
    format!("{}: {}{more}", answer.header().rcode(), records.join(", "))
}

#[tokio::test]
async fn programs_that_speak_dns_are_answered() {
    let switch = switch();
    let client = pod(&switch, 3);
    let ports = json!([{"name": "http", "port": 80}]);
    service(&switch, "web", json!({"clusterIP": "10.43.0.7", "ports": ports}), &[]);
    service(&switch, "far", json!({"type": "ExternalName", "externalName": "gitlab"}), &[]);
    let many: Vec<String> = (1..200).map(|last| format!("10.64.0.{last}:80")).collect();
    service(&switch, "many", json!({"clusterIP": "None"}), &many.iter().map(String::as_str).collect::<Vec<_>>());
    service(&switch, "empty", json!({"clusterIP": "None"}), &[]);
    let server = at("10.43.0.10:53");
    let socket = client.udp_bind(at("0.0.0.0:0")).unwrap();
    for (name, rtype, expected) in [
        ("web.default.svc.cluster.local", Rtype::A, "NOERROR: 10.43.0.7"),
        ("web.default.svc.cluster.local", Rtype::AAAA, "NOERROR: "),
        ("no.default.svc.cluster.local", Rtype::A, "NXDOMAIN: "),
        ("_http._tcp.web.default.svc.cluster.local", Rtype::SRV, "NOERROR: 0 100 80 web.default.svc.cluster.local"),
        ("7.0.43.10.in-addr.arpa", Rtype::PTR, "NOERROR: web.default.svc.cluster.local."),
        ("far.default.svc.cluster.local", Rtype::A, "NOERROR: gitlab., 192.0.2.8"),
        ("far.default.svc.cluster.local", Rtype::CNAME, "NOERROR: gitlab."),
        ("many.default.svc.cluster.local", Rtype::A, "NOERROR:  and more"),
        ("empty.default.svc.cluster.local", Rtype::A, "NXDOMAIN: "),
        ("dns-version.cluster.local", Rtype::TXT, "NOERROR: \"1.1.0\""),
        ("dns-version.cluster.local", Rtype::A, "NOERROR: "),
        ("cluster.local", Rtype::NS, "NOERROR: ns.dns.cluster.local."),
        ("ns.dns.cluster.local", Rtype::A, "NOERROR: 10.43.0.10"),
        ("kube-dns.kube-system.svc.cluster.local", Rtype::A, "NOERROR: 10.43.0.10"),
        ("example.org", Rtype::MX, "SERVFAIL: "),
        ("secret", Rtype::A, "NXDOMAIN: "),
    ] {
        let question = question(name, rtype);
        assert_eq!(socket.try_send_to(question.clone(), server), Ok(true));
        let (answer, from) = hear(&socket).await;
        assert_eq!((shown(&question, answer).as_str(), from), (expected, server), "{name} {rtype}");
    }
    // What is too long for a datagram comes by TCP; several questions may use one connection.
    let mut stream = client.connect(server).await.unwrap();
    for name in ["many.default.svc.cluster.local", "web.default.svc.cluster.local"] {
        let question = question(name, Rtype::A);
        stream.write_u16(question.len() as u16).await.unwrap();
        stream.write_all(&question).await.unwrap();
        let mut answer = vec![0; usize::from(stream.read_u16().await.unwrap())];
        stream.read_exact(&mut answer).await.unwrap();
        let answer = shown(&question, answer.into());
        assert!(answer.ends_with("10.64.0.199") || answer.ends_with("10.43.0.7"), "{answer}");
    }
    let conf =
        "search default.svc.cluster.local svc.cluster.local cluster.local\nnameserver 10.43.0.10\noptions ndots:5\n";
    assert_eq!(client.resolv_conf(), conf);
    // A Service of that address in kube-system, CoreDNS for one, takes the place of this server.
    let ports = json!([{"name": "dns", "port": 53, "protocol": "UDP"}]);
    let metadata = json!({"name": "dns", "namespace": "kube-system", "labels": {"kubernetes.io/service-name": "dns"}});
    let (spec, endpoints) = (json!({"clusterIP": "10.43.0.10", "ports": ports}), json!([{"addresses": ["10.64.0.2"]}]));
    switch.apply(dhow_mesh::Update::service(&json!({"metadata": metadata, "spec": spec})).unwrap());
    switch.apply(
        dhow_mesh::Update::slice(&json!({"metadata": metadata, "ports": ports, "endpoints": endpoints})).unwrap(),
    );
    let own = pod(&switch, 2).udp_bind(at("0.0.0.0:53")).unwrap();
    assert_eq!(socket.try_send_to(Bytes::from_static(b"?"), server), Ok(true));
    assert_eq!(hear(&own).await.0, "?");
}
