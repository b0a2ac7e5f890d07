//! Reachability between Pods: the cases of Kubernetes' network policy tests, and some additional ones.

use crate::{Config, Direction, NamedPort, Peer, Proto, Tables, Update, Workload};
use dhow_types::NodeName;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

/// Pods with a label `pod`, and the ports 80 and 81 of both protocols with names.
struct Pod {
    name: String,
    ip: IpAddr,
    workload: Arc<Workload>,
}

fn pod(index: usize, name: &str, labels: &[(&str, &str)]) -> Pod {
    let (namespace, short) = name.split_once('/').unwrap();
    let own = [("pod", short)];
    let mut labels: Vec<_> = own.iter().chain(labels).map(|(key, value)| ((*key).into(), (*value).into())).collect();
    labels.sort();
    let ports = [("serve-80-tcp", Proto::Tcp, 80), ("serve-81-tcp", Proto::Tcp, 81), ("serve-80-udp", Proto::Udp, 80)];
    let workload = Workload {
        namespace: namespace.to_owned(),
        name: short.to_owned(),
        service_account: "default".to_owned(),
        labels,
        ports: ports.map(|(name, proto, port)| NamedPort { name: name.to_owned(), proto, port }).into(),
    };
    Pod { name: name.to_owned(), ip: [10, 64, 0, index as u8 + 10].into(), workload: Arc::new(workload) }
}

fn pods() -> Vec<Pod> {
    let names = ["x/a", "x/b", "x/c", "y/a", "y/b", "z/a"];
    names.iter().enumerate().map(|(index, name)| pod(index, name, &[])).collect()
}

fn tables() -> Tables {
    let mut tables = Tables::new(Config::new(NodeName::new("n1")));
    for name in ["x", "y", "z"] {
        tables.apply(namespace(name, json!({})));
    }
    tables
}

fn namespace(name: &str, more: Value) -> Update {
    let mut labels = json!({"kubernetes.io/metadata.name": name, "ns": name});
    labels.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    Update::namespace(&json!({"metadata": {"name": name, "labels": labels}})).unwrap()
}

fn policy(namespace: &str, name: &str, spec: &Value) -> Update {
    Update::policy(&json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec})).unwrap()
}

fn reaches(tables: &Tables, from: &Pod, to: &Pod, (proto, port): (Proto, u16)) -> bool {
    let allows = |own: &Pod, other: &Pod, direction| {
        let peer = Peer { ip: other.ip, workload: Some(&other.workload) };
        tables.guard(&own.workload, direction).is_none_or(|guard| guard.allows(&peer, proto, port))
    };
    allows(from, to, Direction::Egress) && allows(to, from, Direction::Ingress)
}

/// Whether a pair is meant by `FROM > TO`, where `*` stands for a whole name or for what is behind the slash.
fn is_meant(pattern: &str, from: &str, to: &str) -> bool {
    let (first, second) = pattern.split_once(" > ").unwrap();
    let fits = |pattern: &str, name: &str| {
        pattern == "*" || pattern == name || pattern.strip_suffix('*').is_some_and(|start| name.starts_with(start))
    };
    fits(first, from) && fits(second, to)
}

/// All connections are expected to be allowed but those that the last fitting line denies.
fn check(title: &str, tables: &Tables, pods: &[Pod], on: (Proto, u16), expected: &str) {
    for (from, to) in pods.iter().flat_map(|from| pods.iter().map(move |to| (from, to))) {
        if from.name == to.name {
            continue;
        }
        let lines = expected.split(", ").filter(|line| !line.is_empty());
        let last = lines.filter(|line| is_meant(&line[1..], &from.name, &to.name)).last();
        let expected = last.is_none_or(|line| line.starts_with('+'));
        assert_eq!(reaches(tables, from, to, on), expected, "{title}: {} > {} at {on:?}", from.name, to.name);
    }
}

/// A title, policies with their namespaces, and what is expected on which port.
type Row<'a> = (&'a str, Vec<(&'a str, Value)>, Vec<((Proto, u16), &'a str)>);

const TCP80: (Proto, u16) = (Proto::Tcp, 80);
const TCP81: (Proto, u16) = (Proto::Tcp, 81);
const UDP80: (Proto, u16) = (Proto::Udp, 80);

