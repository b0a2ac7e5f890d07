//! `wasi:sockets/tcp` over the Pod's network.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use dhow_switch::{Bound, Connecting, Listener, NetError, ReadError, Stream};
use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress, Network};
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, DynPollable, InputStream, OutputStream, Pollable, SocketResult, StreamError,
    StreamResult, subscribe,
};

use crate::p2::bindings::wasi::sockets::tcp::{Host, HostTcpSocket, ShutdownType};
use crate::p2::bindings::wasi::sockets::tcp_create_socket;
use crate::socket::READ_BYTES_MAX;
use crate::socket::SocketsView;
use crate::socket::inputs::Input;
use crate::socket::{BACKLOG_MAX, SocketFamily, TcpOptions, destination, error_code, positive_options, set_positive};

/// A guest's TCP socket.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct TcpSocket {
    state: State,
    options: TcpOptions,
}

/// Where a socket is on its way. `start_*` moves to a state in progress, `finish_*` on from it.
#[allow(clippy::large_enum_variant, reason = "a box would cost each connection an allocation")]
enum State {
    Unbound,
    /// `start-bind` was called.
    Binding(Bound),
    Bound(Bound),
    /// `start-connect` was called.
    Connecting(Pin<Box<Connecting>>),
    /// The connection is there or has failed, `finish-connect` has not been called.
    Connected(Result<Stream, NetError>),
    /// The guest has its streams.
    Open(Arc<Stream>),
    /// `start-listen` was called.
    StartedListening(Listener),
    Listening(Listener),
    Closed,
}

impl TcpSocket {
    fn new(family: SocketFamily) -> Self {
        Self { state: State::Unbound, options: TcpOptions::new(family) }
    }

    fn family(&self) -> SocketFamily {
        self.options.tunables.family
    }

    fn in_progress(&self) -> bool {
        matches!(
            self.state,
            State::Binding(_) | State::Connecting(_) | State::Connected(_) | State::StartedListening(_)
        )
    }

    /// Refuses a new operation while another is under way.
    fn check_idle(&self) -> SocketResult<()> {
        if self.in_progress() { Err(ErrorCode::ConcurrencyConflict.into()) } else { Ok(()) }
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.state {
            State::Connecting(connecting) => {
                let result = std::task::ready!(connecting.as_mut().poll(cx));
                self.state = State::Connected(result);
                Poll::Ready(())
            }
            State::Listening(listener) => listener.poll_acceptable(cx),
            _ => Poll::Ready(()),
        }
    }
}

#[async_trait::async_trait]
impl Pollable for TcpSocket {
    async fn ready(&mut self) {
        poll_fn(|cx| self.poll_ready(cx)).await;
    }
}

impl tcp_create_socket::Host for SocketsView<'_> {
    fn create_tcp_socket(&mut self, family: IpAddressFamily) -> SocketResult<Resource<TcpSocket>> {
        Ok(self.table.push(TcpSocket::new(family.into()))?)
    }
}

impl SocketsView<'_> {
    fn push_streams(
        &mut self,
        stream: &Arc<Stream>,
        parent: &Resource<TcpSocket>,
    ) -> SocketResult<(Resource<DynInputStream>, Resource<DynOutputStream>)> {
        let input = Arc::new(Input { signal: self.inputs.poller.signal(), stream: stream.clone() });
        let known = Arc::downgrade(&input);
        let input = self.table.push_child::<DynInputStream, _>(Box::new(Incoming { input, ended: false }), parent)?;
        self.inputs.add(input.rep(), self.table.get(&input)?, known);
        let output: DynOutputStream = Box::new(Outgoing { stream: stream.clone(), permit: 0 });
        Ok((input, self.table.push_child(output, parent)?))
    }
}

fn option<'a>(view: &'a mut SocketsView<'_>, this: &Resource<TcpSocket>) -> SocketResult<&'a TcpOptions> {
    Ok(&view.table.get(this)?.options)
}

fn set_option(
    view: &mut SocketsView<'_>,
    this: &Resource<TcpSocket>,
    set: impl FnOnce(&mut TcpOptions) -> SocketResult<()>,
) -> SocketResult<()> {
    let socket = view.table.get_mut(this)?;
    set(&mut socket.options)?;
    if let State::Open(stream) = &socket.state {
        socket.options.apply(stream);
    }
    Ok(())
}

impl Host for SocketsView<'_> {}

