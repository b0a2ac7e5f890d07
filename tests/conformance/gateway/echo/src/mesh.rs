//! The server of the mesh tests (`echo-advanced`), which describes each HTTP request or gRPC call in `Key=value` lines.

use std::io;

use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::Incoming;

use crate::serve::{self, Answer, Link};
use crate::web::canonical;
use crate::{grpc, variable};

/// The gRPC method that the client calls.
pub const METHOD: &str = "/proto.EchoTestService/Echo";

/// Opens the ports of `--port=N` and `--grpc=N`. No test uses those of `--tls=N` and `--tcp=N`, which stay closed.
pub async fn start(args: &[String]) -> io::Result<()> {
    let ports =
        |flag: &str| -> Vec<u16> { args.iter().filter_map(|arg| arg.strip_prefix(flag)?.parse().ok()).collect() };
    for port in ports("--port=").into_iter().filter(|port| !ports("--tls=").contains(port)) {
        serve::listen(port, None, |stream, link| serve::http1(stream, link, answer_http)).await?;
    }
    for port in ports("--grpc=") {
        serve::listen(port, None, |stream, link| serve::http2(stream, link, answer_grpc)).await?;
    }
    Ok(())
}

async fn answer_http(request: Request<Incoming>, link: Link) -> Answer {
    serve::text(200, describe(&request, &link))
}

async fn answer_grpc(request: Request<Incoming>, link: Link) -> Answer {
    if request.uri().path() != METHOD {
        return grpc::unimplemented();
    }
    // The tests read the status of a successful call from its message.
    let description = describe(&request, &link) + "StatusCode=200\n";
    request.into_body().collect().await.map_err(io::Error::other)?;
    grpc::reply(&grpc::field(1, description))
}

fn describe(request: &Request<Incoming>, link: &Link) -> String {
    let (host, pod, port) = (serve::host(request), variable("HOSTNAME"), link.port);
    let (method, url, version) = (request.method(), request.uri(), request.version());
    let headers = request.headers().iter().filter(|(name, _)| *name != "host").map(|(name, value)| {
        format!("RequestHeader={}:{}\n", canonical(name.as_str()), String::from_utf8_lossy(value.as_bytes()))
    });
    let headers: String = headers.collect();
    format!("ServicePort={port}\nHost={host}\nURL={url}\nMethod={method}\nProto={version:?}\nHostname={pod}\n{headers}")
}
