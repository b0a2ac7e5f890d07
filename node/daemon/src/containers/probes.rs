//! Runs the probes of containers: HTTP, gRPC, TCP and commands.

mod connect;
mod grpc;
pub(crate) mod http_get;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_agent::k8s::{Container, HTTPGetAction, IntOrString, Pod, Probe};
use dhow_agent::{ContainerRef, In, ProbeKind, ProbeOutcome, spec};
use dhow_health::phrase::Phrase;
use dhow_runtime_contract::HTTP_PORT_DEFAULT;

pub(crate) use crate::containers::probes::connect::Network;
use crate::containers::probes::connect::{connect, port_number};
use crate::containers::probes::http_get::HttpAnswer;
use crate::containers::{Containers, exec};
use crate::sandbox::RunningContainer;
use crate::sandbox::probe_successes::Success;

/// What an event shows of an answer.
const SHOWN_BYTES_MAX: usize = 1024;

/// One run of a probe.
pub(crate) struct ProbeRequest {
    pub(crate) at: ContainerRef,
    pub(crate) attempt: u32,
    pub(crate) kind: ProbeKind,
    pub(crate) probe: Arc<Probe>,
    pub(crate) timeout: Duration,
    pub(crate) pod: Arc<Pod>,
}

/// Runs a probe and gives its outcome to the agent.
pub(crate) async fn run(containers: &Containers, request: ProbeRequest) -> In {
    let ProbeRequest { at, attempt, kind, probe, timeout, pod } = request;
    let now = Instant::now();
    let before = with_running(containers, &at, attempt, |running| {
        let counts = running.container.request_counts()?;
        Some((running.probes.repeat(kind, counts, now), counts))
    })
    .flatten();
    let network = Network::of(&containers.switch, &pod);
    let outcome = match (spec::container(&pod, &at.container), containers.sandboxes.with(&at.uid, |s| s.ips.first)) {
        _ if matches!(before, Some((true, _))) => ProbeOutcome::Success,
        (Some(container), Some(ip)) => {
            let note = |action: &HTTPGetAction, answer: &HttpAnswer| {
                let is_own = !answer.is_redirected && asks_own_port(action, container);
                if let Some((_, counts)) = before.filter(|_| is_own && answer.status.is_success()) {
                    with_running(containers, &at, attempt, |it| it.probes.add(Success { kind, counts, at: now }));
                }
            };
            match ask(network, ip, container, &probe, timeout, note).await {
                Some(outcome) => outcome,
                None => {
                    let command = probe.exec.as_ref().and_then(|e| e.command.clone()).unwrap_or_default();
                    outcome(exec::run(containers, &at, &pod, command, timeout).await)
                }
            }
        }
        _ => ProbeOutcome::Failure("the container no longer exists".to_owned()),
    };
    In::Probed { at, attempt, kind, outcome }
}

fn with_running<T>(
    containers: &Containers,
    at: &ContainerRef,
    attempt: u32,
    work: impl FnOnce(&mut RunningContainer) -> T,
) -> Option<T> {
    let sandboxes = &containers.sandboxes;
    sandboxes.with(&at.uid, |s| s.running.get_mut(&at.container).filter(|it| it.attempt == attempt).map(work))?
}

/// Whether a probe goes to a port that the container would serve as a handler.
fn asks_own_port(action: &HTTPGetAction, container: &Container) -> bool {
    let is_tcp = |protocol: Option<&str>| protocol.is_none_or(|protocol| protocol == "TCP");
    let ports = container.ports.iter().flatten().filter(|port| is_tcp(port.protocol.as_deref()));
    let ports: Vec<_> = ports.map(|port| port.container_port).collect();
    let is_own = |port: u16| if ports.is_empty() { port == HTTP_PORT_DEFAULT } else { ports.contains(&port.into()) };
    action.host.as_deref().is_none_or(str::is_empty) && port_number(&action.port, container).is_ok_and(is_own)
}

