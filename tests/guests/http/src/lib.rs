//! An HTTP handler whose behaviour the path chooses.

mod health;

use std::io::{Read as _, Write as _};

use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, FutureIncomingResponse, IncomingBody, IncomingRequest, IncomingResponse, Method, OutgoingBody,
    OutgoingRequest, OutgoingResponse, ResponseOutparam, Scheme,
};

struct Handler;

wasip2::http::proxy::export!(Handler);

impl wasip2::exports::http::incoming_handler::Guest for Handler {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let (path, query) = path.split_once('?').unwrap_or((&path, ""));
        match path {
            "/" => respond(out, "hello\n"),
            "/env" => respond(out, &std::env::var(query).unwrap_or_else(|_| "unset".to_owned())),
            // How many requests this instance has been asked.
            "/count" => {
                static COUNT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
                let count = COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1;
                respond(out, &count.to_string());
            }
            "/log" => {
                println!("to stdout: {query}");
                eprintln!("to stderr: {query}");
                respond(out, "logged\n");
            }
            "/panic" => panic!("as I was told"),
            // Fails after an answer that does not say how long it is, and before the end of one.
            "/last" => {
                send(out, Fields::new(), b"hello\n", None);
                panic!("as I was told");
            }
            "/cut" => {
                let response = OutgoingResponse::new(Fields::new());
                let body = response.body().expect("the body is taken once");
                ResponseOutparam::set(out, Ok(response));
                body.write().expect("the stream is taken once").write_all(b"hello\n").expect("somebody reads");
                panic!("as I was told");
            }
            "/silent" => {}
            "/scheme" => respond(out, if matches!(request.scheme(), Some(Scheme::Https)) { "https" } else { "http" }),
            "/spin" => loop {
                std::hint::spin_loop();
            },
            "/linger" => {
                respond(out, "hello\n");
                loop {
                    std::hint::spin_loop();
                }
            }
            // Responds, and then calls `query` twice.
            "/later" => {
                respond(out, "hello\n");
                fetch(query);
                fetch(query);
            }
            "/hog" => {
                let bytes = vec![1_u8; query.parse::<usize>().expect("a number") << 20];
                respond(out, &bytes.len().to_string());
            }
            "/upper" => {
                let text = read(&request.consume().expect("the body is read once"));
                respond(out, &String::from_utf8_lossy(&text).to_uppercase());
            }
            "/header" => {
                let values = request.headers().get(query);
                respond(out, &String::from_utf8_lossy(values.first().map_or(b"none", Vec::as_slice)));
            }
            "/echo" => echo(request.consume().expect("the body is read once"), out),
            "/grpc.health.v1.Health/Check" => {
                health::check(&read(&request.consume().expect("the body is read once")), out);
            }
            // Calls `query`, such as `web:80/path`, and answers with what it says.
            "/fetch" => respond(out, &fetch(query)),
            // Calls it twice, one after the other.
            "/twice" => respond(out, &(fetch(query) + &fetch(query))),
            // Calls it by gRPC, with what is asked here.
            "/relay" => relay(request.consume().expect("the body is read once"), query, out),
            _ => respond(out, "no such path\n"),
        }
    }
}

fn respond(out: ResponseOutparam, text: &str) {
    let headers = Fields::new();
    headers.append("content-length", text.len().to_string().as_bytes()).expect("a header that a guest may set");
    send(out, headers, text.as_bytes(), None);
}

fn send(out: ResponseOutparam, headers: Fields, bytes: &[u8], trailers: Option<Fields>) {
    let response = OutgoingResponse::new(headers);
    let body = response.body().expect("the body is taken once");
    ResponseOutparam::set(out, Ok(response));
    write(body, bytes, trailers);
}

fn write(body: OutgoingBody, bytes: &[u8], trailers: Option<Fields>) {
    let mut stream = body.write().expect("the stream is taken once");
    // Who reads may have gone: then there is nobody to tell.
    let _sent = stream.write_all(bytes);
    drop(stream);
    let _finished = OutgoingBody::finish(body, trailers);
}

/// Gives back what comes as it comes: the body, then its trailers.
fn echo(question: IncomingBody, out: ResponseOutparam) {
    let response = OutgoingResponse::new(Fields::new());
    let answer = response.body().expect("the body is taken once");
    ResponseOutparam::set(out, Ok(response));
    let from = question.stream().expect("the stream is taken once");
    let to = answer.write().expect("the stream is taken once");
    while let Ok(bytes) = from.blocking_read(4096) {
        if to.blocking_write_and_flush(&bytes).is_err() {
            break;
        }
    }
    drop((from, to));
    let _finished = OutgoingBody::finish(answer, trailers(question));
}

fn read(body: &IncomingBody) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut stream = body.stream().expect("the stream is taken once");
    let _read = stream.read_to_end(&mut bytes);
    bytes
}

fn trailers(body: IncomingBody) -> Option<Fields> {
    let trailers = IncomingBody::finish(body);
    trailers.subscribe().block();
    trailers.get().expect("they are there").expect("they are taken once").unwrap_or_default()
}

fn relay(question: IncomingBody, target: &str, out: ResponseOutparam) {
    let headers = Fields::new();
    headers.append("content-type", b"application/grpc").expect("a header that a guest may set");
    let request = request_to(target, Method::Post, headers);
    let body = request.body().expect("the body is taken once");
    let answer = outgoing_handler::handle(request, None).expect("a request that may be sent");
    let bytes = read(&question);
    write(body, &bytes, trailers(question));
    let answer = wait_for(answer).expect("an answer").consume().expect("the body is read once");
    let bytes = read(&answer);
    send(out, Fields::new(), &bytes, trailers(answer));
}

fn request_to(target: &str, method: Method, headers: Fields) -> OutgoingRequest {
    let (authority, path) = target.split_at(target.find('/').unwrap_or(target.len()));
    let request = OutgoingRequest::new(headers);
    request.set_method(&method).expect("a method");
    request.set_scheme(Some(&Scheme::Http)).expect("a scheme");
    request.set_authority(Some(authority)).expect("an authority");
    request.set_path_with_query(Some(path)).expect("a path");
    request
}

fn wait_for(answer: FutureIncomingResponse) -> Result<IncomingResponse, ErrorCode> {
    answer.subscribe().block();
    answer.get().expect("it is there").expect("it is taken once")
}

fn fetch(target: &str) -> String {
    let request = request_to(target, Method::Get, Fields::new());
    match outgoing_handler::handle(request, None).and_then(wait_for) {
        Ok(response) => {
            let text = read(&response.consume().expect("the body"));
            format!("{} {}", response.status(), String::from_utf8_lossy(&text))
        }
        Err(code) => format!("{code:?}"),
    }
}
