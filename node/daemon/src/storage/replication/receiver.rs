//! The copy's end of a link: sends its manifest, stores frames, and acknowledges them.
//!
//! Each answer starts with a tag. [`MANIFEST`] is followed by a length in four bytes and the manifest, [`ACK`] by the
//! number of a change in eight bytes, and the others by nothing.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use dhow_quic::BiStream;
use dhow_replication::{Content, In, Lineage, Point, Seq, StreamId};
use dhow_volume::{CopyError, FRAME_BYTES_MAX, Frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot, watch};

use super::disk::{Disk, SharedDisk};
use super::{Failure, blocking, lineages};

pub(super) const ALIVE: u8 = 0;
pub(super) const MANIFEST: u8 = 1;
pub(super) const ACK: u8 = 2;
pub(super) const OBJECTION: u8 = 3;
/// A change contradicts the earlier ones, so the primary's directory is damaged.
pub(super) const CONTRADICTION: u8 = 4;

/// The time without another message after which [`ALIVE`] is sent. A catch-up of a large volume takes minutes.
const ALIVE_EVERY: Duration = Duration::from_secs(2);
/// The free space of the buffer before each read, which bounds the frames that are stored in one step.
const READ_BYTES: usize = 256 << 10;

/// One stream from the primary.
pub(super) struct Receiver {
    pub(super) disk: Arc<SharedDisk>,
    pub(super) id: StreamId,
    /// The state of the data when the stream was accepted.
    pub(super) content: Content,
    /// True if the stream does not overwrite the data.
    pub(super) is_beside: bool,
    pub(super) inputs: mpsc::Sender<In>,
    pub(super) offers: mpsc::Sender<Offer>,
}

/// A primary's lineage. No frame of its stream is stored before the driver has consented.
pub(super) struct Offer {
    pub(super) stream: StreamId,
    pub(super) lineage: Lineage,
    /// The position of this node's data.
    pub(super) own: Option<Point>,
    pub(super) is_beside: bool,
    pub(super) consent: oneshot::Sender<()>,
}

/// An answer that the member has decided on.
#[derive(Clone, Copy)]
pub(super) enum Reply {
    Ack(Seq),
    Objection,
}

impl Receiver {
    /// Runs the stream until it fails. Only `replies` acknowledges changes.
    pub(super) async fn run(self, stream: BiStream, replies: watch::Receiver<Reply>) -> Result<(), Failure> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (manifest, made) = oneshot::channel();
        let ended = tokio::select! {
            stored = self.store(&mut reader, manifest) => stored,
            answered = answer(&mut writer, made, replies) => Ok(answered?),
        };
        if matches!(ended, Err(Failure::Data(CopyError::Differs(_)))) {
            return Ok(send_last(&mut writer, CONTRADICTION).await?);
        }
        ended
    }

    async fn store(&self, reader: &mut ReadHalf<BiStream>, manifest: oneshot::Sender<Vec<u8>>) -> Result<(), Failure> {
        let disk = self.disk.clone();
        let id = self.id;
        let content = self.content;
        let is_beside = self.is_beside;
        let follow = move |disk: &mut Disk| if is_beside { disk.follow_beside(content) } else { disk.follow(content) };
        let (made, own) = blocking(move || disk.write(id, |disk| Ok((follow(disk)?, disk.position()?)))).await?;
        manifest.send(made).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        let mut buffer = BytesMut::new();
        match reader.read_u32().await? {
            lineages::MARK => {
                let lineage = lineages::read(reader).await?;
                let (consent, consented) = oneshot::channel();
                self.offers
                    .send(Offer { stream: id, lineage, own, is_beside, consent })
                    .await
                    .map_err(io::Error::other)?;
                if consented.await.is_err() {
                    return std::future::pending().await;
                }
            }
            // A primary of a release without lineages.
            len => buffer.put_u32(len),
        }
        loop {
            buffer.reserve(READ_BYTES);
            if reader.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            let (frames, flush) = take_frames(&mut buffer)?;
            if frames.is_empty() && !flush {
                continue;
            }
            let disk = self.disk.clone();
            if let Some(seq) = blocking(move || disk.write(id, |disk| disk.append(&frames, flush))).await? {
                self.inputs.send(In::Durable { stream: id, seq }).await.map_err(io::Error::other)?;
            }
        }
    }
}

async fn answer(
    writer: &mut WriteHalf<BiStream>,
    mut manifest: oneshot::Receiver<Vec<u8>>,
    mut replies: watch::Receiver<Reply>,
) -> io::Result<()> {
    loop {
        let message = tokio::select! {
            made = &mut manifest, if !manifest.is_terminated() => {
                let made = made.map_err(io::Error::other)?;
                [&[MANIFEST], &u32::try_from(made.len()).map_err(io::Error::other)?.to_be_bytes()[..], &made].concat()
            }
            changed = replies.changed() => {
                changed.map_err(io::Error::other)?;
                let reply = *replies.borrow_and_update();
                match reply {
                    Reply::Ack(seq) => [&[ACK], &seq.to_be_bytes()[..]].concat(),
                    Reply::Objection => return send_last(writer, OBJECTION).await,
                }
            }
            () = tokio::time::sleep(ALIVE_EVERY) => vec![ALIVE],
        };
        writer.write_all(&message).await?;
    }
}

async fn send_last(writer: &mut WriteHalf<BiStream>, tag: u8) -> io::Result<()> {
    writer.write_u8(tag).await?;
    // Dropping the stream resets it, which may discard the message.
    tokio::time::sleep(ALIVE_EVERY).await;
    Ok(())
}

/// Takes the complete frames out of `buffer`, and tells whether an acknowledgement was asked for among them.
fn take_frames(buffer: &mut BytesMut) -> Result<(Vec<Frame>, bool), CopyError> {
    let mut frames = Vec::new();
    let mut flush = false;
    while let Some(len) = buffer.first_chunk().map(|len| u32::from_be_bytes(*len) as usize) {
        if len > FRAME_BYTES_MAX {
            return Err(CopyError::Refused("a frame is too large"));
        }
        match buffer[4..].get(..len) {
            None => break,
            Some([]) => flush = true,
            Some(body) => frames.push(Frame::decode(body)?),
        }
        buffer.advance(4 + len);
    }
    Ok((frames, flush))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_taken_when_complete_and_bad_ones_are_refused() {
        let frame = Frame::Commit { epoch: 1, seq: 2 };
        let mut body = Vec::new();
        frame.encode(&mut body);
        let wire = [&(body.len() as u32).to_be_bytes()[..], &body, &[0; 4]].concat();
        for cut in 0..wire.len() {
            let mut buffer = BytesMut::from(&wire[..cut]);
            let (mut frames, early) = take_frames(&mut buffer).unwrap();
            buffer.extend_from_slice(&wire[cut..]);
            let (rest, flush) = take_frames(&mut buffer).unwrap();
            frames.extend(rest);
            assert_eq!((frames, early, flush, buffer.len()), (vec![frame.clone()], false, true, 0), "cut at {cut}");
        }
        for bad in [&[0xff; 4][..], &[0, 0, 0, 1, 99]] {
            assert!(take_frames(&mut BytesMut::from(bad)).is_err());
        }
    }
}
