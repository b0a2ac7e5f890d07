//! The template of the programs of `benches/src/programs.rs`: an HTTP handler that answers `GET /<number>` with the
//! result of [`compute`] as JSON.

use std::io::Write as _;
use wasip2::http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam};

struct App;

wasip2::http::proxy::export!(App);

impl wasip2::exports::http::incoming_handler::Guest for App {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let input = path.trim_start_matches('/').parse().unwrap_or(0);
        let host = std::env::var("HOSTNAME").unwrap_or_default();
        let text = format!("{{\"host\":{host:?},\"input\":{input},\"result\":{}}}\n", compute(input));

        let headers = Fields::new();
        headers.append("content-type", b"application/json").expect("a valid header");
        headers.append("content-length", text.len().to_string().as_bytes()).expect("a valid header");
        let response = OutgoingResponse::new(headers);
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        let mut stream = body.write().expect("the stream is taken once");
        // The client may have gone.
        let _sent = stream.write_all(text.as_bytes());
        drop(stream);
        let _finished = OutgoingBody::finish(body, None);
    }
}

/// A placeholder. The generator finds it by its constant and replaces its body.
#[inline(never)]
fn compute(input: u64) -> u64 {
    std::hint::black_box(input ^ 0x5eed_c0de_5eed_c0de)
}
