//! Tests incoming and outgoing HTTP/2, which gRPC needs, in HTTP containers.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use dhow_runtime_contract::{ContainerSpec, HttpServing};
use dhow_testing::Deadline;
use futures_util::future::join_all;
use futures_util::stream::{iter, poll_fn};
use http::{HeaderMap, HeaderValue, Request};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional, duplex};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, yield_now};

use crate::rig::{Net, Rig, idle, load, spec, start, until};

const AT: &str = "10.64.0.2:8080";
/// How a client begins: with what it speaks, and settings that name none.
const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

type Sender = SendRequest<UnsyncBoxBody<Bytes, Infallible>>;

/// A connection, and the task that carries its bytes: without that it is broken.
async fn connect(net: &Net) -> (Sender, JoinHandle<()>) {
    let mut stream = net.switch.dial_for_client(AT.parse().unwrap()).await.unwrap();
    let (near, mut far) = duplex(64 << 10);
    let carrier = tokio::spawn(async move {
        let _ended = copy_bidirectional(&mut far, &mut stream).await;
    });
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(near)).await.unwrap();
    tokio::spawn(connection);
    (sender, carrier)
}

/// What the answer to a request without a body says.
async fn get(mut sender: Sender, path: &str) -> hyper::Result<Bytes> {
    let request = Request::get(format!("http://test{path}")).header("te", "trailers");
    let answer = sender.send_request(request.body(Empty::new().boxed_unsync()).unwrap()).await?;
    Ok(answer.into_body().collect().await?.to_bytes())
}

fn trailers() -> HeaderMap {
    HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))])
}

/// A request that is given back as it comes.
struct Echo {
    parts: mpsc::Sender<Result<Frame<Bytes>, Infallible>>,
    answer: Incoming,
}

impl Echo {
    /// Waits until the answer has begun.
    async fn begin(mut sender: Sender, path: &str) -> Self {
        let (parts, mut queue) = mpsc::channel(1);
        let body = StreamBody::new(poll_fn(move |cx| queue.poll_recv(cx))).boxed_unsync();
        let request = Request::post(format!("http://test{path}")).body(body).unwrap();
        Self { parts, answer: sender.send_request(request).await.unwrap().into_body() }
    }

    async fn give(&mut self, part: Frame<Bytes>) -> Frame<Bytes> {
        self.parts.send(Ok(part)).await.unwrap();
        self.answer.frame().await.unwrap().unwrap()
    }

    async fn say(&mut self, word: &'static str) {
        assert_eq!(self.give(Frame::data(Bytes::from(word))).await.into_data().unwrap(), word);
    }

    async fn end(mut self) {
        assert_eq!(self.give(Frame::trailers(trailers())).await.into_trailers().unwrap(), trailers());
    }
}

#[tokio::test]
async fn many_streams_are_answered_at_a_time_and_to_their_end() {
    for (program, reuse, concurrency) in [("http", 1, 1), ("http", 10, 1), ("http3", 1, 1), ("http3", 100, 8)] {
        let net = Net::new();
        let spec = ContainerSpec { http: HttpServing { reuse, concurrency, ..HttpServing::default() }, ..spec(&[]) };
        let container = start(&load(program).await, spec, net.pod(2));
        container.running().await.unwrap();
        let (sender, carrier) = connect(&net).await;
        let mut calls = join_all((0..32).map(|_| Echo::begin(sender.clone(), "/echo"))).await;
        join_all(calls.iter_mut().map(|call| call.say("some"))).await;
        join_all(calls.iter_mut().map(|call| call.say("words"))).await;
        let mut last = calls.pop().unwrap();
        join_all(calls.into_iter().map(Echo::end)).await;
        // Who has begun may end, although nobody else is let in.
        container.stop(Duration::from_secs(60));
        let deadline = Deadline::new("the listener to close");
        while net.switch.dial(AT.parse().unwrap()).await.is_ok() {
            deadline.check();
            yield_now().await;
        }
        last.say("more").await;
        last.end().await;
        assert_eq!(container.wait().await.code, 0, "{program}");
        carrier.await.unwrap();
    }
}

#[tokio::test]
async fn who_asks_for_the_head_gets_no_body() {
    for program in ["http", "http3"] {
        let net = Net::new();
        let container = start(&load(program).await, spec(&[]), net.pod(2));
        container.running().await.unwrap();
        let (mut sender, carrier) = connect(&net).await;
        // With a head as long as one of HTTP/1 may be.
        let request = Request::head("http://test/").header("cookie", "x".repeat(60_000));
        let request = request.body(Empty::new().boxed_unsync()).unwrap();
        let answer = sender.send_request(request).await.unwrap();
        assert_eq!(answer.status(), 200);
        // A client takes one for a breach of the protocol.
        assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "", "{program}");
        carrier.abort();
        container.kill();
        container.wait().await;
    }
}

