//! The rows of a running statement, collected or streamed to the guest.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dhow_host::Guest;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, Destination, FutureReader, Lift, Lower, StreamProducer, StreamReader, StreamResult, VecBuffer,
};

use super::session::Running;
use super::{Backend, Error, Held, Interface, within};

/// Maximum read-ahead of a stream. A smaller result frees its connection for the next statement even if
/// the guest has not read it yet.
const READ_AHEAD_BYTES: usize = 1 << 20;

pub(crate) struct Rows<I: Interface> {
    running: Running<I::Backend>,
    columns: Vec<<I::Backend as Backend>::Column>,
    _columns_held: Held,
    timeout: Duration,
    started: Instant,
}

/// The result of an async `query`: the columns, the rows, and how the statement ended.
pub(crate) type Streamed<I, E> =
    (Vec<<I as Interface>::Column>, StreamReader<Vec<<I as Interface>::Value>>, FutureReader<Result<(), E>>);

/// The tasks that fill the streams of one instance. They end with it.
#[derive(Default)]
struct Pumps(Mutex<JoinSet<()>>);

struct BufferedRow<V> {
    values: Vec<V>,
    _held: Held,
    _room: OwnedSemaphorePermit,
}

/// The channel is bounded by [`READ_AHEAD_BYTES`], through each row's permit.
struct Producer<V>(mpsc::UnboundedReceiver<BufferedRow<V>>);

impl<I: Interface> Rows<I> {
    pub(super) fn new(
        mut running: Running<I::Backend>,
        columns: Vec<<I::Backend as Backend>::Column>,
        timeout: Duration,
        started: Instant,
    ) -> Result<Self, Error> {
        let on_heap: usize = columns.iter().map(<I::Backend as Backend>::column_bytes).sum();
        let mut held = running.memory();
        held.add(size_of_val(&columns[..]) + on_heap)?;
        Ok(Self { running, columns, _columns_held: held, timeout, started })
    }

    pub(crate) fn columns(&self) -> Vec<I::Column> {
        self.columns.iter().map(I::column).collect()
    }

    /// Reads all rows. The result is charged until the returned [`Held`] is dropped.
    pub(crate) async fn collect(mut self) -> Result<(Vec<Vec<I::Value>>, Held), Error> {
        let limit = self.timeout;
        let deadline = self.started + self.timeout;
        let mut rows = Vec::new();
        let mut held = self.running.memory();
        let read = async {
            while let Some(row) = self.next(&mut held).await? {
                rows.push(row);
            }
            Ok(())
        };
        timeout_at(deadline, read)
            .await
            .unwrap_or(Err(Error::Timeout(limit)))
            .map_err(<I::Backend as Backend>::row_error)?;
        Ok((rows, held))
    }

    /// Returns once the first row has arrived or the statement has ended.
    #[expect(clippy::disallowed_methods, reason = "one for each statement")]
    pub(crate) async fn stream<E>(self, accessor: &Accessor<Guest>) -> wasmtime::Result<Streamed<I, E>>
    where
        E: From<Error> + Lift + Lower + Send + Sync + 'static,
    {
        let columns = self.columns();
        // Limited in bytes instead of rows: `pump` waits while `READ_AHEAD_BYTES` are queued.
        let (sender, receiver) = mpsc::unbounded_channel();
        let (first_sender, first) = oneshot::channel();
        let (end_sender, end) = oneshot::channel();
        let mut pump = Box::pin(async move {
            let ended = self.pump(&sender, first_sender).await.map_err(<I::Backend as Backend>::row_error);
            end_sender.send(ended.map_err(E::from)).ok();
        });
        // A small result ends here without a task, so its connection is reusable even if the instance ends right away.
        let has_ended = tokio::select! {
            biased;
            () = &mut pump => true,
            _ = first => false,
        };
        accessor.with(|mut access| {
            if !has_ended {
                let pumps = access.data_mut().state.get_or_init(Pumps::default);
                let mut pumps = pumps.0.lock();
                while pumps.try_join_next().is_some() {}
                pumps.spawn(dhow_host::sponsored(pump));
            }
            Ok((columns, StreamReader::new(&mut access, Producer(receiver))?, FutureReader::new(&mut access, end)?))
        })
    }

    /// The time limit applies to each row, because the guest decides how fast they are read.
    #[expect(clippy::disallowed_methods, reason = "one for each statement")]
    async fn pump(
        mut self,
        sender: &mpsc::UnboundedSender<BufferedRow<I::Value>>,
        first: oneshot::Sender<()>,
    ) -> Result<(), Error> {
        let room = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
        let mut first = Some(first);
        loop {
            let mut held = self.running.memory();
            let Some(values) = within(self.timeout, self.next(&mut held)).await? else { return Ok(()) };
            drop(first.take());
            let bytes = held.bytes().min(READ_AHEAD_BYTES) as u32;
            let permit = room.clone().acquire_many_owned(bytes).await.expect("the semaphore is never closed");
            if sender.send(BufferedRow { values, _held: held, _room: permit }).is_err() {
                // The guest has dropped the stream. The statement may write, so it runs to its end.
                return within(self.timeout, self.skip_rest()).await;
            }
        }
    }

    async fn next(&mut self, held: &mut Held) -> Result<Option<Vec<I::Value>>, Error> {
        let Some(row) = self.running.next_row().await? else { return Ok(None) };
        held.add(row.len() + size_of::<BufferedRow<I::Value>>() + self.columns.len() * size_of::<I::Value>())?;
        let decoded = I::decode(&self.columns, &row, held);
        if matches!(decoded, Err(Error::Conversion(_))) {
            // The connection, and a transaction on it, remain usable.
            self.skip_rest().await?;
        }
        decoded.map(Some)
    }

    async fn skip_rest(&mut self) -> Result<(), Error> {
        while self.running.next_row().await?.is_some() {}
        Ok(())
    }
}

impl<V: Unpin + Send + Sync + 'static> StreamProducer<Guest> for Producer<V> {
    type Item = Vec<V>;
    type Buffer = VecBuffer<Vec<V>>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'a, Guest>,
        mut destination: Destination<'a, Self::Item, Self::Buffer>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let wanted = destination.remaining(&mut store).unwrap_or(1);
        if wanted == 0 {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        let mut rows = Vec::new();
        Poll::Ready(Ok(match self.0.poll_recv_many(cx, &mut rows, wanted) {
            Poll::Ready(0) => StreamResult::Dropped,
            Poll::Ready(_) => {
                destination.set_buffer(rows.into_iter().map(|row| row.values).collect::<Vec<_>>().into());
                StreamResult::Completed
            }
            Poll::Pending if finish => StreamResult::Cancelled,
            Poll::Pending => return Poll::Pending,
        }))
    }
}
