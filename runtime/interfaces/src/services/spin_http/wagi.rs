//! Wagi, Spin's form of CGI: a command reads the request from its environment and standard input, and prints the response.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use dhow_host::{Guest, MemoryMeter};
use http::request::Parts;
use http::{StatusCode, Uri, header};
use hyper::body::Body;
use percent_encoding::percent_decode_str;
use wasmtime::format_err;
use wasmtime_wasi::cli::StdoutStream;
use wasmtime_wasi::p2::pipe::{MemoryInputPipe, MemoryOutputPipe};
use wasmtime_wasi::{WasiCtxBuilder, WasiView};
use wasmtime_wasi_http::WasiBody;

use super::inbound::to_http;
use super::{BODY_BYTES_MAX, HEADERS_BYTES_MAX, Response, read_body};

/// Headers that a program does not get. `HTTP_PROXY` would redirect the requests of many HTTP clients.
const WITHHELD: [&str; 3] = ["authorization", "connection", "proxy"];

/// A request that a command is about to handle.
pub struct WagiCall {
    method: http::Method,
    stdout: MemoryOutputPipe,
    _request: MemoryMeter,
}

impl WagiCall {
    /// Reads a routed request into a guest that has not run yet. The inner error is the response to an unreadable request.
    pub async fn begin(
        guest: &mut Guest,
        request: http::Request<impl Body<Data = Bytes>>,
        argv: &str,
        stderr: impl StdoutStream + 'static,
    ) -> wasmtime::Result<Result<Self, http::Response<WasiBody>>> {
        let (head, body) = request.into_parts();
        let mut meter = guest.memory.for_buffer();
        let body = match read_body(body, &mut meter).await? {
            Ok(body) => body,
            Err(unread) => return Ok(Err(unread.response())),
        };
        let variables = variables(&head, body.len(), &guest.environment.variables);
        guest.environment =
            Arc::new(guest.environment.with(arguments(argv, &head.uri), variables.into_iter().collect()));
        let stdout = MemoryOutputPipe::new(BODY_BYTES_MAX);
        let mut wasi =
            WasiCtxBuilder::new().stdin(MemoryInputPipe::new(body)).stdout(stdout.clone()).stderr(stderr).build();
        *wasi.filesystem() = guest.ctx().ctx.filesystem().clone();
        *guest.ctx().ctx = wasi;
        Ok(Ok(Self { method: head.method, stdout, _request: meter }))
    }

    /// Converts the output of the command, which has ended.
    pub async fn finish(self, guest: &mut Guest) -> wasmtime::Result<http::Response<WasiBody>> {
        let response = parse(self.stdout.contents().into());
        let response = response.map_err(|why| format_err!("the output of the Wagi program {why}"))?;
        to_http(response, &self.method, guest.memory.for_buffer()).await
    }
}

fn arguments(argv: &str, uri: &Uri) -> Arc<[String]> {
    let query = uri.query().unwrap_or_default().replace('&', " ");
    // Placeholders in the request itself are not expanded.
    let parts: Vec<String> = argv.split("${ARGS}").map(|part| part.replace("${SCRIPT_NAME}", uri.path())).collect();
    parts.join(&query).split(' ').map(str::to_owned).collect()
}

/// The variables of RFC 3875 and of Spin. A client's header cannot replace one of the container's `own` variables.
fn variables(head: &Parts, body_bytes: usize, own: &[(String, String)]) -> BTreeMap<String, String> {
    let header = |name: &str| {
        let values: Vec<_> =
            head.headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
        values.join(if name == header::COOKIE { "; " } else { ", " })
    };
    // With underscores, a client could imitate a header that a proxy sets.
    let names =
        head.headers.keys().map(|name| name.as_str()).filter(|name| !WITHHELD.contains(name) && !name.contains('_'));
    let headers = names.map(|name| {
        let variable = name.strip_prefix("spin-").map_or_else(|| format!("HTTP_{name}"), |rest| format!("X_{rest}"));
        (variable.to_ascii_uppercase().replace('-', "_"), header(name))
    });
    let url = header("spin-full-url").parse::<Uri>().unwrap_or_default();
    let path = header("spin-path-info");
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    let client =
        header("spin-client-addr").parse().map(|client: SocketAddr| client.ip().to_string()).unwrap_or_default();
    let standard = [
        ("AUTH_TYPE", String::new()),
        ("CONTENT_LENGTH", body_bytes.to_string()),
        ("CONTENT_TYPE", header("content-type")),
        ("GATEWAY_INTERFACE", "CGI/1.1".to_owned()),
        ("PATH_INFO", path.clone()),
        ("PATH_TRANSLATED", percent_decode_str(&path).decode_utf8_lossy().replace('\0', "%00")),
        ("QUERY_STRING", head.uri.query().unwrap_or_default().to_owned()),
        ("REMOTE_ADDR", client.clone()),
        ("REMOTE_HOST", client),
        ("REMOTE_USER", String::new()),
        ("REQUEST_METHOD", head.method.to_string()),
        ("SCRIPT_NAME", header("spin-component-route")),
        ("SERVER_NAME", url.host().unwrap_or("localhost").to_owned()),
        ("SERVER_PORT", port.to_string()),
        ("SERVER_PROTOCOL", format!("{:?}", head.version)),
        ("SERVER_SOFTWARE", "WAGI/1".to_owned()),
        ("X_RAW_PATH_INFO", path),
    ];
    headers.chain(own.iter().cloned()).chain(standard.map(|(name, value)| (name.to_owned(), value))).collect()
}