#[tokio::test]
async fn an_answer_that_a_trap_cuts_off_does_not_look_whole() {
    let net = Net::new();
    let spec =
        ContainerSpec { http: HttpServing { reuse: 100, concurrency: 8, ..HttpServing::default() }, ..spec(&[]) };
    let container = start(&load("http3").await, spec, net.pod(2));
    container.running().await.unwrap();
    let (sender, carrier) = connect(&net).await;
    let mut call = Echo::begin(sender, "/echo").await;
    call.say("some").await;
    let mut stream = net.switch.dial(AT.parse().unwrap()).await.unwrap();
    let begun = b"POST /echo HTTP/1.1\r\nhost: test\r\ntransfer-encoding: chunked\r\n\r\n4\r\nsome\r\n";
    stream.write_all(begun).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"4\r\nsome\r\n") {
        assert!(stream.read_buf(&mut answer).await.unwrap() > 0);
    }
    // All of them are in one instance.
    assert_eq!(net.request(AT, "/panic", "").await.0, 500);
    assert!(call.answer.frame().await.unwrap().is_err());
    let mut rest = Vec::new();
    let _ended = stream.read_to_end(&mut rest).await;
    assert_eq!(rest, b"", "not even the end of the last chunk");
    carrier.abort();
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn guests_call_other_containers_by_grpc() {
    for program in ["http", "http3"] {
        let net = Net::new();
        let callee = start(&load("http").await, spec(&[]), net.pod(3));
        let caller = start(&load(program).await, spec(&[]), net.pod(2));
        callee.running().await.unwrap();
        caller.running().await.unwrap();
        let (mut sender, carrier) = connect(&net).await;
        for (path, question, answer) in [
            ("/echo", &b"some words"[..], &b"some words"[..]),
            ("/grpc.health.v1.Health/Check", &[0; 5], &[0, 0, 0, 0, 2, 8, 1]),
        ] {
            let body = iter([Frame::data(Bytes::from(question)), Frame::trailers(trailers())].map(Ok));
            let request = Request::post(format!("http://test/relay?10.64.0.3:8080{path}"));
            let request = request.body(StreamBody::new(body).boxed_unsync()).unwrap();
            let said = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
            assert_eq!(said.trailers(), Some(&trailers()), "{program} {path}");
            assert_eq!(said.to_bytes(), answer, "{program} {path}");
        }
        // A guest that can listen and speak at a time is answered before it has said all.
        if program == "http3" {
            let mut call = Echo::begin(sender, "/relay?10.64.0.3:8080/echo").await;
            call.say("some").await;
            call.say("words").await;
            call.end().await;
        }
        carrier.abort();
        for container in [caller, callee] {
            container.kill();
            container.wait().await;
        }
    }
}

#[tokio::test]
async fn a_guest_ends_soon_after_its_stream_and_all_after_their_connection() {
    let net = Net::new();
    let rig = Rig::with(|config| config.linger_max = Duration::from_millis(20));
    let http = HttpServing { later_work_max_ms: 20, ..HttpServing::default() };
    let container = rig.start(&rig.load("http").await, ContainerSpec { http, ..spec(&[]) }, net.pod(2));
    container.running().await.unwrap();
    let callee = net.pod(3);
    let listener = callee.listen("0.0.0.0:7000".parse().unwrap(), 1).unwrap();
    let (sender, carrier) = connect(&net).await;
    let mut other = Echo::begin(sender.clone(), "/echo").await;
    // A client that waits no longer resets its stream. What its guest has called sees that it goes.
    let call = tokio::spawn(get(sender.clone(), "/fetch?10.64.0.3:7000/"));
    let mut called = listener.accept().await.unwrap();
    call.abort();
    let _ended = called.read_to_end(&mut Vec::new()).await;
    other.say("still here").await;
    // One that goes on after its answer has an end as well, long before that of the connection.
    assert_eq!(get(sender.clone(), "/linger").await.unwrap(), "hello\n");
    other.end().await;
    idle(&container).await;
    let spinning = tokio::spawn(get(sender, "/spin"));
    until(|| container.usage().memory_bytes > 0).await;
    carrier.abort();
    assert!(spinning.await.unwrap().is_err());
    idle(&container).await;
    container.kill();
    container.wait().await;
}

#[tokio::test]
async fn a_port_speaks_what_its_client_begins_with() {
    let net = Net::new();
    let container = start(&load("http").await, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let begin = async |bytes: &[u8]| {
        let mut stream = net.switch.dial(AT.parse().unwrap()).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream
    };
    // One falls silent, and two send the rest when others have been answered.
    let mut silent = begin(&BEGINNING[..12]).await;
    let mut second = begin(&BEGINNING[..1]).await;
    let mut first = begin(b"P").await;
    assert_eq!(net.request(AT, "/upper", "text").await, (200, "TEXT".to_owned()));
    let (sender, carrier) = connect(&net).await;
    assert_eq!(get(sender, "/header?te").await.unwrap(), "trailers");
    first.write_all(b"UT / HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    first.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("hello\n"), "{answer}");
    second.write_all(&BEGINNING[1..20]).await.unwrap();
    second.write_all(&BEGINNING[20..]).await.unwrap();
    let mut frame = [0; 9];
    second.read_exact(&mut frame).await.unwrap();
    assert_eq!(frame[3], BEGINNING[27], "a server begins with its settings, too");
    // Neither who has not begun nor who does not hear that it shall go keeps the container from its end.
    container.stop(Duration::from_secs(60));
    assert_eq!(container.wait().await.code, 0);
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
    carrier.await.unwrap();
}
