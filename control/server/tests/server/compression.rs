//! Responses for clients that accept gzip, as Go's do.

use crate::rig::{CONFIG_MAPS, admin, config_map, dial, start};
use bytes::Bytes;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING};
use http::{Method, Request};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::io::Read;

#[tokio::test]
async fn large_responses_are_compressed_and_have_the_same_content() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    // More objects than a list has that is sent in one piece.
    for number in 0..70 {
        let mut map = config_map(&format!("m{number}"));
        map["data"] = json!({"text": format!("\"{number}\n").repeat(if number == 0 { 50_000 } else { 500 })});
        client.create(CONFIG_MAPS, &map).await.unwrap();
    }
    let list = client.get(CONFIG_MAPS).await.unwrap();
    let revision = list["metadata"]["resourceVersion"].as_str().unwrap();
    let stream = TokioIo::new(dial(&server, Some(server.admin_identity()), "h2").await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let all = format!("?resourceVersion={revision}&resourceVersionMatch=Exact");
    for (path, is_large) in [(all.as_str(), true), ("/m0", true), ("/m1", false)] {
        for accept in ["application/json", "application/vnd.kubernetes.protobuf"] {
            let path = format!("{CONFIG_MAPS}{path}");
            let request = Request::get(format!("https://localhost{path}")).header(ACCEPT, accept);
            let request = request.header(ACCEPT_ENCODING, "gzip").body(Empty::<Bytes>::new()).unwrap();
            let (head, body) = sender.send_request(request).await.unwrap().into_parts();
            assert_eq!(head.headers.contains_key(CONTENT_ENCODING), is_large, "{path} as {accept}");
            let mut body = body.collect().await.unwrap().to_bytes().to_vec();
            if is_large {
                let compressed = std::mem::take(&mut body);
                flate2::read::GzDecoder::new(compressed.as_slice()).read_to_end(&mut body).unwrap();
            }
            let plain = client.request(Method::GET, &path, accept, None).await.unwrap();
            assert!(plain.status.is_success() && plain.body == body, "{path} as {accept}");
        }
    }
    server.stop().await;
}
