//! Spin's LLM interface, `wasi:tls` and `wasi:otel`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_engine::Container;
use dhow_runtime_contract::{ContainerSpec, SpinComponent};
use dhow_spans::{Exporter, Settings};
use dhow_testing::{Server, ServerKind, ServerOptions};
use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::rig::{Net, Rig, load, memory_limit, output, request, rig, run, spec, until, with_data};

const GUEST: &str = "10.64.0.2:8080";
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// An HTTP server on the loopback that takes JSON and keeps what it was sent.
struct JsonServer {
    port: u16,
    received: Arc<Mutex<Vec<Value>>>,
    _task: JoinSet<()>,
}

impl JsonServer {
    async fn start(respond: fn(&Parts, &Value) -> (u16, String)) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, received) = (listener.local_addr().unwrap().port(), Arc::<Mutex<Vec<Value>>>::default());
        let kept = received.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let kept = kept.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
                let (status, text) = respond(&head, &body);
                kept.lock().push(body);
                Ok::<_, Infallible>(Response::builder().status(status).body(Full::<Bytes>::from(text)).unwrap())
            }
        });
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Self { port, received, _task: task }
    }
}

/// An OpenAI-compatible endpoint. Its reply to the prompt `trace` is the request's `traceparent`.
fn model(head: &Parts, body: &Value) -> (u16, String) {
    if head.headers.get("authorization").is_none_or(|value| value != "Bearer key") {
        return (401, json!({"error": {"message": "no key"}}).to_string());
    }
    let usage = json!({"prompt_tokens": 3, "completion_tokens": 5});
    let reply = |text: &str| json!({"choices": [{"message": {"content": text}}], "usage": usage}).to_string();
    match (head.uri.path(), body["model"].as_str().unwrap(), body["messages"][0]["content"].as_str()) {
        (_, "missing", _) => (404, json!({"error": {"message": "model not found"}}).to_string()),
        (_, "verbose", _) => (200, reply("") + &" ".repeat(16 << 20)),
        ("/v1/chat/completions", _, Some("trace")) => (200, reply(head.headers["traceparent"].to_str().unwrap())),
        ("/v1/chat/completions", name, Some(prompt)) => (200, reply(&format!("{name}:{prompt}"))),
        ("/v1/embeddings", ..) => {
            let items = (0..body["input"].as_array().unwrap().len()).map(|at| json!({"index": at, "embedding": [at]}));
            (200, json!({"data": items.collect::<Value>(), "usage": usage}).to_string())
        }
        _ => (404, String::new()),
    }
}

fn with_env(spec: ContainerSpec, env: &[(&str, &str)]) -> ContainerSpec {
    ContainerSpec { env: env.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(), ..spec }
}

fn with_llm() -> ContainerSpec {
    with_env(spec(&[]), &[("DHOW_LLM_URL", "http://llm"), ("DHOW_LLM_API_KEY", "key"), ("DHOW_LLM_MODELS", "old=new")])
}

async fn start(rig: &Rig, net: &Net, spec: ContainerSpec) -> Container {
    let container = rig.start(&rig.load("outbound").await, spec, net.pod(2));
    container.running().await.unwrap();
    container
}

#[tokio::test]
async fn llm_calls_go_to_the_configured_endpoint() {
    let (net, server) = (Net::new(), JsonServer::start(model).await);
    let _llm = net.forward("llm", 80, server.port);
    let _container = start(rig(), &net, with_llm()).await;
    for (path, expected) in [
        ("/infer/small/hello", "small:hello 3+5"),
        ("/infer-with-options/old", "new:hi"),
        ("/embed/small/2", "[[0.0], [1.0]] 3"),
        ("/infer/missing/hello", "ModelNotSupported"),
        ("/infer/verbose/hello", "the response exceeds the limit of 16 MiB"),
        ("/infer-bytes/4194304", "InvalidInput(\"the input exceeds the limit of 4 MiB"),
        ("/embed/small/2049", "InvalidInput(\"2049 texts exceed"),
    ] {
        let (_, text) = net.request(GUEST, path, "").await;
        assert!(text.contains(expected), "{path}: {text}");
    }
    let expected = json!({
        "model": "new", "messages": [{"role": "user", "content": "hi"}],
        "max_completion_tokens": 7, "frequency_penalty": 1.5, "temperature": 0.25, "top_p": 0.5,
    });
    assert_eq!(server.received.lock()[1], expected);
    net.deny_ingress("llm");
    let (_, text) = net.request(GUEST, "/infer/small/hello", "").await;
    assert!(text.contains("the request to the LLM endpoint `llm` failed"), "{text}");
}

#[tokio::test]
async fn an_llm_response_counts_toward_the_memory_limit() {
    let (net, server) = (Net::new(), JsonServer::start(model).await);
    let _llm = net.forward("llm", 80, server.port);
    let _container = start(rig(), &net, ContainerSpec { bounds: memory_limit(8 << 20), ..with_llm() }).await;
    let (_, text) = net.request(GUEST, "/infer/verbose/hello", "").await;
    assert!(text.contains("the response does not fit into the container's memory limit"), "{text}");
    assert_eq!(net.request(GUEST, "/infer/small/hello", "").await.1, "small:hello 3+5");
}

