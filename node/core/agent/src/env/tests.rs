//! Tests of container environments.

use super::*;
use serde_json::json;
use std::net::IpAddr;

fn place() -> PodLocation {
    PodLocation {
        node_name: "n1".into(),
        host_ips: IpAddr::from([192, 0, 2, 1]).into(),
        pod_ips: IpPair { first: IpAddr::from([10, 64, 0, 2]), second: Some("fd00::2".parse().unwrap()) },
        allocatable_cpu_m: 1500,
        allocatable_memory: 3 << 30,
        allocatable_storage: 5 << 30,
        limits_since: dhow_types::Time::from_ms(60_500),
    }
}

fn file(path: &str) -> EnvFile {
    EnvFile { volume: "made".to_owned(), path: path.to_owned() }
}

fn objects() -> Objects {
    let text = |pairs: &[(&str, &str)]| {
        let data = pairs.iter().map(|(k, v)| ((*k).to_owned(), v.as_bytes().to_vec())).collect();
        Arc::new(Entries { data, binary: BTreeMap::new() })
    };
    Objects {
        config_maps: BTreeMap::from([("conf".to_owned(), text(&[("COLOR", "red"), ("SIZE", "2")]))]),
        secrets: BTreeMap::from([("pass".to_owned(), text(&[("word", "x")]))]),
        files: [("made.env", "F='y'"), ("bad.env", "F=y")]
            .map(|(path, text)| (file(path), EnvFileContent::parse(text)))
            .into(),
        ..Objects::default()
    }
}

fn resolve(spec: Value, container: Value, services: &[Arc<ServiceLink>]) -> Result<Vec<String>, String> {
    let mut pod = json!({
        "metadata": {"name": "web-1", "namespace": "team", "uid": "u1", "labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c"}], "serviceAccountName": "sa"},
    });
    for (key, value) in spec.as_object().unwrap() {
        pod["spec"][key] = value.clone();
    }
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let mut spec = json!({"name": "c", "image": "i"});
    for (key, value) in container.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let container: Container = serde_json::from_value(spec).unwrap();
    let env = environment(&pod, &container, &place(), &objects(), services).map_err(|e| e.to_string())?;
    Ok(env.into_iter().map(|(name, value)| format!("{name}={value}")).collect())
}

#[test]
fn references_expand_as_kubernetes_does() {
    let value = |name: &str| match name {
        "A" => Some("1"),
        "EMPTY" => Some(""),
        _ => None,
    };
    for (text, expected) in [
        ("$(A)", "1"),
        ("x$(A)$(A)y", "x11y"),
        ("$$(A)", "$(A)"),
        ("$$$(A)", "$1"),
        ("$(NO)", "$(NO)"),
        ("$(EMPTY)", ""),
        ("$A", "$A"),
        ("$", "$"),
        ("$(A", "$(A"),
        ("a$$b", "a$b"),
        ("$()", "$()"),
        ("ü$(A)ü", "ü1ü"),
    ] {
        assert_eq!(expand(text, value), expected, "{text}");
    }
}