#[test]
fn policies_decide_as_upstream_expects() {
    let all = json!({});
    let a = json!({"matchLabels": {"pod": "a"}});
    let b = json!({"matchLabels": {"pod": "b"}});
    let b_or_c = json!({"matchExpressions": [{"key": "pod", "operator": "In", "values": ["b", "c"]}]});
    let in_y = json!({"matchLabels": {"ns": "y"}});
    let not_x = json!({"matchExpressions": [{"key": "ns", "operator": "NotIn", "values": ["x"]}]});
    let ingress =
        |pods: &Value, rules: Value| json!({"podSelector": pods, "ingress": rules, "policyTypes": ["Ingress"]});
    let egress = |pods: &Value, rules: Value| json!({"podSelector": pods, "egress": rules, "policyTypes": ["Egress"]});
    let from = |peers: Value| json!([{"from": peers}]);
    let to = |peers: Value| json!([{"to": peers}]);
    let block = |cidr: &str, except: &[&str]| json!([{"ipBlock": {"cidr": cidr, "except": except}}]);
    let rows: Vec<Row> = vec![
        ("default-deny-ingress", vec![("x", ingress(&all, json!([])))], vec![(TCP80, "-* > x/*"), (UDP80, "-* > x/*")]),
        (
            "default-deny-all",
            vec![("x", json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}))],
            vec![(TCP80, "-* > x/*, -x/* > *")],
        ),
        (
            "from pods of the own namespace",
            vec![("x", ingress(&a, from(json!([{"podSelector": b}]))))],
            vec![(TCP80, "-* > x/a, +x/b > x/a")],
        ),
        (
            "to one target",
            vec![
                ("x", ingress(&all, json!([]))),
                ("x", ingress(&a, from(json!([{"podSelector": {}, "namespaceSelector": {}}])))),
            ],
            vec![(TCP80, "-* > x/*, +* > x/a")],
        ),
        ("from all namespaces", vec![("x", ingress(&a, from(json!([{"namespaceSelector": {}}]))))], vec![(TCP80, "")]),
        (
            "from another namespace only",
            vec![("x", ingress(&a, from(json!([{"namespaceSelector": in_y}]))))],
            vec![(TCP80, "-* > x/a, +y/* > x/a")],
        ),
        (
            "from pods or namespaces",
            vec![("x", ingress(&a, from(json!([{"namespaceSelector": not_x}, {"podSelector": b}]))))],
            vec![(TCP80, "-x/c > x/a")],
        ),
        (
            "from pods and namespaces",
            vec![("x", ingress(&a, from(json!([{"namespaceSelector": not_x, "podSelector": b}]))))],
            vec![(TCP80, "-* > x/a, +y/b > x/a")],
        ),
        (
            "expressions",
            vec![("x", ingress(&a, from(json!([{"namespaceSelector": not_x, "podSelector": b_or_c}]))))],
            vec![(TCP80, "-* > x/a, +y/b > x/a")],
        ),
        (
            "one port",
            vec![("x", ingress(&a, json!([{"from": [{"namespaceSelector": in_y}], "ports": [{"port": 81}]}])))],
            vec![(TCP81, "-* > x/a, +y/* > x/a"), (TCP80, "-* > x/a")],
        ),
        (
            "stacked policies",
            vec![
                ("x", ingress(&a, json!([{"from": [{"namespaceSelector": in_y}], "ports": [{"port": 81}]}]))),
                ("x", ingress(&a, json!([{"from": [{"namespaceSelector": in_y}], "ports": [{"port": 80}]}]))),
            ],
            vec![(TCP81, "-* > x/a, +y/* > x/a"), (TCP80, "-* > x/a, +y/* > x/a")],
        ),
        ("allow all", vec![("x", ingress(&all, json!([{}])))], vec![(TCP80, ""), (TCP81, ""), (UDP80, "")]),
        (
            "a named port",
            vec![("x", ingress(&all, json!([{"ports": [{"port": "serve-81-tcp"}]}])))],
            vec![(TCP81, ""), (TCP80, "-* > x/*")],
        ),
        (
            "a named port on the way out",
            vec![("x", egress(&all, json!([{"ports": [{"port": "serve-80-tcp"}]}])))],
            vec![(TCP80, ""), (TCP81, "-x/* > *")],
        ),
        (
            "a range of ports",
            vec![("x", ingress(&all, json!([{"ports": [{"port": 70, "endPort": 80}, {"port": 90}]}])))],
            vec![(TCP80, ""), (TCP81, "-* > x/*"), ((Proto::Tcp, 70), ""), ((Proto::Tcp, 69), "-* > x/*")],
        ),
        (
            "only the own namespace",
            vec![("x", ingress(&all, from(json!([{"podSelector": {}}]))))],
            vec![(TCP80, "-* > x/*, +x/* > x/*")],
        ),
        ("no way out of a pod", vec![("x", egress(&a, json!([])))], vec![(TCP80, "-x/a > *")]),
        (
            "in and out together",
            vec![(
                "x",
                json!({"podSelector": a, "ingress": [{"from": [{"podSelector": b}]}],
                "egress": [{"ports": [{"port": 80}]}]}),
            )],
            vec![(TCP80, "-* > x/a, +x/b > x/a"), (TCP81, "-* > x/a, +x/b > x/a, -x/a > *")],
        ),
        (
            "a caller may be held although the called one would have it",
            vec![
                ("x", egress(&a, to(json!([{"namespaceSelector": in_y, "podSelector": a}])))),
                ("y", ingress(&b, from(json!([{"namespaceSelector": {"matchLabels": {"ns": "x"}}}])))),
            ],
            vec![(TCP80, "-x/a > *, +x/a > y/a, -y/* > y/b, -z/* > y/b")],
        ),
        (
            "one protocol",
            vec![("x", ingress(&a, json!([{"ports": [{"protocol": "TCP"}]}])))],
            vec![(TCP80, ""), (UDP80, "-* > x/a")],
        ),
        (
            "SCTP is not TCP",
            vec![("x", ingress(&a, json!([{"ports": [{"protocol": "SCTP", "port": 81}]}])))],
            vec![(TCP81, "-* > x/a"), (TCP80, "-* > x/a")],
        ),
        (
            "UDP is not TCP",
            vec![("x", ingress(&a, json!([{"ports": [{"protocol": "UDP", "port": 80}]}])))],
            vec![(TCP80, "-* > x/a"), (UDP80, "")],
        ),
        (
            "the most generous policy counts",
            vec![("x", egress(&all, json!([{"ports": [{"port": 80}]}]))), ("x", egress(&all, json!([{}])))],
            vec![(TCP80, ""), (TCP81, "")],
        ),
        (
            "a range of addresses",
            vec![("x", egress(&a, to(block("10.64.0.14/32", &[]))))],
            vec![(TCP80, "-x/a > *, +x/a > y/b")],
        ),
        (
            "a range with a hole",
            vec![("x", egress(&a, to(block("10.64.0.0/16", &["10.64.0.11/32"]))))],
            vec![(TCP80, "-x/a > x/b")],
        ),
        (
            "a hole that another policy fills",
            vec![
                ("x", egress(&a, to(block("10.64.0.0/16", &["10.64.0.11/32"])))),
                ("x", egress(&a, to(block("10.64.0.11/32", &[])))),
            ],
            vec![(TCP80, "")],
        ),
    ];
    let pods = pods();
    for (title, policies, expected) in rows {
        let mut tables = tables();
        for (at, (namespace, spec)) in policies.iter().enumerate() {
            tables.apply(policy(namespace, &format!("p{at}"), spec));
        }
        for (on, expected) in expected {
            check(title, &tables, &pods, on, expected);
        }
        for (at, (namespace, _)) in policies.iter().enumerate() {
            tables.apply(Update::policy_gone(namespace, &format!("p{at}")));
        }
        check(title, &tables, &pods, TCP80, "");
        assert!(!tables.has_policies());
    }
}

