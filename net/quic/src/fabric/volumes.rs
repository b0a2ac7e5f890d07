//! Streams that carry replicated volumes between nodes.

use dhow_switch::NetError;
use dhow_tasks::BoxFuture;
use dhow_types::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::{Fabric, Inner, lost};
use crate::connection::{BiStream, Connection};
use crate::header::StreamHeader;

/// A stream on which another node offers the data of a volume.
pub struct VolumeStream {
    /// The node that its certificate names.
    pub peer: NodeName,
    /// The volume's handle.
    pub volume: String,
    /// The epoch in which the peer claims to be the primary.
    pub epoch: u64,
    /// The stream, behind its header. Dropping it refuses it.
    pub stream: BiStream,
}

impl Fabric {
    /// Gives the volume streams that peers open to `streams`. They are refused before the first call, and while it is
    /// full.
    pub fn accept_volumes(&self, streams: mpsc::Sender<VolumeStream>) {
        self.0.volumes.get_or_init(|| streams);
    }

    /// Opens a stream to the copy of a volume on another node.
    pub fn open_volume<'a>(
        &'a self,
        node: &'a NodeName,
        handle: &'a str,
        epoch: u64,
    ) -> BoxFuture<'a, Result<BiStream, NetError>> {
        Box::pin(async move {
            let header = &StreamHeader::Volume { epoch, handle: handle.to_owned() };
            let open = |connection: Connection| async move {
                let mut stream = connection.open(header).await?;
                match stream.read_u8().await {
                    Ok(_) => Ok(Some(stream)),
                    // A refusal resets the stream. That is no reason to give up the connection.
                    Err(_) if !connection.is_closed() => Ok(None),
                    Err(error) => Err(lost(error)),
                }
            };
            self.0.ask(node, open).await?.ok_or(NetError::Refused)
        })
    }
}

pub(super) async fn deliver(inner: &Inner, mut offer: VolumeStream) {
    if let Some(Ok(room)) = inner.volumes.get().map(mpsc::Sender::try_reserve)
        && offer.stream.write_u8(0).await.is_ok()
    {
        room.send(offer);
    }
}