#[test]
fn variables_come_in_order_and_later_ones_win() {
    let found = resolve(
        json!({}),
        json!({
            "envFrom": [{"configMapRef": {"name": "conf"}}, {"prefix": "S_", "secretRef": {"name": "pass"}},
                {"configMapRef": {"name": "none", "optional": true}}],
            "env": [
                {"name": "SIZE", "value": "3"},
                {"name": "BOTH", "value": "$(COLOR)-$(SIZE)-$(LATER)"},
                {"name": "LATER", "value": "x"},
                {"name": "K", "valueFrom": {"configMapKeyRef": {"name": "conf", "key": "COLOR"}}},
                {"name": "W", "valueFrom": {"secretKeyRef": {"name": "pass", "key": "word"}}},
                {"name": "OPT", "valueFrom": {"secretKeyRef": {"name": "pass", "key": "no", "optional": true}}},
                {"name": "F", "valueFrom": {"fileKeyRef": {"volumeName": "made", "path": "made.env", "key": "F"}}},
                {"name": "G", "valueFrom": {"fileKeyRef": {"volumeName": "made", "path": "made.env", "key": "G", "optional": true}}},
                {"name": "H", "valueFrom": {"fileKeyRef": {"volumeName": "made", "path": "no.env", "key": "F", "optional": true}}},
                {"name": "NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                {"name": "APP", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
                {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "IPS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIPs"}}},
                {"name": "SA", "valueFrom": {"fieldRef": {"fieldPath": "spec.serviceAccountName"}}},
                {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
                {"name": "MEM", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}},
                {"name": "DISK", "valueFrom": {"resourceFieldRef": {"resource": "limits.ephemeral-storage", "divisor": "1Gi"}}},
            ],
        }),
        &[],
    );
    let expected = [
        "HOSTNAME=web-1",
        "COLOR=red",
        "SIZE=3",
        "S_word=x",
        "BOTH=red-3-$(LATER)",
        "LATER=x",
        "K=red",
        "W=x",
        "F=y",
        "NAME=web-1",
        "APP=web",
        "IP=10.64.0.2",
        "IPS=10.64.0.2,fd00::2",
        "SA=sa",
        "CPU=2",
        "MEM=3072",
        "DISK=5",
    ];
    assert_eq!(found.unwrap(), expected);
}

#[test]
fn what_is_missing_is_named() {
    for (env, expected) in [
        (json!({"configMapKeyRef": {"name": "none", "key": "k"}}), "configmap \"none\" not found"),
        (json!({"secretKeyRef": {"name": "none", "key": "k"}}), "secret \"none\" not found"),
        (json!({"configMapKeyRef": {"name": "conf", "key": "k"}}), "couldn't find key k in ConfigMap team/conf"),
        (json!({"fieldRef": {"fieldPath": "spec.x"}}), "unsupported fieldPath: spec.x"),
        (
            json!({"fileKeyRef": {"volumeName": "made", "path": "no.env", "key": "F", "optional": false}}),
            "couldn't find env file \"no.env\" in volume \"made\"",
        ),
        (
            json!({"fileKeyRef": {"volumeName": "made", "path": "made.env", "key": "G"}}),
            "environment variable key \"G\" not found in env file \"made.env\" in volume \"made\"",
        ),
        (
            json!({"fileKeyRef": {"volumeName": "made", "path": "bad.env", "key": "F", "optional": true}}),
            "couldn't parse env file \"bad.env\" in volume \"made\": line 1: the value must be enclosed in single quotes",
        ),
    ] {
        let found = resolve(json!({}), json!({"env": [{"name": "X", "valueFrom": env}]}), &[]);
        assert_eq!(found, Err(expected.to_owned()));
    }
}

#[test]
fn variables_and_arguments_do_not_grow_without_end() {
    // Each has twice what the one before has, the first 1 KiB.
    let doubled = |count: usize| {
        let first = json!({"name": "V0", "value": "x".repeat(1 << 10)});
        let next = |n: usize| json!({"name": format!("V{n}"), "value": format!("$(V{0})$(V{0})", n - 1)});
        Value::from_iter(iter::once(first).chain((1..count).map(next)))
    };
    for (count, args, fits) in [(11, 0, true), (12, 0, false), (60, 0, false), (10, 4, true), (10, 5, false)] {
        let found = resolve(json!({}), json!({"env": doubled(count), "args": vec!["$(V9)"; args]}), &[]);
        assert_eq!(found.is_ok(), fits, "{count} {args}: {:?}", found.err());
    }
}

