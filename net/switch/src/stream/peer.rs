//! Inspects the other end of a connection without reading from it. This may cost system calls.

use super::host_stream::Socket;
use super::remote_stream::RemoteStream;
use super::{End, Pipe, Stream};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::os::fd::AsFd;
use std::sync::{Arc, Weak};

/// A handle for the other end of a [`Stream`]. It does not keep the connection open.
#[derive(Clone, Debug)]
pub struct Peer(Transport);

#[derive(Clone, Debug)]
enum Transport {
    Pipe { pipe: Weak<Pipe>, side: usize },
    Host(Weak<Socket>),
    Remote(Weak<RemoteStream>),
}

/// The state of the bytes that a peer sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Input {
    pub(crate) has_unread: bool,
    pub(crate) has_ended: bool,
}

impl Stream {
    pub fn peer(&self) -> Peer {
        Peer(match &self.end {
            End::Pipe { pipe, side } => Transport::Pipe { pipe: Arc::downgrade(pipe), side: *side },
            End::Host(host) => Transport::Host(Arc::downgrade(host.socket())),
            End::Remote(remote) => Transport::Remote(Arc::downgrade(remote)),
        })
    }
}

impl Peer {
    /// Checks whether it sends no more. TCP does not tell whether it still listens.
    pub fn has_ended(&self) -> bool {
        self.input().has_ended
    }

    pub(crate) fn input(&self) -> Input {
        let input = match &self.0 {
            Transport::Pipe { pipe, side } => pipe.upgrade().map(|pipe| pipe.halves[*side].input()),
            Transport::Host(socket) => socket.upgrade().map(|socket| socket.input()),
            Transport::Remote(remote) => remote.upgrade().map(|remote| remote.input()),
        };
        input.unwrap_or(Input { has_unread: false, has_ended: true })
    }
}

impl Input {
    pub(crate) fn of_socket(socket: impl AsFd) -> Self {
        let mut polled = [PollFd::new(&socket, PollFlags::IN | PollFlags::RDHUP)];
        if poll(&mut polled, Some(&Timespec::default())) != Ok(1) {
            return Self::default();
        }
        Self {
            has_unread: rustix::io::ioctl_fionread(&socket).is_ok_and(|bytes| bytes > 0),
            has_ended: polled[0].revents().intersects(PollFlags::RDHUP | PollFlags::HUP),
        }
    }
}
