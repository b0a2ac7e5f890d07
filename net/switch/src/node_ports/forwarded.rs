//! Counts the requests that the node forwards, so that a restart waits for them wherever their Pod runs.

use super::tcp::close_on_drop;
use crate::switch::Switch;
use dhow_mesh::http1::{Event, Observer};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The open requests of one switch. There are two counts because their sum never falls to zero under steady load.
#[derive(Default)]
pub(super) struct Forwarded {
    earlier: AtomicUsize,
    later: AtomicUsize,
    is_marked: AtomicBool,
}

/// A request that counts as open until this is dropped.
pub struct ForwardedRequest {
    switch: Switch,
    is_later: bool,
}

/// A client's connection whose bytes the node relays. Its HTTP/1 requests count as forwarded.
pub struct RelayedClient<T> {
    io: T,
    socket: fn(&T) -> &TcpStream,
    switch: Switch,
    observer: Observer,
    last: Option<Event>,
    request: Option<ForwardedRequest>,
}

impl Switch {
    /// Counts a request that the node forwards.
    pub fn begin_forwarding(&self) -> ForwardedRequest {
        let is_later = self.open_ports().forwarded.is_marked.load(Ordering::Relaxed);
        let request = ForwardedRequest { switch: self.clone(), is_later };
        request.count().fetch_add(1, Ordering::Relaxed);
        request
    }

    /// Separates the requests that are open now from later ones, for [`Self::forwards_marked_requests`].
    pub fn mark_forwarded_requests(&self) {
        self.open_ports().forwarded.is_marked.store(true, Ordering::Relaxed);
    }

    /// Returns whether a request that began before [`Self::mark_forwarded_requests`] is still open.
    pub fn forwards_marked_requests(&self) -> bool {
        self.open_ports().forwarded.earlier.load(Ordering::Relaxed) > 0
    }

    /// Returns whether any forwarded request is open.
    pub fn forwards_requests(&self) -> bool {
        self.forwards_marked_requests() || self.open_ports().forwarded.later.load(Ordering::Relaxed) > 0
    }
}

impl ForwardedRequest {
    fn count(&self) -> &AtomicUsize {
        let forwarded = &self.switch.open_ports().forwarded;
        if self.is_later { &forwarded.later } else { &forwarded.earlier }
    }
}

impl Drop for ForwardedRequest {
    fn drop(&mut self) {
        self.count().fetch_sub(1, Ordering::Relaxed);
    }
}

impl<T> RelayedClient<T> {
    /// Observes `io`, whose underlying socket `socket` returns.
    pub fn new(switch: &Switch, io: T, socket: fn(&T) -> &TcpStream) -> Self {
        Self { io, socket, switch: switch.clone(), observer: Observer::default(), last: None, request: None }
    }

    /// Returns the underlying socket.
    pub fn socket(&self) -> &TcpStream {
        (self.socket)(&self.io)
    }

    fn update_count(&mut self) {
        // What follows a response with status 101 has no end to wait for.
        let is_responding = matches!(self.last, Some(Event::Response(200..) | Event::Complete));
        if is_responding || self.observer.owes_response() {
            self.request.get_or_insert_with(|| self.switch.begin_forwarding());
        } else {
            self.request = None;
        }
    }
}

/// A reset would discard the end of a complete response that the kernel has yet to send.
impl<T> Drop for RelayedClient<T> {
    fn drop(&mut self) {
        if self.last == Some(Event::Idle) && self.switch.is_handing_over() {
            close_on_drop(self.socket());
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for RelayedClient<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
        this.observer.handle_received(&buf.filled()[before..], |event| this.last = Some(event));
        this.update_count();
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for RelayedClient<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let count = ready!(Pin::new(&mut this.io).poll_write(cx, bytes))?;
        this.observer.handle_sent(&bytes[..count], |event| this.last = Some(event));
        this.update_count();
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.io).poll_shutdown(cx))?;
        self.request = None;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_ports::tcp::{listen, reset_on_drop};
    use crate::switch::Config;
    use dhow_types::NodeName;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    fn switch() -> Switch {
        Switch::new(Config::new(NodeName::new("n"), [127, 0, 0, 1].into()))
    }

    #[tokio::test]
    async fn later_requests_do_not_count_as_marked() {
        let switch = switch();
        let earlier = switch.begin_forwarding();
        switch.mark_forwarded_requests();
        let later = switch.begin_forwarding();
        assert!(switch.forwards_marked_requests());
        drop(earlier);
        assert!(switch.forwards_requests() && !switch.forwards_marked_requests());
        drop(later);
        assert!(!switch.forwards_requests());
    }

    #[tokio::test]
    async fn a_relayed_request_counts_from_its_head_to_the_end_of_its_response() {
        const GET: &str = "GET / HTTP/1.1\r\n\r\n";
        for (request, response, is_open, is_reset) in [
            ("GET / HTTP/1.1\r\nhost", "", false, true),
            (GET, "", true, true),
            (GET, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na", true, true),
            (GET, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab", false, false),
            (GET, "HTTP/1.1 101 Switching Protocols\r\n\r\n", false, true),
            ("\x16\x03\x01", "", false, true),
        ] {
            let switch = switch();
            let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let mut relayed = RelayedClient::new(&switch, listener.accept().await.unwrap().0, |socket| socket);
            reset_on_drop(relayed.socket());
            client.write_all(request.as_bytes()).await.unwrap();
            relayed.read_exact(&mut vec![0; request.len()]).await.unwrap();
            relayed.write_all(response.as_bytes()).await.unwrap();
            assert_eq!(switch.forwards_requests(), is_open, "{request:?} {response:?}");

            switch.hand_over();
            drop(relayed);
            assert!(!switch.forwards_requests());
            assert_eq!(client.read_to_end(&mut Vec::new()).await.is_err(), is_reset, "{request:?} {response:?}");
        }
    }
}