#[test]
fn an_unknown_namespace_is_selected_by_its_name_alone() {
    let not = |key: &str| json!({"matchExpressions": [{"key": key, "operator": "NotIn", "values": ["x"]}]});
    for (selector, is_allowed) in [(json!({}), true), (not("kubernetes.io/metadata.name"), true), (not("ns"), false)] {
        let mut tables = tables();
        let spec = json!({"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": selector}]}]});
        tables.apply(policy("x", "p", &spec));
        assert_eq!(reaches(&tables, &pod(1, "unknown/a", &[]), &pod(0, "x/a", &[]), TCP80), is_allowed, "{selector}");
    }
}

#[test]
fn changes_count_at_once() {
    let (mut tables, mut pods) = (tables(), pods());
    let updated = json!({"matchLabels": {"ns2": "updated"}});
    tables.apply(policy(
        "x",
        "p",
        &json!({"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": updated}]}]}),
    ));
    check("before", &tables, &pods, TCP80, "-* > x/*");
    tables.apply(namespace("y", json!({"ns2": "updated"})));
    check("a namespace has a new label", &tables, &pods, TCP80, "-* > x/*, +y/* > x/*");
    let by_label = json!({"podSelector": {"matchLabels": {"target": "isolated"}}});
    tables.apply(policy("x", "p", &by_label));
    check("nobody has the label", &tables, &pods, TCP80, "");
    pods[0] = pod(0, "x/a", &[("target", "isolated")]);
    check("a pod has the label", &tables, &pods, TCP80, "-* > x/a");
    tables.apply(Update::policy_gone("x", "p"));
    for (value, expected) in [
        ("ingress", "-* > z/*"),
        ("egress", "-z/* > *"),
        ("all", "-* > z/*, -z/* > *"),
        ("ingres", "-* > z/*, -z/* > *"),
    ] {
        tables.apply(namespace("z", json!({"dhow.dev/default-deny": value})));
        check(value, &tables, &pods, TCP80, expected);
    }
    tables.apply(Update::namespace_gone("z"));
    check("the namespace is gone", &tables, &pods, TCP80, "");
}

