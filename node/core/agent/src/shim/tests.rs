use serde_json::{Value, json};

use super::*;

const SPIN: &str = "SPIN_HTTP_LISTEN_ADDR";
const RUNWASI: &str = "WASMTIME_HTTP_PROXY_SOCKET_ADDR";

fn env(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Builds a container from words: its command, a port that it declares, or `NAME=VALUE`.
fn container(name: &str, words: &str) -> Value {
    let mut container = json!({"name": name});
    for word in words.split_whitespace() {
        match (word.parse::<u16>(), word.split_once('=')) {
            (Ok(port), _) => container["ports"] = json!([{"containerPort": port}]),
            (_, Some((name, value))) => container["env"] = json!([{"name": name, "value": value}]),
            _ => container["command"] = json!([word]),
        }
    }
    container
}

fn pod(class: &str, own: &str, sibling: Option<&str>) -> Pod {
    let containers: Vec<_> =
        [container("c", own)].into_iter().chain(sibling.map(|it| container("other", it))).collect();
    let class = (!class.is_empty()).then_some(class);
    serde_json::from_value(json!({"metadata": {}, "spec": {"runtimeClassName": class, "containers": containers}}))
        .unwrap()
}

#[test]
fn a_handler_is_served_where_its_manifest_expects_it() {
    let second = format!("/ {SPIN}=0.0.0.0:8080");
    let third = format!("/ {SPIN}=0.0.0.0:81");
    for (class, own, address, sibling, ports, warning) in [
        ("", "", None, None, &[8080][..], ""),
        ("wasm", "/app.wasm", None, None, &[8080], ""),
        ("spinner", "", None, None, &[8080], ""),
        ("", "/", None, None, &[80, 8080], ""),
        ("wasmtime-spin-v2", "", None, None, &[80, 8080], ""),
        ("wasmtime-spin", "/ 3000", None, None, &[3000], ""),
        ("", "/", None, Some("80"), &[8080], ""),
        ("", "/", None, Some("/proxy.wasm"), &[8080], "not on port 80, which container \"other\" may open"),
        ("spin", "", None, Some(""), &[8080], "not on port 80"),
        ("", "/", None, Some("9090"), &[80, 8080], ""),
        ("", "/", None, Some(third.as_str()), &[80], ""),
        ("wasm", "/app.wasm", None, Some(third.as_str()), &[8080], "also gets if it is a handler"),
        ("", "/", Some((SPIN, "0.0.0.0:80")), Some("80"), &[8080], "another container declares port 80"),
        ("spin", "/", Some((SPIN, "0.0.0.0:80")), Some(""), &[80, 8080], ""),
        ("", "/", Some((SPIN, "0.0.0.0:80")), Some("8080"), &[80], ""),
        ("", "/", None, Some(second.as_str()), &[80], ""),
        ("", "", None, Some("8080"), &[8080], ""),
        ("", "/", Some((SPIN, "0.0.0.0:3000")), None, &[3000, 8080], ""),
        ("", "/", Some((SPIN, "0.0.0.0:3000")), Some(""), &[3000, 8080], ""),
        ("", "/", Some((SPIN, "0.0.0.0:8080")), None, &[8080], ""),
        ("", "/", Some((SPIN, "0.0.0.0:81")), Some("/"), &[81, 8080], ""),
        ("wasm", "", Some((RUNWASI, "[::]:81")), Some(""), &[81, 8080], ""),
        ("", "81", Some((RUNWASI, "0.0.0.0:81")), None, &[81], ""),
        ("", "80", Some((SPIN, "0.0.0.0:81")), None, &[80], "served on port 80; declare 81"),
        ("", "", Some((SPIN, "127.0.0.1:81")), None, &[81, 8080], "on all addresses"),
        ("", "/", Some((SPIN, "3000")), None, &[80, 8080], "not of the form"),
        ("", "", Some((RUNWASI, "0.0.0.0:0")), None, &[8080], "not of the form"),
    ] {
        let pod = pod(class, own, sibling);
        let (found, notices) = http_ports(&pod, spec::container(&pod, "c").unwrap(), &env(address.as_slice()));
        let message: String = notices.into_iter().map(|notice| notice.message).collect();
        assert_eq!(found, ports, "{class} {own} {address:?} {sibling:?}");
        assert!(message.contains(warning) && message.is_empty() == warning.is_empty(), "{address:?}: {message}");
    }
}

#[test]
fn the_first_handler_with_an_address_gets_the_default_port() {
    let pod = pod("spin", &format!("{SPIN}=0.0.0.0:81"), Some(&format!("{SPIN}=0.0.0.0:82")));
    for (name, address, ports) in [("c", "0.0.0.0:81", &[81, 8080][..]), ("other", "0.0.0.0:82", &[82])] {
        let found = http_ports(&pod, spec::container(&pod, name).unwrap(), &env(&[(SPIN, address)]));
        assert_eq!(found, (ports.to_vec(), Vec::new()));
    }
}

#[test]
fn unused_variables_are_named() {
    for (own, name, is_reported) in [
        ("", "SPIN_MAX_INSTANCE_MEMORY", true),
        ("", "WASMTIME_HTTP_BACKLOG", true),
        ("/", "OTEL_EXPORTER_OTLP_ENDPOINT", true),
        ("", "OTEL_EXPORTER_OTLP_ENDPOINT", false),
        ("/", "SPIN_VARIABLE_WHO", false),
    ] {
        let pod = pod("", own, None);
        let notices = unused_variables(&pod, spec::container(&pod, "c").unwrap(), &env(&[(name, "1")]));
        assert_eq!(notices.iter().any(|notice| notice.message.contains(name)), is_reported, "{own} {name}");
    }
}

#[test]
fn a_variable_without_the_prefix_fills_a_gap() {
    let application_variables = ["api_key", "who", "unset", "hostname"].map(|name| (name.to_owned(), None)).into();
    let component = SpinComponent { application_variables, ..SpinComponent::default() };
    let given = env(&[("API_KEY", "1"), ("WHO", "2"), ("SPIN_VARIABLE_WHO", "3"), ("OTHER", "4"), ("HOSTNAME", "5")]);
    let added = prefixed_variables([&component, &component].into_iter(), &given, |name| name != "HOSTNAME");
    assert_eq!(added, env(&[("SPIN_VARIABLE_API_KEY", "1")]));
}

#[test]
fn only_components_of_the_application_can_be_retained() {
    for (list, expected) in
        [("", Ok(None)), (",", Ok(None)), ("b, a,", Ok(Some(vec!["b", "a"]))), ("a,c", Err("`c`, but the application"))]
    {
        let env = env(&[(COMPONENTS_TO_RETAIN, list)]);
        match (retained(&env, &["a", "b"]), expected) {
            (Err(message), Err(part)) => assert!(message.contains(part), "{message}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned)),
        }
    }
}
