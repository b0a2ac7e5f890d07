//! The embedder's ends of WIT streams. `link/streams.rs` connects them to a guest.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::task::{Context, Poll};

use tokio::sync::{Semaphore, mpsc};

use super::data::{Data, WitType};
use super::types::{Kind, StreamCodec, Type};

/// The items in one batch. Longer writes are split.
pub(crate) const BATCH_MAX: usize = 16 << 10;

/// A type that a [`Stream`] can carry: an integer, a float, `bool`, `char`, `String` or `Vec<u8>`.
#[diagnostic::on_unimplemented(note = "a stream carries numbers, `bool`, `char`, `String` or `Vec<u8>`")]
pub trait StreamItem: WitType + Sync {
    #[doc(hidden)]
    fn codec() -> StreamCodec;
}

/// The reading end of a WIT `stream<T>`, as a parameter or a result. Only WASI 0.3 programs have streams.
pub struct Stream<T> {
    batches: mpsc::Receiver<Vec<T>>,
    /// The rest of the batch that [`Self::next`] has begun.
    begun: VecDeque<T>,
}

/// The writing end of a [`Stream`]. The stream ends when all clones have been dropped.
pub struct StreamSender<T>(pub(crate) mpsc::Sender<Vec<T>>);

/// The reader has dropped the stream, or its instance has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream has no reader any more")]
pub struct StreamClosed;

impl<T: StreamItem> Stream<T> {
    /// Creates a stream that buffers `capacity` batches, and at least one. A batch is one item of
    /// [`send`](StreamSender::send), or up to 16,384 of [`send_all`](StreamSender::send_all).
    #[expect(clippy::disallowed_methods, reason = "a stream belongs to one instance")]
    pub fn channel(capacity: usize) -> (StreamSender<T>, Self) {
        let (sender, batches) = mpsc::channel(capacity.clamp(1, Semaphore::MAX_PERMITS));
        (StreamSender(sender), Self { batches, begun: VecDeque::new() })
    }

    /// Waits for the next item. Returns `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<T> {
        if self.begun.is_empty() {
            self.begun = self.batches.recv().await?.into();
        }
        self.begun.pop_front()
    }

    /// Waits for the next items, at least one. Returns `None` at the end of the stream.
    pub async fn next_batch(&mut self) -> Option<Vec<T>> {
        poll_fn(|cx| self.poll_batch(cx)).await
    }

    pub(crate) fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<Vec<T>>> {
        if self.begun.is_empty() {
            return self.batches.poll_recv(cx);
        }
        Poll::Ready(Some(std::mem::take(&mut self.begun).into()))
    }
}

impl<T: StreamItem> StreamSender<T> {
    /// Sends an item, and waits while the buffer is full.
    pub async fn send(&self, item: T) -> Result<(), StreamClosed> {
        self.0.send(vec![item]).await.map_err(|_| StreamClosed)
    }

    /// Sends items in batches, and waits while the buffer is full.
    pub async fn send_all(&self, items: Vec<T>) -> Result<(), StreamClosed> {
        let mut items = items.into_iter();
        while items.len() > 0 {
            let room = self.0.reserve().await.map_err(|_| StreamClosed)?;
            room.send(items.by_ref().take(BATCH_MAX).collect());
        }
        Ok(())
    }

    /// Sends an item without waiting, from any thread. Returns it if the buffer is full or the stream is closed.
    pub fn try_send(&self, item: T) -> Result<(), T> {
        let Ok(room) = self.0.try_reserve() else { return Err(item) };
        room.send(vec![item]);
        Ok(())
    }

    /// Waits until the stream has no reader any more.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

impl<T: StreamItem> WitType for Stream<T> {
    fn ty() -> Type {
        Type { codec: Some(T::codec()), ..Type::of(Kind::Stream, vec![T::ty()]) }
    }

    fn into_data(self) -> Data {
        Data::Stream(Box::new(self))
    }

    fn from_data(data: Data) -> Option<Self> {
        let Data::Stream(stream) = data else { return None };
        stream.downcast().ok().map(|stream| *stream)
    }
}

impl<T> Clone for StreamSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Stream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for StreamSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamSender").finish_non_exhaustive()
    }
}
