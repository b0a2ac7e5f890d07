//! `/dev/urandom` and `/dev/random`, which libraries that were ported from Unix read instead of calling `random_get`.

use std::path::Path;

use bytes::Bytes;
use wasmtime_wasi::p2::{InputStream, Pollable, StreamError, StreamResult};

pub(super) struct Random;

impl Random {
    /// Whether a path below a preopened directory names the device.
    pub(super) fn is_at(preopen: &str, path: &str) -> bool {
        let path = Path::new(preopen).join(path);
        path == Path::new("/dev/urandom") || path == Path::new("/dev/random")
    }
}

#[async_trait::async_trait]
impl Pollable for Random {
    async fn ready(&mut self) {}
}

impl InputStream for Random {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let (source, mut bytes) = (rustls::crypto::ring::default_provider().secure_random, vec![0; size]);
        source.fill(&mut bytes).map_err(|_| StreamError::trap("the node has no source of random data"))?;
        Ok(bytes.into())
    }
}
