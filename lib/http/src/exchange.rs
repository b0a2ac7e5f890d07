//! Requests over a stream that is already connected.

use crate::{Error, Guarded};
use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response, Uri};
use http_body::Body;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::pin::{Pin, pin};
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

type Handshake = Pin<Box<dyn Future<Output = Result<(Sender, Connection), hyper::Error>> + Send>>;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Sends requests over one connection.
#[derive(Debug)]
pub struct Sender(Guarded<http1::SendRequest<UnsyncBoxBody<Bytes, BoxError>>>);

impl Sender {
    /// Sends a request and waits for the head of its response.
    pub fn send_request<B>(
        &mut self,
        request: Request<B>,
    ) -> impl Future<Output = hyper::Result<Response<Incoming>>> + Send + use<B>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        self.0.with(|it| it.send_request(request.map(|body| body.map_err(Into::into).boxed_unsync())))
    }

    /// Waits until the connection can take a request. Fails if it is closed.
    pub async fn ready(&mut self) -> hyper::Result<()> {
        self.0.with(http1::SendRequest::ready).await
    }

    /// Returns whether the connection can take a request now.
    pub fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    /// Returns whether the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Does a connection's I/O until it is closed or upgraded. Requests make progress only while it is polled.
pub type Connection = Pin<Box<dyn Future<Output = Result<(), hyper::Error>> + Send>>;

/// Sends one request and reads a response body of at most `limit` bytes.
pub async fn exchange<S, B>(stream: S, request: Request<B>, limit: usize) -> Result<Response<Bytes>, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    exchange_with(stream, request, |response| collect(response, limit)).await?
}

/// Sends one request and passes the response to `read`. The connection is closed when `read` returns.
pub async fn exchange_with<S, B, F: Future>(
    stream: S,
    mut request: Request<B>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    to_origin_form(&mut request);
    send(stream, request, read).await
}

/// Starts HTTP/1.1 on a stream, with upgrades enabled. The caller drives the [`Connection`], usually in a task.
pub fn handshake(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Handshake {
    handshake_erased(Box::new(stream))
}

/// Streams and bodies are boxed, because hyper's client is compiled once for each pair of their types.
fn handshake_erased(stream: Box<dyn Stream>) -> Handshake {
    Box::pin(async move {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let (sender, connection) = Guarded::new(sender, Box::pin(connection.with_upgrades()));
        Ok((Sender(sender), connection))
    })
}

/// Reduces an absolute URI to its path and query, and moves its authority to the `Host` header unless that is set.
pub fn to_origin_form<B>(request: &mut Request<B>) {
    set_host(request);
    *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
}

pub(crate) fn set_host<B>(request: &mut Request<B>) {
    if let Some(host) = request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        request.headers_mut().entry(HOST).or_insert(host);
    }
}

/// Like [`exchange_with`], but leaves the request target as it is.
pub(crate) async fn send<S, B, F: Future>(
    stream: S,
    request: Request<B>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let (mut sender, connection) = handshake(stream).await?;
    let mut response = pin!(async {
        let response = sender.send_request(request).await?;
        Ok(read(response).await)
    });
    tokio::select! {
        output = &mut response => output,
        // A broken connection also fails the request or its body, which reports the error.
        _ended = connection => response.await,
    }
}

pub(crate) async fn collect(response: Response<Incoming>, limit: usize) -> Result<Response<Bytes>, Error> {
    let (parts, mut body) = response.into_parts();
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        if data.len() > limit - bytes.len() {
            return Err(Error::TooLarge { limit });
        }
        bytes.extend_from_slice(&data);
    }
    Ok(Response::from_parts(parts, bytes.into()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use http_body_util::Empty;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    pub(crate) fn get(uri: &str) -> Request<Empty<Bytes>> {
        Request::get(uri).body(Empty::new()).unwrap()
    }

    /// Reads a request head, writes `response` and returns the head.
    pub(crate) async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(response.as_bytes()).await.unwrap();
        String::from_utf8(head).unwrap()
    }

    #[tokio::test]
    async fn a_body_is_read_whole_up_to_the_limit() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nabcd", "abcd"),
            ("HTTP/1.1 500 Oops\r\n\r\nabc", "abc"),
            ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n", "too large"),
            ("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nab", "broken"),
            ("", "broken"),
        ] {
            let (near, far) = duplex(1024);
            let (result, head) = tokio::join!(exchange(near, get("https://a.test:8/b?c"), 4), respond(far, response));
            assert_eq!(head, "GET /b?c HTTP/1.1\r\nhost: a.test:8\r\n\r\n");
            let outcome = match result {
                Ok(response) => response.into_body(),
                Err(Error::TooLarge { limit: 4 }) => "too large".into(),
                Err(Error::Http(_)) => "broken".into(),
                Err(error) => panic!("{error}"),
            };
            assert_eq!(outcome, expected, "{response:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_can_be_upgraded() {
        let (near, far) = duplex(1024);
        let (mut sender, connection) = handshake(near).await.unwrap();
        tokio::spawn(connection);
        let switching = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: x\r\n\r\nraw";
        let (response, _) = tokio::join!(sender.send_request(get("/")), respond(far, switching));
        let mut rest = String::new();
        TokioIo::new(hyper::upgrade::on(response.unwrap()).await.unwrap()).read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "raw");
    }
}
