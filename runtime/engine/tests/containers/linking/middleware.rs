//! Tests the middleware of a Spin trigger.

use dhow_runtime_contract::bundle::{Inherits, Middleware, with_dependencies};

use crate::rig::{Net, guests, rig, spec, start};

/// Passes each request on, and sets the status of its response.
fn set_status(status: u16) -> Vec<u8> {
    let text = include_str!("middleware.wat").replace("STATUS", &status.to_string());
    wat::parse_str(text).unwrap()
}

#[tokio::test]
async fn the_first_middleware_is_the_outermost() {
    let handler = std::fs::read(guests().join("http3.wasm")).unwrap();
    let files = [set_status(201), set_status(202)];
    let middleware = files.each_ref().map(|wasm| Middleware { inherits: Inherits::Only(Vec::new()), wasm });
    let program = rig().load_bytes(&with_dependencies(&handler, &[], &middleware)).await.unwrap();
    let net = Net::new();
    let container = start(&program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let (status, body) = net.request("10.64.0.2:8080", "/", "").await;
    assert_eq!((status, body.is_empty()), (201, false), "{body}");

    let older = std::fs::read(guests().join("http.wasm")).unwrap();
    let error = dhow_engine::check(&with_dependencies(&older, &[], &middleware)).unwrap_err().to_string();
    assert!(error.contains("the component does not export `wasi:http/handler@0.3.0`"), "{error}");
}
