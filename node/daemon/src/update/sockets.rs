//! Passes listening sockets to another process, attached to bytes on a Unix socket.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};

/// The sockets that stay open across a restart; further ones are closed. The units in `xtask/systemd` store as many.
const SOCKETS_MAX: usize = 2048;
/// Linux's limit of descriptors in one message.
const PER_MESSAGE_MAX: usize = 253;

/// Sends the sockets, with a copy of `text` in each message.
pub(super) fn send(to: impl AsFd, text: &str, sockets: &[OwnedFd]) -> io::Result<()> {
    if sockets.len() > SOCKETS_MAX {
        tracing::warn!(sockets = sockets.len(), limit = SOCKETS_MAX, "only some ports stay open across the restart");
    }
    let borrowed: Vec<BorrowedFd<'_>> = sockets.iter().take(SOCKETS_MAX).map(AsFd::as_fd).collect();
    for part in borrowed.chunks(PER_MESSAGE_MAX) {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(PER_MESSAGE_MAX))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(control.push(SendAncillaryMessage::ScmRights(part)), "the buffer has room for one part");
        sendmsg(&to, &[IoSlice::new(text.as_bytes())], &mut control, SendFlags::NOSIGNAL)?;
    }
    Ok(())
}

/// Appends the bytes and sockets that have arrived, without waiting. Returns the number of bytes, which is 0 at the end.
pub(super) fn receive(from: impl AsFd, bytes: &mut Vec<u8>, sockets: &mut Vec<OwnedFd>) -> io::Result<usize> {
    let mut piece = [0; 4096];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(PER_MESSAGE_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    let count = recvmsg(from, &mut [IoSliceMut::new(&mut piece)], &mut control, flags)?.bytes;
    bytes.extend_from_slice(&piece[..count]);
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            sockets.extend(received);
        }
    }
    sockets.truncate(SOCKETS_MAX);
    Ok(count)
}
