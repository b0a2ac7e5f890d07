//! An HTTP handler that opens the default key-value store and reads one key: `GET /<key>` answers 200 if it exists.

use wasip2::http::types::{Fields, IncomingRequest, OutgoingResponse, ResponseOutparam};

wit_bindgen::generate!({
    path: "../../wit/deps/keyvalue.wit",
    inline: "package bench:lookup; world lookup { import wasi:keyvalue/store@0.2.0-draft2; }",
    generate_all,
});

struct Lookup;

wasip2::http::proxy::export!(Lookup);

impl wasip2::exports::http::incoming_handler::Guest for Lookup {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let store = wasi::keyvalue::store::open("default").expect("the store opens");
        let value = store.get(path.trim_start_matches('/')).expect("the store is readable");
        let response = OutgoingResponse::new(Fields::new());
        response.set_status_code(if value.is_some() { 200 } else { 404 }).expect("a valid status");
        ResponseOutparam::set(out, Ok(response));
    }
}
