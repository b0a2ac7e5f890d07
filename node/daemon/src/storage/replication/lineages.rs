//! Sends a primary's [`Lineage`] to the nodes that are about to replace or remove their data.
//!
//! The message is [`MARK`], a length in four bytes, and JSON. It opens each link to an agent that understands it, and is
//! the answer to a stream with the epoch [`QUESTION`].

use std::io;
use std::time::Duration;

use dhow_quic::Fabric;
use dhow_replication::{Lineage, RUNS_MAX};
use dhow_types::NodeName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// No record has this epoch.
pub(super) const QUESTION: u64 = 0;
/// No frame has this length.
pub(super) const MARK: u32 = u32::MAX;
/// Twice the longest lineage. A longer message is refused.
const BYTES_MAX: usize = RUNS_MAX * 320;
/// The time for a question and its answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn write(writer: &mut (impl AsyncWrite + Unpin), lineage: &Lineage) -> io::Result<()> {
    let json = serde_json::to_vec(lineage)?;
    let len = u32::try_from(json.len()).map_err(io::Error::other)?;
    writer.write_all(&[&MARK.to_be_bytes()[..], &len.to_be_bytes(), &json].concat()).await
}

/// Reads the rest of the message after its [`MARK`].
pub(super) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Lineage> {
    let len = reader.read_u32().await? as usize;
    if len > BYTES_MAX {
        return Err(io::Error::other("the primary's lineage is too large"));
    }
    let mut json = vec![0; len];
    reader.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// Asks the primary for its lineage. Returns `None` if its agent is of a release that has none.
pub(super) async fn ask(fabric: &Fabric, handle: &str, primary: &NodeName) -> io::Result<Option<Lineage>> {
    let opened = fabric.open_volume(primary, handle, QUESTION).await;
    let (mut stream, has_lineages) = opened.map_err(io::Error::other)?;
    if !has_lineages {
        return Ok(None);
    }
    stream.read_u32().await?;
    read(&mut stream).await.map(Some)
}

/// Answers [`ask`], and waits until the other node has closed the stream.
pub(super) async fn answer(mut stream: dhow_quic::BiStream, lineage: Lineage) -> io::Result<()> {
    write(&mut stream, &lineage).await?;
    stream.read_u8().await.map(drop)
}
