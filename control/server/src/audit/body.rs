//! Copies response bodies for the audit log, and detects the end of a response.

use super::{Record, wants_response};
use crate::protocol::response::{Body as AnswerBody, BodyError};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

/// An answer's body that is written down when it has ended, or when nobody reads it any more.
pub(super) struct Audited {
    body: AnswerBody,
    record: Arc<OnceLock<Record>>,
    is_copied: bool,
}

impl Audited {
    pub(super) fn new(body: AnswerBody, record: Arc<OnceLock<Record>>) -> Audited {
        let is_copied = record.get().is_some_and(|record| wants_response(&record.decision, &record.info));
        if let Some(record) = record.get().filter(|_| is_copied) {
            record.response.begin();
        }
        Audited { body, record, is_copied }
    }
}

impl Body for Audited {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let (true, Some(Ok(frame)), Some(record)) = (self.is_copied, &frame, self.record.get())
            && let Some(data) = frame.data_ref()
        {
            record.response.add(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        if let Some(record) = self.record.get() {
            record.complete();
        }
    }
}
