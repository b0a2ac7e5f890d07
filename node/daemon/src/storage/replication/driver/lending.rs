//! Repairs a primary from a copy, which needs no control plane.
//!
//! The primary opens a stream with [`ASKING`] set in its epoch, which an earlier release refuses. The copy answers with one
//! byte. The stream is then a link in the other direction, which ends after its catch-up.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dhow_quic::BiStream;
use dhow_replication::{Lineage, Record, StreamId};
use dhow_tasks::boxed;
use dhow_types::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{Instant, timeout};

use super::super::{Failure, lineages};
use super::sender::{await_end, read_manifest, send_catch_up};
use super::{Context, Driver, Event};

pub(super) const ASKING: u64 = 1 << 63;
/// The longest wait for the copy's answer. It bounds the attempts in flight.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl Driver {
    /// The syncs of a `local` volume do not wait for its copy, so that has nothing to lend.
    pub(super) fn borrow(&mut self, from: NodeName, epoch: u64) {
        let context = self.context.clone();
        if context.settings.is_local || self.rests_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        self.tasks.spawn(boxed(async move {
            let ask = async {
                let (mut stream, _) = context.fabric.open_volume(&from, &context.handle, epoch | ASKING).await.ok()?;
                stream.read_u8().await.ok().map(|_| stream)
            };
            let stream = timeout(ANSWER_TIMEOUT, ask).await.ok().flatten();
            stream.map_or(Event::Wake, |stream| Event::Lent { stream, from, epoch })
        }));
    }

    pub(super) fn lend(&mut self, id: StreamId) {
        let Some((stream, record)) = self.offered.1.take().zip(self.member.record().cloned()) else { return };
        let context = self.context.clone();
        let lineage = self.lineage();
        tracing::info!(volume = context.settings.volume, primary = %record.primary, "repairing the primary from this copy");
        let task = self.tasks.spawn(boxed(async move {
            match lend(context, lineage, &record, stream).await {
                Err(Failure::Data(error @ dhow_volume::CopyError::Damaged(_))) => Event::CopyFailed(id, error),
                _ => Event::Wake,
            }
        }));
        self.lending.replace(task).inspect(|earlier| earlier.abort());
    }
}

async fn lend(context: Arc<Context>, lineage: Lineage, record: &Record, stream: BiStream) -> Result<(), Failure> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    writer.write_u8(0).await?;
    let point = context.on_disk(super::Disk::position).await?.ok_or(io::Error::from(io::ErrorKind::NotFound))?;
    lineages::write(&mut writer, &lineage.ending_at(point, record)).await?;
    let manifest = read_manifest(&mut reader).await?;
    let disk = context.disk.clone();
    let limits = context.limits;
    let scan = move |send: &mut dyn FnMut(_) -> _| disk.with(|disk| disk.lend(point, &manifest, limits, send));
    send_catch_up(&mut writer, scan, |_, _| {}).await?;
    // Dropping the stream may discard what has not arrived.
    await_end(&mut reader).await
}