impl HostTcpSocket for SocketsView<'_> {
    fn start_bind(
        &mut self,
        this: Resource<TcpSocket>,
        _network: Resource<Network>,
        address: IpSocketAddress,
    ) -> SocketResult<()> {
        if !self.grants.allows_tcp_bind() {
            return Err(ErrorCode::AccessDenied.into());
        }
        let address = SocketAddr::from(address);
        let net = self.net;
        let socket = self.table.get_mut(&this)?;
        socket.check_idle()?;
        if !matches!(socket.state, State::Unbound) {
            return Err(ErrorCode::InvalidState.into());
        }
        let address = socket.family().unicast(address).ok_or(ErrorCode::InvalidArgument)?;
        socket.state = State::Binding(net.bind(address).map_err(error_code)?);
        Ok(())
    }

    fn finish_bind(&mut self, this: Resource<TcpSocket>) -> SocketResult<()> {
        let socket = self.table.get_mut(&this)?;
        match std::mem::replace(&mut socket.state, State::Closed) {
            State::Binding(bound) => {
                socket.state = State::Bound(bound);
                Ok(())
            }
            other => {
                socket.state = other;
                Err(ErrorCode::NotInProgress.into())
            }
        }
    }

    fn start_connect(
        &mut self,
        this: Resource<TcpSocket>,
        _network: Resource<Network>,
        address: IpSocketAddress,
    ) -> SocketResult<()> {
        let to = SocketAddr::from(address);
        let net = self.net;
        let socket = self.table.get_mut(&this)?;
        socket.check_idle()?;
        if !matches!(socket.state, State::Unbound | State::Bound(_)) {
            return Err(ErrorCode::InvalidState.into());
        }
        let to = destination(socket.family(), to)?;
        if !self.grants.allows_address("tcp", to) {
            return Err(ErrorCode::AccessDenied.into());
        }
        let connecting = match std::mem::replace(&mut socket.state, State::Closed) {
            State::Bound(bound) => bound.connect(to),
            _ => net.connect(to),
        };
        socket.state = State::Connecting(Box::pin(connecting));
        Ok(())
    }

    fn finish_connect(
        &mut self,
        this: Resource<TcpSocket>,
    ) -> SocketResult<(Resource<DynInputStream>, Resource<DynOutputStream>)> {
        let socket = self.table.get_mut(&this)?;
        if !matches!(socket.state, State::Connecting(_) | State::Connected(_)) {
            return Err(ErrorCode::NotInProgress.into());
        }
        if socket.poll_ready(&mut Context::from_waker(Waker::noop())).is_pending() {
            return Err(ErrorCode::WouldBlock.into());
        }
        let State::Connected(result) = std::mem::replace(&mut socket.state, State::Closed) else {
            return Err(ErrorCode::InvalidState.into());
        };
        let stream = Arc::new(result.map_err(error_code)?);
        socket.options.apply(&stream);
        socket.state = State::Open(stream.clone());
        self.push_streams(&stream, &this)
    }

    fn start_listen(&mut self, this: Resource<TcpSocket>) -> SocketResult<()> {
        let socket = self.table.get_mut(&this)?;
        socket.check_idle()?;
        match std::mem::replace(&mut socket.state, State::Closed) {
            State::Bound(bound) => {
                socket.state = State::StartedListening(bound.listen(socket.options.backlog));
                Ok(())
            }
            other => {
                socket.state = other;
                Err(ErrorCode::InvalidState.into())
            }
        }
    }

    fn finish_listen(&mut self, this: Resource<TcpSocket>) -> SocketResult<()> {
        let socket = self.table.get_mut(&this)?;
        match std::mem::replace(&mut socket.state, State::Closed) {
            State::StartedListening(listener) => {
                socket.state = State::Listening(listener);
                Ok(())
            }
            other => {
                socket.state = other;
                Err(ErrorCode::NotInProgress.into())
            }
        }
    }

    fn accept(
        &mut self,
        this: Resource<TcpSocket>,
    ) -> SocketResult<(Resource<TcpSocket>, Resource<DynInputStream>, Resource<DynOutputStream>)> {
        let socket = self.table.get_mut(&this)?;
        let options = socket.options;
        let State::Listening(listener) = &socket.state else {
            return Err(ErrorCode::InvalidState.into());
        };
        let stream = match listener.try_accept() {
            None => return Err(ErrorCode::WouldBlock.into()),
            Some(result) => Arc::new(result.map_err(error_code)?),
        };
        options.apply(&stream);
        let accepted = self.table.push(TcpSocket { state: State::Open(stream.clone()), options })?;
        let (input, output) = self.push_streams(&stream, &accepted)?;
        Ok((accepted, input, output))
    }

    fn local_address(&mut self, this: Resource<TcpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.table.get(&this)?;
        let address = match &socket.state {
            State::Bound(bound) => bound.local_addr(),
            State::Open(stream) => stream.local_addr(),
            State::Listening(listener) | State::StartedListening(listener) => listener.local_addr(),
            State::Connected(Ok(stream)) => stream.local_addr(),
            _ => return Err(ErrorCode::InvalidState.into()),
        };
        Ok(socket.family().to_guest(address).into())
    }

    fn remote_address(&mut self, this: Resource<TcpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.table.get(&this)?;
        match &socket.state {
            State::Open(stream) => Ok(socket.family().to_guest(stream.peer_addr()).into()),
            _ => Err(ErrorCode::InvalidState.into()),
        }
    }

    fn is_listening(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<bool> {
        Ok(matches!(self.table.get(&this)?.state, State::Listening(_)))
    }

    fn address_family(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<IpAddressFamily> {
        Ok(self.table.get(&this)?.family().into())
    }

    fn set_listen_backlog_size(&mut self, this: Resource<TcpSocket>, value: u64) -> SocketResult<()> {
        let socket = self.table.get_mut(&this)?;
        if value == 0 {
            return Err(ErrorCode::InvalidArgument.into());
        }
        match socket.state {
            State::Unbound | State::Bound(_) => {
                socket.options.backlog = value.min(BACKLOG_MAX) as usize;
                Ok(())
            }
            State::Listening(_) | State::StartedListening(_) => Err(ErrorCode::NotSupported.into()),
            _ => Err(ErrorCode::InvalidState.into()),
        }
    }

    fn keep_alive_enabled(&mut self, this: Resource<TcpSocket>) -> SocketResult<bool> {
        Ok(option(self, &this)?.keep_alive.enabled)
    }

    fn set_keep_alive_enabled(&mut self, this: Resource<TcpSocket>, value: bool) -> SocketResult<()> {
        set_option(self, &this, |options| {
            options.keep_alive.enabled = value;
            Ok(())
        })
    }

    positive_options! {
        TcpSocket;
        keep_alive_idle_time, set_keep_alive_idle_time: u64 = keep_alive.idle_ns;
        keep_alive_interval, set_keep_alive_interval: u64 = keep_alive.interval_ns;
        keep_alive_count, set_keep_alive_count: u32 = keep_alive.count;
        hop_limit, set_hop_limit: u8 = tunables.hop_limit;
        receive_buffer_size, set_receive_buffer_size: u64 = tunables.receive_buffer;
        send_buffer_size, set_send_buffer_size: u64 = tunables.send_buffer;
    }

    fn subscribe(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table, this)
    }

    fn shutdown(&mut self, this: Resource<TcpSocket>, how: ShutdownType) -> SocketResult<()> {
        let State::Open(stream) = &self.table.get(&this)?.state else {
            return Err(ErrorCode::InvalidState.into());
        };
        if matches!(how, ShutdownType::Receive | ShutdownType::Both) {
            stream.shutdown_read();
        }
        if matches!(how, ShutdownType::Send | ShutdownType::Both) {
            stream.shutdown_write();
        }
        Ok(())
    }

    fn drop(&mut self, this: Resource<TcpSocket>) -> wasmtime::Result<()> {
        self.table.delete(this)?;
        Ok(())
    }
}

