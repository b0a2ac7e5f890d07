//! A handler that never frees its requests. `/fields` also hoards headers, and `/large` has a response of 1 MiB.

use std::mem::forget;

use wasip2::http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam};

struct Handler;

wasip2::http::proxy::export!(Handler);

impl wasip2::exports::http::incoming_handler::Guest for Handler {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        forget(request);
        if path == "/fields" {
            let entries = [("x".repeat(60 << 10), Vec::new())];
            (0..2000).for_each(|_| forget(Fields::from_list(&entries)));
        }
        let response = OutgoingResponse::new(Fields::new());
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        if path == "/large" {
            let stream = body.write().expect("the stream is taken once");
            stream.write(&vec![0; stream.check_write().expect("a client") as usize]).expect("a client");
        }
        OutgoingBody::finish(body, None).expect("no length is stated");
    }
}
