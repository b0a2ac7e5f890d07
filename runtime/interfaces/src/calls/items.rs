//! A list in host memory that a guest reads as a WASI 0.3 stream.

use std::pin::Pin;
use std::task::{Context, Poll};

use dhow_host::{Charge, Guest};
use wasmtime::StoreContextMut;
use wasmtime::component::{Destination, StreamProducer, StreamResult, VecBuffer};

use crate::calls::bytes_of;

/// The items count toward the container's memory until the guest has read them or dropped the stream.
pub(crate) struct Items<T> {
    items: Vec<T>,
    _charge: Charge,
}

impl<T> Items<T> {
    pub(crate) fn new(items: Vec<T>, charge: Charge) -> Self {
        Self { items, _charge: charge }
    }
}

impl Items<String> {
    /// Fails if the container has no memory left for them.
    pub(crate) fn names(names: Vec<String>, mut charge: Charge) -> Result<Self, String> {
        if !charge.resize(bytes_of(&names)) {
            return Err(format!("a list of {} names exceeds the container's memory limit", names.len()));
        }
        Ok(Self::new(names, charge))
    }
}

impl<T: Send + Sync + Unpin + 'static> StreamProducer<Guest> for Items<T> {
    type Item = T;
    type Buffer = VecBuffer<T>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: StoreContextMut<'a, Guest>,
        mut destination: Destination<'a, T, VecBuffer<T>>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        // Wasmtime polls again only after the guest has read the buffer, so the charge outlives it.
        if self.items.is_empty() {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        destination.set_buffer(std::mem::take(&mut self.items).into());
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