/// The reading half of a connection.
struct Incoming {
    input: Arc<Input>,
    ended: bool,
}

impl InputStream for Incoming {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        if self.ended {
            return Err(StreamError::Closed);
        }
        if size == 0 {
            return Ok(Bytes::new());
        }
        self.input.signal.reset();
        match self.input.stream.try_read(size.min(READ_BYTES_MAX)) {
            // `splice` lets the guest keep these bytes, which must not be at the peer's cost.
            Ok(Some(bytes)) => Ok(dhow_heap::adopt(bytes.into()).into()),
            Ok(None) => Ok(Bytes::new()),
            Err(ReadError::Eof) => {
                self.ended = true;
                Err(StreamError::Closed)
            }
            Err(ReadError::Reset) => {
                self.ended = true;
                Err(connection_reset())
            }
        }
    }
}

#[async_trait::async_trait]
impl Pollable for Incoming {
    async fn ready(&mut self) {
        if !self.ended {
            self.input.signal.reset();
            poll_fn(|cx| self.input.stream.poll_readable(cx)).await;
        }
    }
}

/// The writing half of a connection.
struct Outgoing {
    stream: Arc<Stream>,
    /// The remainder of the last `check-write`. The connection's window may have shrunk since.
    permit: usize,
}

impl OutputStream for Outgoing {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        if bytes.len() > self.permit && bytes.len() > self.stream.writable_bytes() {
            return Err(StreamError::trap("write exceeds the size permitted by `check-write`"));
        }
        self.permit = self.permit.saturating_sub(bytes.len());
        self.stream.try_write(bytes).map_err(|_| connection_reset())
    }

    fn flush(&mut self) -> StreamResult<()> {
        // Written bytes are on their way at once; there is no buffer in between that could be pushed.
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.permit = self.stream.writable_bytes();
        Ok(self.permit)
    }
}

#[async_trait::async_trait]
impl Pollable for Outgoing {
    async fn ready(&mut self) {
        poll_fn(|cx| self.stream.poll_writable(cx)).await;
    }
}

fn connection_reset() -> StreamError {
    StreamError::LastOperationFailed(io::Error::from(io::ErrorKind::ConnectionReset).into())
}
