//! Estimates the memory that hyper holds for a connection, for the node's limit on connection buffers.

use dhow_switch::BufferGauge;
use http::Request;
use hyper::body::{Body, Incoming};

use super::KEPT_BYTES_MAX;

/// The task of a connection or of an HTTP/2 stream.
const TASK_BYTES: usize = 8 << 10;
/// A header's entry in its map.
const HEADER_BYTES: usize = 128;

/// Follows hyper's two buffers, which grow and are then kept.
#[derive(Default)]
pub(super) struct BufferSizes {
    gauge: Option<BufferGauge>,
    read: usize,
    head: usize,
}

impl BufferSizes {
    pub(super) fn new(gauge: BufferGauge) -> Self {
        gauge.add(TASK_BYTES);
        Self { gauge: Some(gauge), read: 0, head: 0 }
    }

    /// Notes the room that a read offers. The buffer grows by doubling, so half of it has been offered at once.
    pub(super) fn note_read(&mut self, room: usize) {
        if room > self.read {
            self.add(2 * (room - self.read));
            self.read = room;
        }
    }

    /// Notes a write. Only heads are copied; a body stays in its container's memory.
    pub(super) fn note_write(&mut self, bytes: &[u8]) {
        if bytes.len() > self.head && bytes.starts_with(b"HTTP/") {
            self.add(bytes.len() - self.head);
            self.head = bytes.len();
        }
    }

    fn add(&self, bytes: usize) {
        if let Some(gauge) = &self.gauge {
            gauge.add(bytes);
        }
    }
}

/// Counts an HTTP/2 request, and the part of its body that can arrive unread, until it is dropped.
pub(super) struct StreamSize(BufferGauge, usize);

impl StreamSize {
    pub(super) fn new(gauge: &BufferGauge, request: &Request<Incoming>) -> Self {
        let headers = request.headers().iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
        let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
        let body = request.body().size_hint().upper().unwrap_or(u64::MAX).min(KEPT_BYTES_MAX as u64) as usize;
        let bytes = TASK_BYTES + headers.sum::<usize>() + target + body;
        gauge.add(bytes);
        Self(gauge.clone(), bytes)
    }
}

impl Drop for StreamSize {
    fn drop(&mut self) {
        self.0.remove(self.1);
    }
}
