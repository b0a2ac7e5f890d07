//! Tests the export of spans to a collector.
#![allow(clippy::unwrap_used)]

use dhow_spans::{Exporter, Owner, Settings, Tracer};
use flate2::read::GzDecoder;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// Stands for status 200 with more rejected spans than were sent.
const REJECTS: u16 = 0;

/// A collector that answers with these statuses in turn. Gives its port, and what it is sent.
async fn collector(mut statuses: Vec<u16>) -> (u16, mpsc::UnboundedReceiver<(String, Value)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, (told, heard)) = (listener.local_addr().unwrap().port(), mpsc::unbounded_channel());
    tokio::spawn(async move {
        statuses.reverse();
        while let Some(status) = statuses.pop() {
            let (stream, _) = listener.accept().await.unwrap();
            let told = told.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let told = told.clone();
                async move {
                    let place = format!("{} {:?}", request.uri(), request.headers().get("x-key"));
                    let is_gzip = request.headers().get("content-encoding").is_some_and(|value| value == "gzip");
                    let body = request.into_body().collect().await.unwrap().to_bytes();
                    let body = match is_gzip {
                        true => json!({"gzip": serde_json::from_reader::<_, Value>(GzDecoder::new(&*body)).unwrap()}),
                        false => serde_json::from_slice(&body).unwrap(),
                    };
                    told.send((place, body)).unwrap();
                    let (status, answer) = match status {
                        REJECTS => (200, r#"{"partialSuccess":{"rejectedSpans":"91"}}"#),
                        status => (status, ""),
                    };
                    let mut response = Response::new(Full::<Bytes>::from(answer));
                    *response.status_mut() = StatusCode::from_u16(status).unwrap();
                    Ok::<_, Infallible>(response)
                }
            });
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.unwrap();
        }
    });
    (port, heard)
}

fn settings(port: u16) -> Settings {
    let variable = |name: &str| match name {
        "OTEL_EXPORTER_OTLP_HEADERS" => Some("x-key=secret".to_owned()),
        "OTEL_RESOURCE_ATTRIBUTES" => Some("service.name=a,deployment.environment.name=test".to_owned()),
        _ => None,
    };
    let settings = Settings::read(Some(&format!("http://127.0.0.1:{port}")), variable).unwrap().unwrap();
    Settings { gather: Duration::from_millis(1), ..settings }
}

fn owner() -> Owner {
    Owner { namespace: "shop".to_owned(), name: "web".to_owned() }
}

/// Waits until so many spans have been sent and dropped.
async fn until(tracer: &Tracer, exported: u64, dropped: u64) {
    let deadline = dhow_testing::Deadline::new("the spans to be exported or dropped");
    loop {
        deadline.check();
        let counts = tracer.counts().unwrap();
        assert!(counts.exported <= exported && counts.dropped <= dropped, "{counts:?}");
        if (counts.exported, counts.dropped) == (exported, dropped) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_collector_is_told_of_requests_in_its_own_form() {
    let (port, mut heard) = collector(vec![200]).await;
    let (tracer, exporter) = Exporter::start(settings(port));
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let request = Request::get("/cart/7?card=1234").header("traceparent", format!("00-{trace}-b7ad6b7169203331-01"));
    let mut request = request.body(()).unwrap();
    let mut span = tracer.begin(&mut request).unwrap();
    span.name("GET /cart");
    span.end(owner(), 503);
    let (place, told) = heard.recv().await.unwrap();
    assert_eq!(place, "/v1/traces Some(\"secret\")");
    let all = &told["resourceSpans"][0];
    let attribute = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
    assert_eq!(
        all["resource"]["attributes"],
        json!([
            attribute("service.name", "web"),
            attribute("service.namespace", "shop"),
            attribute("k8s.namespace.name", "shop"),
            attribute("deployment.environment.name", "test"),
        ])
    );
    let span = &all["scopeSpans"][0]["spans"][0];
    assert_eq!(span["attributes"][1], attribute("url.path", "/cart/7"), "the query is for nobody else");
    let sent = request.headers()["traceparent"].to_str().unwrap().split('-').nth(2).unwrap();
    for (field, expected) in [
        ("traceId", json!(trace)),
        ("spanId", json!(sent)),
        ("parentSpanId", json!("b7ad6b7169203331")),
        ("name", json!("GET /cart")),
        ("kind", json!(2)),
        ("status", json!({"code": 2})),
    ] {
        assert_eq!(span[field], expected, "{field}");
    }
    let time = |field: &str| span[field].as_str().unwrap().parse::<u64>().unwrap();
    assert!(time("startTimeUnixNano") <= time("endTimeUnixNano"));
    until(&tracer, 1, 0).await;
    exporter.stop().await;
}

#[tokio::test]
async fn what_a_collector_refuses_is_counted_and_a_busy_one_is_asked_again() {
    // The pause of a second before the second attempt is the only wait.
    let (port, mut heard) = collector(vec![400, 503, 200, REJECTS]).await;
    let (tracer, exporter) = Exporter::start(settings(port));
    let begin = || tracer.begin(&mut Request::new(())).unwrap();
    begin().end(owner(), 200);
    until(&tracer, 0, 1).await;
    begin().end(owner(), 200);
    until(&tracer, 1, 1).await;
    let mut bodies = Vec::new();
    while let Ok((_, body)) = heard.try_recv() {
        bodies.push(body);
    }
    assert!(bodies.len() == 3 && bodies[1] == bodies[2]);
    begin().end(owner(), 200);
    until(&tracer, 1, 2).await;
    exporter.stop().await;
}

#[tokio::test]
async fn a_collector_that_is_gone_disturbs_nothing() {
    let gone = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap().port();
    let (tracer, exporter) = Exporter::start(settings(gone));
    for _ in 0..10_000 {
        tracer.begin(&mut Request::new(())).unwrap().end(owner(), 200);
    }
    assert!(tracer.counts().unwrap().dropped >= 10_000 - 2048);
    exporter.stop().await;
}

#[tokio::test]
async fn the_variables_for_traces_apply_and_the_server_has_an_address_and_a_port() {
    let (port, mut heard) = collector(vec![200]).await;
    let variable = |name: &str| match name {
        "OTEL_EXPORTER_OTLP_HEADERS" => Some("x-key=all".to_owned()),
        "OTEL_EXPORTER_OTLP_TRACES_HEADERS" => Some("x-key=traces".to_owned()),
        "OTEL_EXPORTER_OTLP_COMPRESSION" => Some("gzip".to_owned()),
        _ => None,
    };
    let settings = Settings::read(Some(&format!("http://127.0.0.1:{port}")), variable).unwrap().unwrap();
    let (tracer, exporter) = Exporter::start(Settings { gather: Duration::from_millis(1), ..settings });
    let mut request = Request::get("https://[2001:db8::1]:8443/").body(()).unwrap();
    tracer.begin(&mut request).unwrap().end(owner(), 200);
    let (place, told) = heard.recv().await.unwrap();
    assert_eq!(place, "/v1/traces Some(\"traces\")");
    let attributes = told["gzip"]["resourceSpans"][0]["scopeSpans"][0]["spans"][0]["attributes"].as_array().unwrap();
    for (key, value) in [
        ("url.scheme", json!({"stringValue": "https"})),
        ("server.address", json!({"stringValue": "2001:db8::1"})),
        ("server.port", json!({"intValue": "8443"})),
    ] {
        assert!(attributes.contains(&json!({"key": key, "value": value})), "{key}: {attributes:?}");
    }
    exporter.stop().await;
}
