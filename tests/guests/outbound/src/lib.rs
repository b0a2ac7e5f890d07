//! An HTTP handler that uses Spin's LLM interface, `wasi:tls` or `wasi:otel`, as the words of its path say.

wit_bindgen::generate!({
    path: ["../../../wit", "src/imports.wit"],
    world: "dhow:outbound/outbound",
    with: {
        "wasi:io/error@0.2.12": wasip2::io::error,
        "wasi:io/poll@0.2.12": wasip2::io::poll,
        "wasi:io/streams@0.2.12": wasip2::io::streams,
        "wasi:clocks/wall-clock@0.2.12": wasip2::clocks::wall_clock,
    },
    generate_all,
});

use std::net::{SocketAddr, ToSocketAddrs};

use spin7::llm::{self, EmbeddingModel, InferencingModel, InferencingParams};
use wasi::otel::types::{InstrumentationScope, KeyValue, Resource};
use wasi::otel::{logs, metrics, tracing};
use wasi::tls::types::{ClientConnection, ClientHandshake};
use wasip2::clocks::wall_clock;
use wasip2::http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam};
use wasip2::io::streams::{InputStream, OutputStream};
use wasip2::sockets::network::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress};
use wasip2::sockets::tcp::TcpSocket;
use wasip2::sockets::{instance_network, tcp_create_socket};

struct Handler;

wasip2::http::proxy::export!(Handler);

impl wasip2::exports::http::incoming_handler::Guest for Handler {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let text = match path.split('/').skip(1).collect::<Vec<_>>()[..] {
            ["infer", model, prompt] => infer(model, prompt),
            ["infer-bytes", count] => infer("any", &"x".repeat(number(count))),
            ["infer-with-options", model] => {
                let params = InferencingParams {
                    max_tokens: 7,
                    repeat_penalty: 1.5,
                    repeat_penalty_last_n_token_count: 8,
                    temperature: 0.25,
                    top_k: 9,
                    top_p: 0.5,
                };
                let result = llm::infer_with_options(InferencingModel::Other(model), "hi", params);
                result.map_or_else(|error| format!("{error:?}"), |result| result.text)
            }
            ["embed", model, count] => {
                match llm::generate_embeddings(EmbeddingModel::Other(model), &vec!["text".to_owned(); number(count)]) {
                    Ok(result) => format!("{:?} {}", result.embeddings, result.usage.prompt_token_count),
                    Err(error) => format!("{error:?}"),
                }
            }
            ["tls", name, count] => ping(name, number(count)).unwrap_or_else(|error| error),
            ["spans", count] => (0..number(count)).map(|_| traced(String::new)).collect(),
            ["traced-infer"] => traced(|| infer("any", "trace")) + " " + &infer("any", "trace"),
            ["log"] => log(),
            ["metrics"] => {
                let resource = Resource { attributes: Vec::new(), schema_url: None };
                format!("{:?}", metrics::export(&metrics::ResourceMetrics { resource }))
            }
            _ => panic!("unknown path {path}"),
        };
        let response = OutgoingResponse::new(Fields::new());
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        std::io::Write::write_all(&mut body.write().expect("the stream is taken once"), text.as_bytes())
            .expect("write");
        OutgoingBody::finish(body, None).expect("finish");
    }
}

fn number(text: &str) -> usize {
    text.parse().expect("a number")
}

fn infer(model: &str, prompt: &str) -> String {
    match llm::infer(InferencingModel::Other(model), prompt) {
        Ok(result) => {
            format!("{} {}+{}", result.text, result.usage.prompt_token_count, result.usage.generated_token_count)
        }
        Err(error) => format!("{error:?}"),
    }
}

/// A TLS session. Its fields are dropped in order, children first.
struct Session {
    input: InputStream,
    output: OutputStream,
    _connection: ClientConnection,
    _socket: TcpSocket,
}

/// Opens `count` sessions to the Redis server `cache`, and sends `PING` on the last one.
fn ping(name: &str, count: usize) -> Result<String, String> {
    let sessions = (0..count).map(|_| connect(name)).collect::<Result<Vec<_>, _>>()?;
    let Session { input, output, .. } = sessions.last().expect("at least one session");
    output.blocking_write_and_flush(b"PING\r\n").expect("write");
    Ok(String::from_utf8(input.blocking_read(64).expect("read")).expect("text"))
}

fn connect(name: &str) -> Result<Session, String> {
    let socket = tcp_create_socket::create_tcp_socket(IpAddressFamily::Ipv4).expect("a socket");
    let Some(SocketAddr::V4(to)) = "cache:6379".to_socket_addrs().expect("a name").next() else { panic!("no IPv4") };
    let to = IpSocketAddress::Ipv4(Ipv4SocketAddress { address: to.ip().octets().into(), port: to.port() });
    socket.start_connect(&instance_network::instance_network(), to).expect("connect");
    socket.subscribe().block();
    let (input, output) = socket.finish_connect().expect("connect");
    let handshake = ClientHandshake::finish(ClientHandshake::new(name, input, output));
    handshake.subscribe().block();
    let result = handshake.get().expect("it is ready").expect("it is taken once");
    let (connection, input, output) = result.map_err(|error| error.to_debug_string())?;
    Ok(Session { input, output, _connection: connection, _socket: socket })
}

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: value.to_owned() }
}

fn scope() -> InstrumentationScope {
    InstrumentationScope { name: "shop".to_owned(), version: None, schema_url: None, attributes: Vec::new() }
}

/// Does the work in a child of the request's span, which claims to be of another Pod.
fn traced(work: impl FnOnce() -> String) -> String {
    let outer = tracing::outer_span_context();
    let mut context = tracing::SpanContext { span_id: "00000000000000aa".to_owned(), ..outer.clone() };
    if outer.trace_id.bytes().all(|digit| digit == b'0') {
        context.trace_id = format!("{:032x}", 1);
    }
    let start_time = wall_clock::now();
    tracing::on_start(&context);
    let result = work();
    tracing::on_end(&tracing::SpanData {
        span_context: context,
        parent_span_id: outer.span_id,
        span_kind: tracing::SpanKind::Client,
        name: "checkout".to_owned(),
        start_time,
        end_time: wall_clock::now(),
        attributes: vec![pair("items", "3"), pair("k8s.pod.name", "\"other\"")],
        events: vec![tracing::Event { name: "paid".to_owned(), time: start_time, attributes: Vec::new() }],
        links: Vec::new(),
        status: tracing::Status::Error("declined".to_owned()),
        instrumentation_scope: scope(),
        dropped_attributes: 0,
        dropped_events: 0,
        dropped_links: 0,
    });
    result
}

fn log() -> String {
    logs::on_emit(&logs::LogRecord {
        timestamp: None,
        observed_timestamp: None,
        severity_text: None,
        severity_number: Some(17),
        body: Some(r#""two\nlines""#.to_owned()),
        attributes: Some(vec![pair("user", "\"ann\"")]),
        event_name: None,
        resource: None,
        instrumentation_scope: Some(scope()),
        trace_id: Some("abc".to_owned()),
        span_id: None,
        trace_flags: None,
    });
    String::new()
}
