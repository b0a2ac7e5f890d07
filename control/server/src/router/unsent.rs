//! Limits the memory of responses that their clients have not read yet.
//!
//! The limit is for each caller, so a stalled client affects nobody else, and a slow link needs no deadline.

use crate::access::fairness::retry_later;
use crate::protocol::response::{ApiResponse, Body, BodyError, Retained};
use bytes::Bytes;
use dhow_api::status::ApiError;
use dhow_gate::User;
use dhow_gate::user::MASTERS;
use dhow_tasks::{Share, Shares};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The unsent bytes of one caller. At the limit, its writes and large reads get status 429.
const CALLER_BYTES_MAX: usize = 256 << 20;
/// The most that one response counts as, so that a single huge list does not stop its caller's writes.
const CHARGE_BYTES_MAX: usize = CALLER_BYTES_MAX / 4;
/// Smaller responses are not counted. They cost about as much as an open watch.
const CHARGE_BYTES_MIN: usize = 32 << 10;
/// The bytes that a streamed response counts for its buffers and its compressor. This also bounds the files of open downloads.
const STREAM_BYTES: usize = 512 << 10;

/// The unsent bytes by caller.
pub(crate) struct Unsent(Shares);

impl Default for Unsent {
    fn default() -> Self {
        Self(Shares::new(usize::MAX))
    }
}

impl Unsent {
    /// Fails if the caller has reached the limit.
    pub(super) fn check(&self, user: &User) -> Result<(), ApiError> {
        if user.is_in(MASTERS) || self.0.held(user.tenant()) < CALLER_BYTES_MAX {
            return Ok(());
        }
        Err(retry_later(format!(
            "`{}` has reached the limit of {} MiB of unread responses: read or cancel earlier requests",
            user.tenant(),
            CALLER_BYTES_MAX >> 20
        )))
    }

    /// Counts the response to a read, or refuses it if it is large and the caller has reached the limit.
    pub(super) fn admit(&self, user: &User, response: ApiResponse) -> Result<ApiResponse, ApiError> {
        if cost(&response).is_some() {
            self.check(user)?;
        }
        Ok(self.charge(user, response))
    }

    /// Counts a response until its last byte has left.
    pub(super) fn charge(&self, user: &User, response: ApiResponse) -> ApiResponse {
        let bytes = cost(&response).filter(|_| !user.is_in(MASTERS));
        match bytes.and_then(|bytes| self.0.take_many(user.tenant(), bytes)) {
            Some(share) => response.map(|inner| Charged { inner, share: Arc::new(share) }.boxed_unsync()),
            None => response,
        }
    }
}

fn cost(response: &ApiResponse) -> Option<usize> {
    let bytes = match response.body().size_hint().exact() {
        Some(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
        None => STREAM_BYTES + response.extensions().get().map_or(0, |Retained(bytes)| *bytes),
    };
    (bytes >= CHARGE_BYTES_MIN).then_some(bytes.min(CHARGE_BYTES_MAX))
}

/// A body or a piece of one. The pieces hold the share too, because the connection queues them and drops the body.
struct Charged<T> {
    inner: T,
    share: Arc<Share>,
}

impl AsRef<[u8]> for Charged<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.inner
    }
}

impl http_body::Body for Charged<Body> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = Pin::new(&mut self.inner).poll_frame(cx);
        frame.map_ok(|frame| frame.map_data(|inner| Bytes::from_owner(Charged { inner, share: self.share.clone() })))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::response::{Style, json_bytes, text};

    #[tokio::test]
    async fn a_response_counts_uncompressed_until_its_last_piece_is_dropped() {
        let unsent = Unsent::default();
        let content = Bytes::from(vec![0; CALLER_BYTES_MAX / 16]);
        let [noisy, sibling, quiet] =
            [("a", "x"), ("a", "y"), ("b", "x")].map(|(of, name)| User::service_account(of, name));
        for gzip in [true, false] {
            let read = |user| unsent.admit(user, json_bytes(200, content.clone(), Style { gzip, ..Style::PLAIN }));
            let mut stalled: Vec<_> = (0..16).map(|_| read(&noisy).unwrap()).collect();
            let queued = stalled.pop().unwrap().into_body().frame().await;
            assert!(read(&sibling).unwrap_err().message.contains("256 MiB") && unsent.check(&noisy).is_err());
            assert!(read(&quiet).is_ok() && unsent.admit(&noisy, text(200, "small")).is_ok());
            drop(queued);
            assert!(read(&noisy).is_ok());
        }
    }
}
