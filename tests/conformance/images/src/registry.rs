//! An image registry with one image, `pause:testing`. With `--private` it requires the tests' user name and password.

use serde_json::json;
use sha2::{Digest, Sha256};

use crate::flags::Flags;
use crate::http::Reply;
use crate::server::Server;
use crate::{Outcome, web};

/// `user:password`.
const CREDENTIALS: &str = "Basic dXNlcjpwYXNzd29yZA==";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The sections of a WASI preview 1 module that sleeps forever.
const PAUSE: [&[u8]; 8] = [
    b"\0asm\x01\0\0\0",
    // Types: (i32, i32, i32, i32) -> i32, and () -> ().
    b"\x01\x0c\x02\x60\x04\x7f\x7f\x7f\x7f\x01\x7f\x60\0\0",
    b"\x02\x26\x01\x16wasi_snapshot_preview1\x0bpoll_oneoff\0\0",
    // One function, and one page of memory.
    b"\x03\x02\x01\x01",
    b"\x05\x03\x01\0\x01",
    b"\x07\x13\x02\x06memory\x02\0\x06_start\0\x01",
    // Code: loop { poll_oneoff(0, 48, 1, 80) }.
    b"\x0a\x15\x01\x13\0\x03\x40\x41\0\x41\x30\x41\x01\x41\xd0\0\x10\0\x1a\x0c\0\x0b\x0b",
    // Data at 16: the subscription's clock (monotonic) and timeout (2^40 ns).
    b"\x0b\x16\x01\0\x41\x10\x0b\x10\x01\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0",
];

pub fn main(flags: Flags) -> Outcome {
    let is_private = flags.is_on("private", false)?;
    let program = PAUSE.concat();
    let config = json!({"architecture": "wasm", "os": "wasip1", "layerDigests": [digest(&program)]}).to_string();
    let describe = |kind: &str, bytes: &[u8]| json!({"mediaType": kind, "digest": digest(bytes), "size": bytes.len()});
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": describe("application/vnd.wasm.config.v0+json", config.as_bytes()),
        "layers": [describe("application/wasm", &program)],
    });
    let (manifest, blobs) = (manifest.to_string().into_bytes(), [config.into_bytes(), program]);
    let mut server = Server::default();
    web::http(&mut server, flags.value("port", 5000)?, move |_, request| {
        if is_private && request.header("authorization") != Some(CREDENTIALS) {
            return Reply::new(401, "Unauthorized\n").with("WWW-Authenticate", r#"Basic realm="Restricted""#);
        }
        let found = match request.path.trim_matches('/').split('/').collect::<Vec<_>>()[..] {
            ["v2"] => Some(Reply::ok("{}")),
            ["v2", "pause", "manifests", name] if name == "testing" || name == digest(&manifest) => {
                let reply = Reply::ok(manifest.clone()).with("Content-Type", MANIFEST_TYPE);
                Some(reply.with("Docker-Content-Digest", digest(&manifest)))
            }
            ["v2", "pause", "blobs", name] => blobs.iter().find(|blob| digest(blob) == name).cloned().map(Reply::ok),
            _ => None,
        };
        found.unwrap_or_else(|| Reply::new(404, "404 page not found\n"))
    })?;
    server.serve()
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(bytes))
}
