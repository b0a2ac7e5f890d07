//! The `GrpcEcho` service, whose methods `Echo` and `EchoTwo` describe the call, and the parts of gRPC that it needs.

use std::io;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request};

use crate::serve::{self, Answer, Link};
use crate::{port, variable};

pub const CONTENT_TYPE: &str = "application/grpc";
const SERVICE: &str = "/gateway_api_conformance.echo_basic.grpcecho.GrpcEcho/";

pub async fn start() -> io::Result<()> {
    serve::listen(port("HTTP_PORT", 3000), None, |stream, link| serve::http2(stream, link, answer)).await
}

async fn answer(request: Request<Incoming>, _: Link) -> Answer {
    let authority = serve::host(&request);
    let (head, body) = request.into_parts();
    body.collect().await.map_err(io::Error::other)?;
    let method = head.uri.path();
    println!("call of {method}");
    if !matches!(method.strip_prefix(SERVICE), Some("Echo" | "EchoTwo")) {
        return unimplemented();
    }
    let header = |name: &str, value: &[u8]| field(2, [field(1, name), field(2, value)].concat());
    let mut assertions = field(1, method);
    assertions.extend(header(":authority", authority.as_bytes()));
    assertions.extend(head.headers.iter().flat_map(|(name, value)| header(name.as_str(), value.as_bytes())));
    assertions.extend(field(3, &authority));
    let context = (1..).zip(["NAMESPACE", "INGRESS_NAME", "SERVICE_NAME", "POD_NAME"]);
    assertions.extend(field(4, context.flat_map(|(number, name)| field(number, variable(name))).collect::<Vec<_>>()));
    reply(&field(1, assertions))
}

/// Builds a successful response with one message.
pub fn reply(message: &[u8]) -> Answer {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    // `map_frame` hides the body's length: gRPC servers send no `Content-Length`.
    let mut response = serve::text(200, frame(message))?
        .map(|body| body.map_frame(|frame| frame).with_trailers(std::future::ready(Some(Ok(trailers)))).boxed());
    response.headers_mut().insert("content-type", HeaderValue::from_static(CONTENT_TYPE));
    Ok(response)
}

/// Builds the response for an unknown method.
pub fn unimplemented() -> Answer {
    let mut response = serve::text(200, "")?;
    response.headers_mut().insert("grpc-status", HeaderValue::from_static("12"));
    response.headers_mut().insert("content-type", HeaderValue::from_static(CONTENT_TYPE));
    Ok(response)
}

/// Prefixes a message with the compression flag and its length.
pub fn frame(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// Encodes a protobuf field that is a string or a message.
pub fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    let mut length = content.as_ref().len();
    while length > 127 {
        bytes.push(length as u8 | 128);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend(content.as_ref());
    bytes
}

/// Decodes a framed message that consists of one string field.
pub fn only_field(framed: &[u8]) -> Option<&[u8]> {
    // Five bytes of the frame and one of the field's tag precede its length.
    let rest = framed.get(6..)?;
    rest.get(rest.iter().position(|byte| *byte < 128)? + 1..)
}