/// Asks by HTTP, gRPC or TCP; `None` if the probe is of neither kind.
async fn ask(
    network: Network<'_>,
    pod_ip: IpAddr,
    container: &Container,
    probe: &Probe,
    timeout: Duration,
    on_answer: impl FnOnce(&HTTPGetAction, &HttpAnswer),
) -> Option<ProbeOutcome> {
    if let Some(action) = &probe.http_get {
        return Some(match http_get::get(network, pod_ip, container, action, timeout).await {
            Ok(answer) => {
                on_answer(action, &answer);
                judge(&answer)
            }
            Err(why) => ProbeOutcome::Failure(why),
        });
    }
    let own_ip = pod_ip.to_string();
    if let Some(tcp) = &probe.tcp_socket {
        let host = tcp.host.as_deref().filter(|host| !host.is_empty()).unwrap_or(&own_ip);
        let connected = async { connect(network, host, port_number(&tcp.port, container)?, timeout).await.map(drop) };
        return Some(outcome(connected.await));
    }
    if let Some(grpc) = &probe.grpc {
        let checked = async {
            let port = port_number(&IntOrString::Int(grpc.port), container)?;
            let stream = connect(network, &own_ip, port, timeout).await?;
            let service = grpc.service.as_deref().unwrap_or_default();
            let answer = tokio::time::timeout(timeout, grpc::check(stream, (pod_ip, port).into(), service)).await;
            answer.unwrap_or_else(|_| Err(format!("timeout: health rpc did not complete within {timeout:?}")))
        };
        return Some(outcome(checked.await));
    }
    None
}

