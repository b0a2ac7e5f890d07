//! A Spin handler that is built for `wasm32-wasip1`, and so is a core module with type metadata.

extern crate spin5 as spin_sdk;

use spin_sdk::http::{Request, Response};

#[spin_sdk::http_component]
fn handle(request: Request) -> Response {
    println!("handling {}", request.path());
    let name = std::env::var("NAME").unwrap_or_default();
    Response::new(200, format!("{name} {}", String::from_utf8_lossy(request.body())))
}