/// Splits the output into headers and body. An error is a clause about the output.
fn parse(mut output: Vec<u8>) -> Result<Response, String> {
    if output.len() >= BODY_BYTES_MAX {
        return Err(format!("reaches the limit of {} MiB", BODY_BYTES_MAX >> 20));
    }
    let mut lines = output[..output.len().min(HEADERS_BYTES_MAX)].split_inclusive(|byte| *byte == b'\n');
    let mut headers = Vec::new();
    let mut status = None;
    let mut head_bytes = 0;
    loop {
        let line = lines.next().ok_or("has no empty line after its headers")?;
        head_bytes += line.len();
        // As in Spin, a line that is not a header is skipped.
        match String::from_utf8_lossy(line).split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("status") => {
                let code = value.split_whitespace().next().and_then(|code| code.parse::<StatusCode>().ok());
                status = Some(code.ok_or("has an invalid `Status`")?);
            }
            Some((name, value)) => headers.push((name.trim().to_ascii_lowercase(), value.trim().to_owned())),
            None if matches!(line, b"\n" | b"\r\n") && head_bytes > line.len() => break,
            None => {}
        }
    }
    let implied = |header: &str, status: StatusCode| headers.iter().any(|(name, _)| name == header).then_some(status);
    let status = status.or(implied("location", StatusCode::FOUND)).or(implied("content-type", StatusCode::OK));
    let status = status.ok_or("has no `Content-Type`, `Location` or `Status` header")?.as_u16();
    output.drain(..head_bytes);
    Ok(Response { status, headers: Some(headers), body: Some(output) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_is_split_into_status_headers_and_body() {
        for (output, expected) in [
            ("Content-Type: a/b\r\n\r\nx\r\n\r\ny", Ok((200, 1, "x\r\n\r\ny"))),
            ("\nnoise\nlocation: /x\nset-cookie: a\nset-cookie: b\n\n", Ok((302, 3, ""))),
            ("Location: /x\nStatus: 301 Moved\n\n", Ok((301, 1, ""))),
            ("Status: soon\n\n", Err("has an invalid `Status`")),
            ("a: b\n\n", Err("has no `Content-Type`, `Location` or `Status` header")),
            ("hello\n", Err("has no empty line after its headers")),
        ] {
            let found = parse(output.into()).map(|it| (it.status, it.headers.unwrap().len(), it.body.unwrap()));
            let expected = expected.map(|(status, count, body)| (status, count, Vec::from(body)));
            assert_eq!(found, expected.map_err(str::to_owned), "{output:?}");
        }
    }

    #[test]
    fn a_client_sets_only_the_variables_of_its_own_headers() {
        let mut request = http::Request::get("/a?b=1&c").header("spin-path-info", "/x%20y");
        for name in ["proxy", "port", "x_user", "cookie", "cookie"] {
            request = request.header(name, "v");
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let found = variables(&head, 0, &[("HTTP_PORT".to_owned(), "80".to_owned())]);
        let names = ["HTTP_PROXY", "HTTP_PORT", "HTTP_X_USER", "HTTP_COOKIE", "PATH_TRANSLATED"];
        assert_eq!(names.map(|name| found.get(name).map_or("", String::as_str)), ["", "80", "", "v; v", "/x y"]);
        assert_eq!(*arguments("ruby ${SCRIPT_NAME} ${ARGS}", &head.uri), ["ruby", "/a", "b=1", "c"]);
    }
}