/// A redirect that was not followed, to another host, is a success that the user should know of.
fn judge(answer: &HttpAnswer) -> ProbeOutcome {
    match answer.status.as_u16() {
        200..300 => ProbeOutcome::Success,
        300..400 => {
            let body = String::from_utf8_lossy(&answer.body[..answer.body.len().min(SHOWN_BYTES_MAX)]);
            ProbeOutcome::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        status => ProbeOutcome::Failure(format!("HTTP probe failed with {}{status}", Phrase::StatusCode)),
    }
}

fn outcome(result: Result<(), String>) -> ProbeOutcome {
    match result {
        Ok(()) => ProbeOutcome::Success,
        Err(why) => ProbeOutcome::Failure(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use dhow_switch::Switch;
    use http_body_util::Full;
    use hyper_util::rt::TokioIo;
    use serde_json::json;

    #[test]
    fn ports_are_numbers_or_names() {
        let container: Container = serde_json::from_value(json!({
            "name": "c", "ports": [{"name": "http", "containerPort": 8080}],
        }))
        .unwrap();
        let port = |text: &str| IntOrString::String(text.to_owned());
        for (port, expected) in [
            (IntOrString::Int(80), Ok(80)),
            (port("http"), Ok(8080)),
            (port("9090"), Ok(9090)),
            (port("nope"), Err("couldn't find port: nope")),
            (IntOrString::Int(0), Err("invalid port number")),
            (IntOrString::Int(70_000), Err("invalid port number")),
        ] {
            assert_eq!(
                port_number(&port, &container).as_ref().map_err(String::as_str),
                expected.as_ref().map_err(|e| *e)
            );
        }
    }

    #[test]
    fn a_probe_of_an_object_tree_keeps_its_port() {
        let tree: serde_json::Value =
            serde_json::from_str(r#"{"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 3}"#).unwrap();
        let probe: Probe = serde_json::from_value(tree).unwrap();
        assert_eq!(probe.http_get.unwrap().port, IntOrString::Int(8080));
    }

    fn switch() -> Switch {
        Switch::new(dhow_switch::Config::new(dhow_types::NodeName::new("n1"), "192.0.2.1".parse().unwrap()))
    }

    fn answer(request: &http::Request<hyper::body::Incoming>) -> http::Response<Full<Bytes>> {
        let (status, location) = match request.uri().path() {
            "/healthz" => (204, None),
            "/moved" => (302, Some("healthz")),
            "/broken" => (301, Some("/gone")),
            "/away" => (307, Some("http://elsewhere.example/")),
            "/circle" => (302, Some("/circle")),
            "/strict" if request.headers().get("accept").is_some_and(|accept| accept == "*/*") => (200, None),
            "/strict" => (406, None),
            _ => (500, None),
        };
        let mut answer = http::Response::builder().status(status);
        if let Some(location) = location {
            answer = answer.header("location", location);
        }
        answer.body(Full::new(Bytes::from_static(b"see there"))).unwrap()
    }

    /// Asks a pod whose server speaks TLS or does not.
    async fn ask_pod(scheme: &str, serves_tls: bool, path: &str) -> ProbeOutcome {
        let object = Pod::default();
        let switch = switch();
        let ip = IpAddr::from([10, 64, 0, 2]);
        let pod = switch.add_pod(dhow_switch::PodIdentity {
            uid: dhow_types::Uid::new("u"),
            namespace: "default".into(),
            name: "p".into(),
            ips: ip.into(),
            hostname: "p".into(),
            service_account: "default".into(),
        });
        let listener = pod.listen("0.0.0.0:8443".parse().unwrap(), 4).unwrap();
        let now = dhow_tasks::now();
        let subject = dhow_pki::Subject { common_name: "p".into(), organizations: Vec::new() };
        let ca = dhow_pki::Ca::create("someone", now).unwrap();
        let identity = ca.issue(&subject, &[], dhow_pki::Usage::Server, now, 60_000).unwrap();
        let tls = Arc::new(dhow_pki::server_config(&identity, None, &["http/1.1"]).unwrap());
        let serving = async {
            loop {
                let stream = listener.accept().await.unwrap();
                let service =
                    hyper::service::service_fn(async |request| Ok::<_, std::convert::Infallible>(answer(&request)));
                let server = hyper::server::conn::http1::Builder::new();
                // A client that speaks something else is what a test may be about.
                if serves_tls {
                    let stream = tokio_rustls::TlsAcceptor::from(tls.clone()).accept(stream).await.unwrap();
                    server.serve_connection(TokioIo::new(stream), service).await.ok();
                } else {
                    server.serve_connection(TokioIo::new(stream), service).await.ok();
                }
            }
        };
        let probe = json!({"httpGet": {"scheme": scheme, "path": path, "port": 8443}});
        let probe: Probe = serde_json::from_value(probe).unwrap();
        let container: Container = serde_json::from_value(json!({"name": "c"})).unwrap();
        tokio::select! {
            outcome = ask(Network::of(&switch, &object), ip, &container, &probe, Duration::from_secs(10), |_, _| {}) => outcome.unwrap(),
            () = serving => unreachable!("the server goes on"),
        }
    }

    #[tokio::test]
    async fn a_probe_speaks_the_scheme_that_it_names_and_believes_any_certificate() {
        assert_eq!(ask_pod("HTTP", false, "healthz").await, ProbeOutcome::Success);
        assert_eq!(ask_pod("HTTPS", true, "healthz").await, ProbeOutcome::Success);
        let ProbeOutcome::Failure(why) = ask_pod("HTTPS", false, "healthz").await else {
            panic!("plain text is no TLS")
        };
        assert!(why.starts_with("Get \"https://10.64.0.2:8443/healthz\": "), "{why}");
    }

    #[tokio::test]
    async fn redirects_on_the_same_host_are_followed_and_the_last_answer_counts() {
        let failure = |why: &str| ProbeOutcome::Failure(why.to_owned());
        for (path, expected) in [
            ("/moved", ProbeOutcome::Success),
            ("/strict", ProbeOutcome::Success),
            ("/broken", failure("HTTP probe failed with statuscode: 500")),
            ("/away", ProbeOutcome::Warning("Probe terminated redirects, Response body: see there".to_owned())),
            ("/circle", failure("Get \"http://10.64.0.2:8443/circle\": stopped after 10 redirects")),
        ] {
            assert_eq!(ask_pod("HTTP", false, path).await, expected, "{path}");
        }
    }

    #[tokio::test]
    async fn a_host_may_be_a_name() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let object = Pod::default();
        let switch = switch();
        let addr = listener.local_addr().unwrap();
        switch.allow_egress(addr);
        let container: Container = serde_json::from_value(json!({"name": "c"})).unwrap();
        for (host, succeeds) in [("localhost", true), ("App.Localhost", true), ("no such name", false)] {
            let probe = json!({"tcpSocket": {"host": host, "port": addr.port()}});
            let probe: Probe = serde_json::from_value(probe).unwrap();
            let outcome = ask(
                Network::of(&switch, &object),
                [10, 64, 0, 2].into(),
                &container,
                &probe,
                Duration::from_secs(10),
                |_, _| {},
            )
            .await;
            assert_eq!(outcome == Some(ProbeOutcome::Success), succeeds, "{host}: {outcome:?}");
        }
    }
}
