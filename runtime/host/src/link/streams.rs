//! Connects the streams of an embedder's interfaces to a guest.
//!
//! Wasmtime needs the type of a stream's items at compile time, so only the types at the end of this file can be streamed.

use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll};

use dhow_tasks::{BoxFuture, boxed};
use tokio::sync::mpsc::{OwnedPermit, Sender};
use wasmtime::component::{
    Destination, Lift, Lower, Source, StreamAny, StreamConsumer, StreamProducer, StreamReader, StreamResult, VecBuffer,
};
use wasmtime::{AsContextMut, Error, Result, StoreContextMut};

use crate::device::data::{Data, WitType};
use crate::device::stream::{BATCH_MAX, Stream, StreamItem};
use crate::device::types::{StreamCodec, Type};
use crate::guest::Guest;

/// Converts the streams of one type of item.
pub(super) struct Codec {
    pub(super) lift: fn(StoreContextMut<'_, Guest>, StreamAny) -> Result<Data>,
    pub(super) lower: fn(StoreContextMut<'_, Guest>, Box<dyn Any + Send>) -> Result<StreamAny>,
}

impl Codec {
    pub(super) fn of(stream: &Type) -> Result<&'static Self> {
        let codec = stream.codec.and_then(|StreamCodec(codec)| codec.downcast_ref());
        codec.ok_or_else(|| Error::msg(format!("the node's function cannot use `{stream}`")))
    }
}

fn lift<T: StreamItem + Lift>(store: StoreContextMut<'_, Guest>, stream: StreamAny) -> Result<Data> {
    // The guest's write waits until the embedder has taken the previous batch.
    let (sender, receiver) = Stream::<T>::channel(1);
    stream.try_into_stream_reader::<T>()?.pipe(store, FromGuest { room: reserve(sender.0) })?;
    Ok(receiver.into_data())
}

fn lower<T: StreamItem + Lift + Lower>(
    mut store: StoreContextMut<'_, Guest>,
    stream: Box<dyn Any + Send>,
) -> Result<StreamAny> {
    let stream = stream.downcast::<Stream<T>>().map_err(|_| Error::msg("the device's stream has the wrong type"))?;
    StreamReader::new(store.as_context_mut(), ToGuest(stream))?.try_into_stream_any(store)
}

struct ToGuest<T>(Box<Stream<T>>);

impl<T: StreamItem> StreamProducer<Guest> for ToGuest<T> {
    type Item = T;
    type Buffer = VecBuffer<T>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _: StoreContextMut<'a, Guest>,
        mut destination: Destination<'a, T, VecBuffer<T>>,
        finish: bool,
    ) -> Poll<Result<StreamResult>> {
        Poll::Ready(Ok(match self.0.poll_batch(cx) {
            Poll::Ready(Some(batch)) => {
                destination.set_buffer(batch.into());
                StreamResult::Completed
            }
            Poll::Ready(None) => StreamResult::Dropped,
            Poll::Pending if finish => StreamResult::Cancelled,
            Poll::Pending => return Poll::Pending,
        }))
    }
}

struct FromGuest<T> {
    /// Waits for room for the next batch. Gives `None` if the embedder has dropped the stream.
    room: BoxFuture<'static, Option<OwnedPermit<Vec<T>>>>,
}

fn reserve<T: StreamItem>(sender: Sender<Vec<T>>) -> BoxFuture<'static, Option<OwnedPermit<Vec<T>>>> {
    boxed(async move { sender.reserve_owned().await.ok() })
}

impl<T: StreamItem + Lift> StreamConsumer<Guest> for FromGuest<T> {
    type Item = T;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'_, Guest>,
        mut source: Source<'_, T>,
        finish: bool,
    ) -> Poll<Result<StreamResult>> {
        let room = match self.room.as_mut().poll(cx) {
            Poll::Ready(room) => room,
            Poll::Pending if finish => return Poll::Ready(Ok(StreamResult::Cancelled)),
            Poll::Pending => return Poll::Pending,
        };
        self.room = boxed(async { None });
        let Some(room) = room else { return Poll::Ready(Ok(StreamResult::Dropped)) };
        let mut batch = Vec::with_capacity(source.remaining(&mut store).min(BATCH_MAX));
        source.read(store, &mut batch)?;
        self.room = reserve(if batch.is_empty() { room.release() } else { room.send(batch) });
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

macro_rules! items {
    ($($item:ty),*) => {$(
        impl StreamItem for $item {
            // Wasmtime's code for these streams is then compiled only by a crate that uses them.
            #[inline]
            fn codec() -> StreamCodec {
                StreamCodec(&Codec { lift: lift::<Self>, lower: lower::<Self> })
            }
        }
    )*};
}

items!(u8, u16, u32, u64, i8, i16, i32, i64, f32, f64, bool, char, String, Vec<u8>);
