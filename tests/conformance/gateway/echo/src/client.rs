//! The `client` command that the mesh tests run in a Pod: `client URL [--method=M] [--count=N] [-H NAME:VALUE]...`
//!
//! The URL's scheme is `http` or `grpc`. All requests share a connection, so weights must apply to each request.

use std::error::Error;
use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use crate::web::canonical;
use crate::{grpc, mesh};

/// The time limit of one request, including its response.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

enum Connection {
    Http(http1::SendRequest<Full<Bytes>>),
    Grpc(http2::SendRequest<Full<Bytes>>),
}

pub async fn run(args: &[String]) -> io::Result<()> {
    send_all(args).await.map_err(io::Error::other)
}

async fn send_all(args: &[String]) -> Fallible<()> {
    let uri: Uri = args.first().ok_or("the URL is missing")?.parse()?;
    let mut connection = Connection::open(&uri).await?;
    for number in 0..option(args, "--count=").map_or(Ok(1_u32), str::parse)? {
        println!("[{number}] Url={uri}");
        tokio::time::timeout(REQUEST_TIME_MAX, connection.exchange(&uri, args, number)).await??;
        println!();
    }
    Ok(())
}

fn option<'a>(args: &'a [String], prefix: &str) -> Option<&'a str> {
    args.iter().find_map(|arg| arg.strip_prefix(prefix))
}

impl Connection {
    async fn open(uri: &Uri) -> Fallible<Connection> {
        // Tokio resolves names on another thread, and WASI has only one.
        let addresses = (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80)).to_socket_addrs()?;
        let stream = TokioIo::new(TcpStream::connect(addresses.as_slice()).await?);
        match uri.scheme_str() {
            Some("http") => {
                let (sender, driver) = http1::handshake(stream).await?;
                tokio::spawn(driver);
                Ok(Connection::Http(sender))
            }
            Some("grpc") => {
                let (sender, driver) = http2::handshake(TokioExecutor::new(), stream).await?;
                tokio::spawn(driver);
                Ok(Connection::Grpc(sender))
            }
            _ => Err("the URL's scheme must be `http` or `grpc`".into()),
        }
    }

    /// Sends one request and prints its response.
    async fn exchange(&mut self, uri: &Uri, args: &[String], number: u32) -> Fallible<()> {
        let mut host = uri.authority().map_or("", |authority| authority.as_str());
        let mut request = Request::builder();
        for (name, value) in args.windows(2).filter(|pair| pair[0] == "-H").filter_map(|pair| pair[1].split_once(':')) {
            if name.eq_ignore_ascii_case("host") {
                host = value;
            } else {
                request = request.header(name, value);
            }
        }
        let body = match self {
            Connection::Http(sender) => {
                let target = uri.path_and_query().map_or("/", |target| target.as_str());
                let request =
                    request.method(option(args, "--method=").unwrap_or("GET")).uri(target).header("host", host);
                sender.ready().await?;
                read_http(sender.send_request(request.body(Full::default())?).await?, number).await?
            }
            Connection::Grpc(sender) => {
                let request = request.method("POST").uri(format!("http://{host}{}", mesh::METHOD));
                let request = request.header("content-type", grpc::CONTENT_TYPE).header("te", "trailers");
                sender.ready().await?;
                read_grpc(sender.send_request(request.body(grpc::frame(&[]).into())?).await?).await?
            }
        };
        String::from_utf8_lossy(&body).lines().for_each(|line| println!("[{number} body] {line}"));
        Ok(())
    }
}

/// Prints the status and the headers, and returns the body.
async fn read_http(response: Response<Incoming>, number: u32) -> Fallible<Bytes> {
    println!("[{number}] StatusCode={}", response.status().as_u16());
    for (name, value) in response.headers() {
        println!("[{number}] ResponseHeader={}:{}", canonical(name.as_str()), value.to_str()?);
    }
    Ok(response.into_body().collect().await?.to_bytes())
}

/// Returns the message of a successful call.
async fn read_grpc(response: Response<Incoming>) -> Fallible<Bytes> {
    let (head, body) = response.into_parts();
    let body = body.collect().await?;
    let status = body.trailers().unwrap_or(&head.headers).get("grpc-status");
    if status.is_none_or(|status| status != "0") {
        return Err(format!("the call failed with HTTP status {} and gRPC status {status:?}", head.status).into());
    }
    let framed = body.to_bytes();
    Ok(framed.slice_ref(grpc::only_field(&framed).ok_or("the response has no message")?))
}