#[test]
fn hosts_outside_may_be_allowed_by_name() {
    let mut tables = tables();
    let annotations = json!({"dhow.dev/egress-names": "api.example.org, *.Example.com., *, a.*.example.net, *x"});
    let meta = json!({"name": "p", "namespace": "x", "annotations": annotations});
    let tree = json!({"metadata": meta, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}});
    tables.apply(Update::policy(&tree).unwrap());
    let guard = tables.guard(&pods()[0].workload, Direction::Egress).unwrap();
    for (name, expected) in [
        ("api.example.org", true),
        ("API.example.org.", true),
        ("example.org", false),
        ("a.b.example.com", true),
        ("example.com", false),
        ("badexample.com", false),
        ("a.b.example.net", false),
        ("x", false),
    ] {
        assert_eq!(guard.allows_name(name), expected, "{name}");
    }
}

#[test]
fn a_block_is_of_one_family_and_may_have_holes() {
    let mut tables = tables();
    let pod = &pods()[0].workload;
    for (cidr, except, ip, expected) in [
        ("2001:db8::/32", &[][..], "2001:db8:ffff::1", true),
        ("2001:db8::/32", &[], "2001:db9::1", false),
        ("2001:db8::/32", &["2001:db8:1::/48"], "2001:db8:1::1", false),
        ("2001:db8::/32", &["2001:db8:1::/48"], "2001:db8:2::1", true),
        ("2001:db8::/32", &["2001:db8:1::/48", "2001:db8:2::7/128"], "2001:db8:2::7", false),
        ("2001:DB8:0:0::/64", &[], "2001:db8::9", true),
        ("2001:db8::8/125", &[], "2001:db8::f", true),
        ("2001:db8::8/125", &[], "2001:db8::10", false),
        ("2001:db8::7/128", &[], "2001:db8::7", true),
        ("::/0", &["fd00::/8"], "2001:db8::1", true),
        ("::/0", &["fd00::/8"], "fd64:686f:7700:1::a40:2", false),
        ("::/0", &[], "192.0.2.1", false),
        ("0.0.0.0/0", &[], "2001:db8::1", false),
        ("192.0.2.0/24", &["192.0.2.0/28"], "::ffff:192.0.2.77", false),
    ] {
        let peers = json!([{"ipBlock": {"cidr": cidr, "except": except}}]);
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"],
            "ingress": [{"from": peers}], "egress": [{"to": peers}]});
        tables.apply(policy("x", "p", &spec));
        // A pod with the address, and somebody outside.
        for (workload, direction) in
            [(Some(pod), Direction::Ingress), (None, Direction::Ingress), (None, Direction::Egress)]
        {
            let peer = Peer { ip: ip.parse().unwrap(), workload };
            let allows = tables.guard(pod, direction).unwrap().allows(&peer, Proto::Tcp, 80);
            assert_eq!(allows, expected, "{direction:?} {cidr} but {except:?}: {ip}");
        }
    }
}

#[test]
fn clients_outside_are_known_by_their_addresses_alone() {
    let mut tables = tables();
    let blocks = json!([{"ipBlock": {"cidr": "192.0.2.0/24", "except": ["192.0.2.128/25"]}}, {"podSelector": {}}]);
    let rules = json!([{"from": blocks, "ports": [{"port": "serve-80-tcp"}]}, {"ports": [{"port": 81}]}]);
    tables.apply(policy("x", "p", &json!({"podSelector": {}, "ingress": rules})));
    let guard = tables.guard(&pods()[0].workload, Direction::Ingress).unwrap();
    for (ip, port, expected) in [
        ("192.0.2.7", 80, true),
        ("192.0.2.200", 80, false),
        ("198.51.100.1", 80, false),
        ("198.51.100.1", 81, true),
        ("2001:db8::1", 80, false),
    ] {
        let peer = Peer { ip: ip.parse().unwrap(), workload: None };
        assert_eq!(guard.allows(&peer, Proto::Tcp, port), expected, "{ip}:{port}");
    }
    let dns = Arc::new(Workload::dns());
    let rule = json!([{"to": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}], "ports": [{"port": 53, "protocol": "UDP"}]}]);
    tables.apply(policy("x", "p", &json!({"podSelector": {}, "egress": rule})));
    let guard = tables.guard(&pods()[0].workload, Direction::Egress).unwrap();
    let peer = Peer { ip: [10, 43, 0, 10].into(), workload: Some(&dns) };
    assert!(guard.allows(&peer, Proto::Udp, 53) && !guard.allows(&peer, Proto::Tcp, 53));
}