#[test]
fn services_of_the_namespace_and_the_api_are_linked() {
    let service = |namespace: &str, name: &str, ip: &str, ports: Value| {
        let tree =
            json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"clusterIP": ip, "ports": ports}});
        ServiceLink::of(&tree).map(Arc::new)
    };
    let services: Vec<_> = [
        service(
            "team",
            "my-web",
            "10.43.0.5",
            json!([{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]),
        ),
        service("team", "headless", "None", json!([{"port": 80}])),
        service("other", "db", "10.43.0.6", json!([{"port": 5432}])),
        service("default", "kubernetes", "10.43.0.1", json!([{"name": "https", "port": 443}])),
    ]
    .into_iter()
    .flatten()
    .collect();
    let mut found =
        resolve(json!({}), json!({"env": [{"name": "U", "value": "http://$(MY_WEB_SERVICE_HOST)"}]}), &services)
            .unwrap();
    found.retain(|v| !v.starts_with("KUBERNETES_PORT"));
    let expected = [
        "HOSTNAME=web-1",
        "U=http://10.43.0.5",
        "KUBERNETES_SERVICE_HOST=10.43.0.1",
        "KUBERNETES_SERVICE_PORT=443",
        "KUBERNETES_SERVICE_PORT_HTTPS=443",
        "MY_WEB_PORT=tcp://10.43.0.5:80",
        "MY_WEB_PORT_53_UDP=udp://10.43.0.5:53",
        "MY_WEB_PORT_53_UDP_ADDR=10.43.0.5",
        "MY_WEB_PORT_53_UDP_PORT=53",
        "MY_WEB_PORT_53_UDP_PROTO=udp",
        "MY_WEB_PORT_80_TCP=tcp://10.43.0.5:80",
        "MY_WEB_PORT_80_TCP_ADDR=10.43.0.5",
        "MY_WEB_PORT_80_TCP_PORT=80",
        "MY_WEB_PORT_80_TCP_PROTO=tcp",
        "MY_WEB_SERVICE_HOST=10.43.0.5",
        "MY_WEB_SERVICE_PORT=80",
        "MY_WEB_SERVICE_PORT_DNS=53",
        "MY_WEB_SERVICE_PORT_HTTP=80",
    ];
    assert_eq!(found, expected);
    let without = resolve(json!({"enableServiceLinks": false}), json!({}), &services).unwrap();
    assert!(without.iter().all(|v| v.starts_with("HOSTNAME") || v.starts_with("KUBERNETES_")), "{without:?}");
}

#[test]
fn a_pod_with_host_network_has_the_host_name_of_its_node() {
    for (host_network, wanted) in [(true, "n1"), (false, "own.sub.shop.svc.cluster.local")] {
        let spec = json!({"hostNetwork": host_network, "nodeName": "n1", "hostname": "own", "subdomain": "sub",
            "setHostnameAsFQDN": true});
        let pod: Pod = serde_json::from_value(json!({"metadata": {"namespace": "shop"}, "spec": spec})).unwrap();
        assert_eq!(hostname(&pod), wanted);
    }
}

#[test]
fn the_number_of_variables_is_limited_even_if_they_are_replaced_or_left_out() {
    let data = (0..VARIABLES_MAX / 2).map(|number| (format!("k{number}"), Vec::new())).collect();
    let config_maps = [("many".to_owned(), Arc::new(Entries { data, ..Entries::default() }))].into();
    let objects = Objects { config_maps, ..Objects::default() };
    for (prefixes, expected) in [
        (&["a", "b"][..], Ok(VARIABLES_MAX + 1)),
        (&["a", "a", "a"], Err(ConfigFault::TooMany)),
        (&["=", "=", "="], Err(ConfigFault::TooMany)),
    ] {
        let sources: Vec<_> =
            prefixes.iter().map(|it| json!({"prefix": it, "configMapRef": {"name": "many"}})).collect();
        let container = serde_json::from_value(json!({"name": "c", "envFrom": sources})).unwrap();
        assert_eq!(environment(&Pod::default(), &container, &place(), &objects, &[]).map(|env| env.len()), expected);
    }
}
