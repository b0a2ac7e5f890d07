//! Holds a response until the changes before it are durable, for claims whose class asks for that.
//!
//! The head and each part of the body wait for all changes to the volume so far, not only for those of their own
//! request: the program may have read what another request wrote.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dhow_switch::BoxFuture;
use dhow_volume::Volume;
use futures_util::future::try_join_all;
use http::Response;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use wasmtime_wasi_http::{Error, WasiBody};

type Volumes = Arc<[Arc<Volume>]>;

/// Waits until the head may be sent, and makes the body wait in the same way.
pub(super) async fn hold(response: Response<WasiBody>, volumes: Volumes) -> io::Result<Response<WasiBody>> {
    if let Some(settled) = settle(&volumes) {
        settled.await?;
    }
    Ok(response.map(|body| Held { body, volumes, waiting: None }.boxed_unsync()))
}

/// Returns the wait for the changes so far, unless there is nothing to wait for.
fn settle(volumes: &Volumes) -> Option<BoxFuture<io::Result<()>>> {
    let unsettled: Vec<_> = volumes.iter().filter(|volume| !volume.is_settled()).cloned().collect();
    if unsettled.is_empty() {
        return None;
    }
    Some(Box::pin(async { try_join_all(unsettled.into_iter().map(Volume::settle)).await.map(drop) }))
}

struct Held {
    body: WasiBody,
    volumes: Volumes,
    waiting: Option<Waiting>,
}

/// The next part of a body, or its end, with the changes that it waits for.
struct Waiting {
    frame: Option<Frame<Bytes>>,
    settled: BoxFuture<io::Result<()>>,
}

impl Body for Held {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let mut waiting = match self.waiting.take() {
            Some(waiting) => waiting,
            None => {
                let frame = ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()?;
                let Some(settled) = settle(&self.volumes) else { return Poll::Ready(frame.map(Ok)) };
                Waiting { frame, settled }
            }
        };
        match waiting.settled.as_mut().poll(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(waiting.frame.map(Ok)),
            Poll::Ready(Err(_)) => Poll::Ready(Some(Err(Error::HttpResponseIncomplete))),
            Poll::Pending => {
                self.waiting = Some(waiting);
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.waiting.is_some() { SizeHint::default() } else { self.body.size_hint() }
    }
}
