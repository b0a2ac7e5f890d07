//! Spin applications: variables, allowed hosts, and calls between components.

use std::sync::Arc;

use dhow_engine::{Container, Io};
use dhow_runtime_contract::{ContainerSpec, HttpServing, SpinComponent, StaticResponse};
use futures_util::future::join_all;

use crate::rig::{Net, load, memory_limit, output, rig, run, serve, spec, start};

const APP: &str = "10.64.0.2:8080";

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn component(id: &str, routes: &[&str], hosts: &[&str]) -> SpinComponent {
    let (id, private_route) = (id.to_owned(), routes.is_empty());
    SpinComponent {
        id,
        private_route,
        routes: strings(routes),
        allowed_outbound_hosts: strings(hosts),
        ..Default::default()
    }
}

fn spec_of(component: SpinComponent, args: &[&str]) -> ContainerSpec {
    ContainerSpec { spin: Some(Arc::new(component)), ..spec(args) }
}

/// Starts an application at [`APP`] whose components all run the same program.
async fn application(net: &Net, program: &str, http: HttpServing, components: Vec<SpinComponent>) -> Container {
    let program = load(program).await;
    let mut all = components.into_iter().map(|it| (program.clone(), ContainerSpec { http, ..spec_of(it, &[]) }));
    let (first, io) = (all.next().unwrap().1, Io::Capture { max_bytes: 1 << 16 });
    let container = rig().engine.start_application((&program, first), all.collect(), io, net.pod(2));
    container.running().await.unwrap();
    container
}

#[tokio::test]
async fn a_component_reads_only_its_own_variables() {
    let (net, program) = (Net::new(), load("spin_variables").await);
    let web = SpinComponent {
        variables: [("greeting".to_owned(), "{{ word }}, {{ who }}".to_owned())].into(),
        application_variables: [("word".to_owned(), Some("hello".to_owned())), ("who".to_owned(), None)].into(),
        ..component("web", &["/..."], &[])
    };
    let exit = start(&program, spec_of(web.clone(), &[]), net.pod(4)).running().await.unwrap_err();
    assert!(exit.message.contains("`who` has no value; set the environment variable SPIN_VARIABLE_WHO"), "{exit:?}");

    let env: Arc<[_]> =
        [("SPIN_VARIABLE_WHO", "you"), ("OTHER", "1")].map(|(n, v)| (n.to_owned(), v.to_owned())).into();
    let with_manifest = start(&program, ContainerSpec { env: env.clone(), ..spec_of(web, &[]) }, net.pod(2));
    let without = start(&program, ContainerSpec { env, ..spec(&[]) }, net.pod(3));
    with_manifest.running().await.unwrap();
    without.running().await.unwrap();
    // The answers of the interfaces in the order 3.0.0, 2.0.0, unversioned, `wasi:config`; then the environment.
    for (at, name, expected) in [
        (APP, "greeting", "hello, you|hello, you|hello, you|hello, you|OTHER"),
        (APP, "who", "Undefined|Undefined|Provider|none|OTHER"),
        (APP, "OTHER", "InvalidName|InvalidName|InvalidKey|none|OTHER"),
        ("10.64.0.3:8080", "who", "you|you|you|none|SPIN_VARIABLE_WHO|OTHER"),
    ] {
        assert_eq!(net.request(at, &format!("/{name}"), "").await, (200, expected.to_owned()), "{at} {name}");
    }
}

#[tokio::test]
async fn expanded_variables_count_toward_the_memory_limit() {
    let (net, program) = (Net::new(), load("http").await);
    let web = SpinComponent {
        variables: [("large".to_owned(), "{{ part }}".repeat(1000))].into(),
        application_variables: [("part".to_owned(), Some("x".repeat(1000)))].into(),
        ..component("web", &["/..."], &[])
    };
    let spec = ContainerSpec { bounds: memory_limit(8 << 20), ..spec_of(web, &[]) };
    let (others, io) = (vec![(program.clone(), spec.clone()); 9], Io::Capture { max_bytes: 1 << 16 });
    let container = rig().engine.start_application((&program, spec), others, io, net.pod(2));
    let exit = container.running().await.unwrap_err();
    assert!(exit.message.contains("do not fit into the container's memory limit"), "{exit:?}");
}

#[tokio::test]
async fn requests_go_only_to_allowed_hosts() {
    for program in ["http", "http3"] {
        let net = Net::new();
        for last in [3, 4] {
            start(&load("http").await, spec(&[]), net.pod(last)).running().await.unwrap();
        }
        let web = component("web", &["/..."], &["http://10.64.0.3:8080"]);
        let container = application(&net, program, HttpServing::default(), vec![web]).await;
        assert_eq!(net.request(APP, "/fetch?10.64.0.3:8080/", "").await.1, "200 hello\n");
        for target in ["10.64.0.4:8080/", "self.alt/", ":80/", "web.spin.internal/"] {
            let text = net.request(APP, &format!("/fetch?{target}"), "").await.1;
            assert!(text.contains("HttpRequestDenied"), "{program} {target}: {text}");
        }
        let log = output(&container);
        assert!(log.contains("allowed_outbound_hosts = [\"http://10.64.0.4:8080\"]"), "{log}");
    }
}

