//! Aborts responses whose instance ended before they were complete.
//!
//! Wasmtime ends a response body in the same way whether the guest finished it or the instance was dropped. Without a
//! content length, the client would mistake a truncated response for a complete one.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Response, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use wasmtime_wasi_http::{Error, WasiBody};

/// The answers that an instance is working on. Dropped before the instance, it breaks those off that have not ended.
#[derive(Default)]
pub(crate) struct OpenResponses {
    broken: Arc<AtomicBool>,
    ended_well: bool,
}

impl OpenResponses {
    /// What makes an answer one of these.
    pub(crate) fn adopt(&self) -> impl FnOnce(Response<WasiBody>) -> Response<WasiBody> + Send + Sync + use<> {
        let broken = self.broken.clone();
        |response| match response.headers().contains_key(header::CONTENT_LENGTH) {
            // Its client knows how much there has to be.
            true => response,
            false => {
                let mut response =
                    response.map(|body| Part { body, broken: broken.clone(), is_cut: false }.boxed_unsync());
                response.extensions_mut().insert(Broken(broken));
                response
            }
        }
    }

    /// The instance has nothing more to do for them; if it ended well, they are whole.
    pub(crate) fn end(mut self, ended_well: bool) {
        self.ended_well = ended_well;
    }
}

impl Drop for OpenResponses {
    fn drop(&mut self) {
        self.broken.store(!self.ended_well, Ordering::Relaxed);
    }
}

/// Goes with a response whose length is not stated: whether its instance has failed before its end.
#[derive(Clone)]
struct Broken(Arc<AtomicBool>);

/// Whether a response is known to be incomplete, and will be broken off.
pub(crate) fn is_truncated(response: &Response<WasiBody>) -> bool {
    response.extensions().get::<Broken>().is_some_and(|Broken(broken)| broken.load(Ordering::Relaxed))
}

/// The body of one of them.
struct Part {
    body: WasiBody,
    broken: Arc<AtomicBool>,
    /// The body has ended too early.
    is_cut: bool,
}

impl Body for Part {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if self.is_cut {
            return Poll::Ready(Some(Err(Error::HttpResponseIncomplete)));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.is_cut = frame.is_none() && self.broken.load(Ordering::Relaxed);
        if self.is_cut {
            // What came before is sent first: an error would take it along.
            cx.waker().wake_by_ref();
            return Poll::Pending;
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

#[cfg(test)]
mod tests {
    use futures_util::stream::iter;
    use http_body_util::StreamBody;

    use super::*;

    #[tokio::test]
    async fn an_answer_is_whole_unless_its_instance_failed_before_its_end() {
        for (ended_well, length, is_whole) in
            [(Some(true), None, true), (Some(false), None, false), (None, None, false), (Some(false), Some("4"), true)]
        {
            let answers = OpenResponses::default();
            let [early, late] = [(); 2].map(|()| {
                let body = StreamBody::new(iter([Ok(Frame::data(Bytes::from("some")))])).boxed_unsync();
                let mut response = Response::new(body);
                response.headers_mut().extend(length.map(|length| (header::CONTENT_LENGTH, length.parse().unwrap())));
                answers.adopt()(response).into_body()
            });
            assert_eq!(early.collect().await.unwrap().to_bytes(), "some", "it ended while its instance was there");
            match ended_well {
                Some(ended_well) => answers.end(ended_well),
                None => drop(answers),
            }
            assert_eq!(late.collect().await.is_ok(), is_whole, "{ended_well:?} {length:?}");
        }
    }
}