#[tokio::test]
async fn a_spin_component_needs_a_grant_for_the_model_and_none_for_the_endpoint() {
    let (net, server) = (Net::new(), JsonServer::start(model).await);
    let _llm = net.forward("llm", 80, server.port);
    let spin = SpinComponent { routes: vec!["/...".into()], ai_models: vec!["small".into()], ..Default::default() };
    let _container = start(rig(), &net, ContainerSpec { spin: Some(Arc::new(spin)), ..with_llm() }).await;
    assert_eq!(net.request(GUEST, "/infer/small/hello", "").await.1, "small:hello 3+5");
    for path in ["/infer/large/hello", "/embed/large/1"] {
        let (_, text) = net.request(GUEST, path, "").await;
        assert!(text.contains("InvalidInput") && text.contains("`ai_models`"), "{text}");
    }
}

#[tokio::test]
async fn tls_verifies_servers_with_the_cas_of_the_container() {
    let options = ServerOptions { tls_name: Some("cache"), config: "" };
    let Some(server) = Server::start_with(ServerKind::Redis, options) else { return };
    let (net, ca) = (Net::new(), server.ca_file());
    let _cache = net.forward("cache", 6379, server.port());
    let bundle = format!("/data/{}", ca.file_name().unwrap().display());
    let trusting = |args| with_env(with_data(ca.parent().unwrap(), true, args), &[("SSL_CERT_FILE", &bundle)]);
    let _container = start(rig(), &net, trusting(&[])).await;
    for (path, expected) in [
        ("/tls/cache/1", "+PONG"),
        ("/tls/other/1", "not valid for name"),
        ("/tls/-/1", "invalid server name"),
        ("/tls/cache/257", "limit of 256 TLS sessions"),
    ] {
        let (_, text) = net.request(GUEST, path, "").await;
        assert!(text.contains(expected), "{path}: {text}");
    }
    let program = load("tls3").await;
    for (spec, expected) in [
        (trusting(&["tls3", "cache"]), "+PONG"),
        (trusting(&["tls3", "other"]), "not valid for name"),
        (spec(&["tls3", "cache"]), "UnknownIssuer"),
    ] {
        let (_, text) = run(&program, spec, net.pod(3)).await;
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[tokio::test]
async fn spans_of_a_guest_join_its_request_under_its_own_name() {
    let (collector, server) = (JsonServer::start(|_, _| (200, String::new())).await, JsonServer::start(model).await);
    let settings = Settings::read(Some(&format!("http://127.0.0.1:{}", collector.port)), |_| None).unwrap().unwrap();
    let (tracer, _exporter) = Exporter::start(Settings { gather: Duration::from_millis(1), ..settings });
    let (rig, net) = (Rig::with(|config| config.spans = tracer), Net::new());
    let _llm = net.forward("llm", 80, server.port);
    let container = start(&rig, &net, with_llm()).await;
    // Requests from the node itself count as probes, which have no spans.
    let stream = net.pod(3).connect(GUEST.parse().unwrap()).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    let _driver = tokio::spawn(connection);
    let mut traced = request("/traced-infer", "");
    traced.headers_mut().insert("traceparent", format!("00-{TRACE}-00000000000000cc-01").parse().unwrap());
    let parents = sender.send_request(traced).await.unwrap().into_body().collect().await.unwrap().to_bytes();
    let find = |scope: &str| {
        let received = collector.received.lock();
        let mut resources = received.iter().flat_map(|batch| batch["resourceSpans"].as_array().unwrap());
        resources.find_map(|resource| {
            let found = resource["scopeSpans"].as_array()?.iter().find(|spans| spans["scope"]["name"] == scope)?;
            Some((resource["resource"].clone(), found["spans"][0].clone()))
        })
    };
    until(|| find("dhow").is_some() && find("shop").is_some()).await;
    let ((of_host, outer), (of_guest, span)) = (find("dhow").unwrap(), find("shop").unwrap());
    assert_eq!(of_guest, of_host);
    assert_eq!((&span["traceId"], &span["parentSpanId"]), (&json!(TRACE), &outer["spanId"]));
    assert_eq!(
        (&span["name"], &span["kind"], &span["events"][0]["name"]),
        (&json!("checkout"), &json!(3), &json!("paid"))
    );
    assert_eq!(span["status"], json!({"code": 2, "message": "declined"}));
    let attributes = json!([
        {"key": "k8s.pod.name", "value": {"stringValue": "pod-2"}},
        {"key": "k8s.container.name", "value": {"stringValue": "main"}},
        {"key": "items", "value": {"intValue": "3"}},
    ]);
    assert_eq!(span["attributes"], attributes);
    // An outgoing request is a child of the guest's span while that is open, and of the request's span afterwards.
    let outer = outer["spanId"].as_str().unwrap();
    assert_eq!(parents, format!("00-{TRACE}-00000000000000aa-01 3+5 00-{TRACE}-{outer}-01 3+5"));
    assert_eq!(output(&container), "", "nothing was dropped");
}

#[tokio::test]
async fn logs_and_lost_telemetry_appear_in_the_log() {
    let net = Net::new();
    let container = start(rig(), &net, spec(&[])).await;
    for (path, expected) in [("/log", ""), ("/metrics", "Ok(())"), ("/metrics", "Ok(())"), ("/spans/2", "")] {
        assert_eq!(net.request(GUEST, path, "").await, (200, expected.to_owned()));
    }
    let expected = [
        "ERROR shop: two\\nlines user=\"ann\" trace_id=abc",
        "WARN  wasi:otel: metrics are dropped: Dhow exports only the spans and logs of this interface",
        "WARN  wasi:otel: spans are dropped: the node was started without `--otlp-endpoint`",
    ];
    assert_eq!(output(&container).lines().collect::<Vec<_>>(), expected);
}