#[tokio::test]
async fn sockets_and_lookups_need_an_allowed_host() {
    let net = Net::new();
    let (tool, tool3) = (load("tool").await, load("tool3").await);
    serve(&tool, &["tool", "echo", "7"], net.pod(2)).await;
    let bind = "udp://127.0.0.1:9";
    let mut pods = 3..;
    for program in [&tool, &tool3] {
        for (args, hosts, logged) in [
            (&["call", "10.64.0.2:7", "ping"][..], &["tcp://10.64.0.0/24:7"][..], None),
            (&["call", "10.64.0.2:7", "ping"], &["tcp://10.64.0.2:8", "udp://*:*"], Some("`tcp://10.64.0.2:7`")),
            (&["udp", "127.0.0.1:9"], &[bind], None),
            (&["udp", "127.0.0.1:9"], &["tcp://*:*"], Some("`udp://127.0.0.1:9`")),
            (&["udp", "127.0.0.1:9", "10.64.0.2:9"], &[bind], Some("`udp://10.64.0.2:9`")),
            (&["resolve", "localhost"], &["tcp://localhost:1"], None),
            (&["resolve", "localhost"], &[bind], Some("`tcp://localhost:*`")),
            (&["echo", "7"], &["*://*:*"], Some("may not bind a TCP socket")),
        ] {
            let spec = spec_of(component("tool", &[], hosts), &[&["tool"], args].concat());
            let (exit, output) = run(program, spec, net.pod(pods.next().unwrap())).await;
            let has_failed = exit.code != 0 || output.contains("error");
            assert_eq!(has_failed, logged.is_some(), "{args:?} {hosts:?}: {output}");
            assert!(output.contains(logged.unwrap_or_default()), "{args:?} {hosts:?}: {output}");
        }
    }
}

#[tokio::test]
async fn components_call_each_other() {
    let net = Net::new();
    let (route, headers, body) = ("/gone".to_owned(), vec![("a".to_owned(), "b".to_owned())], "moved".to_owned());
    let front = SpinComponent {
        static_responses: vec![StaticResponse { route, status: 410, headers, body }],
        ..component("front", &["/fetch", "/relay"], &["http://*.spin.internal", "http://self"])
    };
    application(&net, "http", HttpServing::default(), vec![component("back", &[], &[]), front]).await;
    for (path, status, text) in [
        ("/gone", 410, "moved"),
        ("/", 404, "no route"),
        ("/fetch?back.spin.internal/", 200, "200 hello"),
        ("/fetch?back.spin.internal/header?spin-full-url", 200, "200 http://back.spin.internal/header?spin-full-url"),
        ("/fetch?back.spin.internal/header?spin-path-info", 200, "200 /header"),
        ("/fetch?back.spin.internal/panic", 200, "500 "),
        ("/fetch?back.spin.internal/fetch?front.spin.internal/", 200, "HttpRequestDenied"),
        ("/fetch?nobody.spin.internal/", 200, "404 "),
        ("/relay?back.spin.internal/upper", 200, "BODY"),
        ("/fetch?self.alt/gone", 200, "410 moved"),
        ("/fetch?:80/gone", 200, "410 moved"),
        ("/fetch?self.alt/", 200, "404 "),
        ("http://back.spin.internal/fetch", 400, "only its components"),
    ] {
        let found = net.request(APP, path, "body").await;
        assert!(found.0 == status && found.1.contains(text), "{path}: {found:?}");
    }
}

#[tokio::test]
async fn a_private_component_is_not_served_to_clients() {
    let net = Net::new();
    application(&net, "http", HttpServing::default(), vec![component("back", &[], &[])]).await;
    assert_eq!(net.request(APP, "/", "").await.0, 404);
}

#[tokio::test]
async fn nested_calls_are_limited_and_do_not_wait_for_their_callers() {
    for (program, reuse) in [("http", 1), ("http3", 100)] {
        let net = Net::new();
        let http = HttpServing { requests: 2, reuse, concurrency: 4, ..HttpServing::default() };
        application(&net, program, http, vec![component("web", &["/..."], &["http://self"])]).await;
        let nested = |depth: usize| format!("{}/", "/fetch?self.alt".repeat(depth));
        let deepest = nested(8);
        for (_, text) in join_all((0..4).map(|_| net.request(APP, &deepest, ""))).await {
            assert_eq!(text, format!("{}hello\n", "200 ".repeat(8)), "{program}");
        }
        assert!(net.request(APP, &nested(9), "").await.1.contains("LoopDetected"), "{program}");
    }
}
