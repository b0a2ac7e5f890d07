//! A handler of Spin's MQTT trigger. It has the Service `store`, which runs the guest `sql5`, insert each message into
//! the table `readings`. The messages `out-of-bounds` and `recurse` make it trap.

use std::hint::black_box;

use wasip2::http::outgoing_handler;
use wasip2::http::types::{ErrorCode, Fields, Method, OutgoingBody, OutgoingRequest, Scheme};

wit_bindgen::generate!({ path: "../mqtt/src/trigger.wit", world: "handler" });

struct Handler;

export!(Handler);

impl Guest for Handler {
    fn handle_message(message: Vec<u8>, _: Metadata) -> Result<(), Error> {
        match &*String::from_utf8_lossy(&message) {
            // SAFETY: the address is beyond the linear memory, so the load traps.
            "out-of-bounds" => println!("{}", unsafe { black_box(0xf000_0000_usize as *const u8).read_volatile() }),
            "recurse" => println!("{}", recurse(0)),
            text => {
                let script = format!("execute INSERT INTO readings VALUES ('{}')", text.replace('\'', "''"));
                println!("status {}", post(&script).map_err(|code| Error::Other(code.to_string()))?);
            }
        }
        Ok(())
    }
}

/// Keeps nothing in the linear memory, so that the native stack overflows.
fn recurse(depth: u32) -> u32 {
    if depth == u32::MAX { 1 } else { recurse(depth + 1).rotate_left(depth) ^ depth }
}

fn post(text: &str) -> Result<u16, ErrorCode> {
    let request = OutgoingRequest::new(Fields::new());
    request.set_method(&Method::Post).expect("the method is valid");
    request.set_scheme(Some(&Scheme::Http)).expect("the scheme is valid");
    request.set_authority(Some("store")).expect("the authority is valid");
    request.set_path_with_query(Some("/pg4")).expect("the path is valid");
    let body = request.body().expect("the body is taken once");
    let response = outgoing_handler::handle(request, None)?;
    let written = body.write().expect("the stream is taken once").blocking_write_and_flush(text.as_bytes());
    written.map_err(|_| ErrorCode::ConnectionTerminated)?;
    OutgoingBody::finish(body, None)?;
    response.subscribe().block();
    Ok(response.get().expect("the response is ready").expect("it is taken once")?.status())
}
