//! TCP sockets that never block. A method that fails returns the name of an `errno`.

use crate::event_loop::Watch;
use rquickjs::class::Trace;
use rquickjs::prelude::List;
use rquickjs::{ArrayBuffer, Ctx, IntoJs, JsLifetime, Result, TypedArray, Value};
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use wasip2::io::streams::{InputStream, OutputStream, StreamError};
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress};
use wasip2::sockets::tcp::{ShutdownType, TcpSocket};
use wasip2::sockets::tcp_create_socket::create_tcp_socket;

#[rquickjs::module]
pub mod native {
    pub use super::Socket;
}

/// The fields are dropped in this order, because WASI traps if a resource outlives its parent.
#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Socket {
    #[qjs(skip_trace)]
    connection: Option<Connection>,
    /// Is on while the socket listens or connects.
    #[qjs(skip_trace)]
    progress: Option<Watch>,
    #[qjs(skip_trace)]
    socket: Option<TcpSocket>,
    /// The handle that the event loop calls.
    id: u32,
}

struct Connection {
    readable: Watch,
    writable: Watch,
    input: InputStream,
    output: OutputStream,
    staged: VecDeque<u8>,
}

type Outcome<T> = std::result::Result<T, ErrorCode>;

#[rquickjs::methods(rename_all = "camelCase")]
impl Socket {
    #[qjs(constructor)]
    pub fn new(id: u32) -> Self {
        Self { connection: None, progress: None, socket: None, id }
    }

    pub fn bind(&mut self, host: String, port: u16) -> Option<&'static str> {
        attempt(|| {
            let address = self.open(&host, port)?;
            self.socket()?.start_bind(&instance_network(), address)?;
            self.socket()?.finish_bind()
        })
    }

    pub fn listen(&mut self, backlog: u32) -> Option<&'static str> {
        attempt(|| {
            let socket = self.socket()?;
            socket.set_listen_backlog_size(backlog.into())?;
            socket.start_listen()?;
            socket.finish_listen()?;
            self.watch_progress()
        })
    }

    /// Returns a socket for the handle `id`.
    pub fn accept<'js>(&self, ctx: Ctx<'js>, id: u32) -> Result<Value<'js>> {
        match self.socket().and_then(TcpSocket::accept) {
            Ok((socket, input, output)) => {
                let connection = Some(Connection::new(input, output, id));
                Self { connection, progress: None, socket: Some(socket), id }.into_js(&ctx)
            }
            Err(code) => errno(code).into_js(&ctx),
        }
    }

    pub fn start_connect(&mut self, host: String, port: u16) -> Option<&'static str> {
        attempt(|| {
            let address = self.open(&host, port)?;
            self.socket()?.start_connect(&instance_network(), address)?;
            self.watch_progress()
        })
    }

    pub fn finish_connect(&mut self) -> Option<&'static str> {
        attempt(|| {
            let streams = self.socket()?.finish_connect();
            if !matches!(streams, Err(ErrorCode::WouldBlock)) {
                self.progress = None;
            }
            let (input, output) = streams?;
            self.connection = Some(Connection::new(input, output, self.id));
            Ok(())
        })
    }

    pub fn watch_input(&mut self, on: bool) {
        if let Some(connection) = &mut self.connection {
            connection.readable.set(on);
        }
    }

    pub fn read<'js>(&self, ctx: Ctx<'js>, bytes_max: u32) -> Result<Value<'js>> {
        let Some(connection) = &self.connection else { return "ENOTCONN".into_js(&ctx) };
        match connection.input.read(bytes_max.into()) {
            Ok(bytes) if bytes.is_empty() => "EAGAIN",
            // The garbage collector counts only memory that the engine allocated.
            Ok(bytes) => return ArrayBuffer::new_copy(ctx, bytes).map(ArrayBuffer::into_value),
            Err(StreamError::Closed) => "EOF",
            Err(StreamError::LastOperationFailed(_)) => "ECONNRESET",
        }
        .into_js(&ctx)
    }

    /// Adds bytes to those that `flush` sends.
    pub fn stage(&mut self, bytes: TypedArray<'_, u8>) {
        if let Some(connection) = &mut self.connection {
            // SAFETY: no JavaScript runs while the bytes are borrowed.
            connection.staged.extend(unsafe { bytes.as_bytes() }.unwrap_or_default());
        }
    }

    /// Stages a text if it is ASCII.
    pub fn stage_ascii(&mut self, text: rquickjs::CString<'_>) -> bool {
        // SAFETY: the engine's string has this length. It is no `str`, because it may hold lone surrogates.
        let bytes = unsafe { std::slice::from_raw_parts(text.as_ptr().cast::<u8>(), text.len()) };
        let Some(connection) = self.connection.as_mut().filter(|_| bytes.is_ascii()) else { return false };
        connection.staged.extend(bytes);
        true
    }

    /// Sends the staged bytes. After `EAGAIN`, the handle is called when there is room.
    pub fn flush(&mut self) -> Option<&'static str> {
        let Some(connection) = &mut self.connection else { return Some("ENOTCONN") };
        let sent = connection.send();
        let blocked = sent.is_ok() && !connection.staged.is_empty();
        connection.writable.set(blocked);
        if blocked {
            return Some("EAGAIN");
        }
        // An idle connection keeps no buffer.
        connection.staged = VecDeque::new();
        sent.err().map(|_| "EPIPE")
    }

    pub fn shutdown(&self) -> Option<&'static str> {
        attempt(|| self.socket()?.shutdown(ShutdownType::Send))
    }

    pub fn set_keep_alive(&self, on: bool, idle_s: u32) -> Option<&'static str> {
        attempt(|| {
            if idle_s > 0 {
                self.socket()?.set_keep_alive_idle_time(u64::from(idle_s) * 1_000_000_000)?;
            }
            self.socket()?.set_keep_alive_enabled(on)
        })
    }

    pub fn local_address(&self) -> Option<List<(String, u16)>> {
        self.socket().and_then(TcpSocket::local_address).ok().map(describe)
    }

    pub fn remote_address(&self) -> Option<List<(String, u16)>> {
        self.socket().and_then(TcpSocket::remote_address).ok().map(describe)
    }

    pub fn close(&mut self) {
        *self = Self::new(self.id);
    }
}

impl Socket {
    fn socket(&self) -> Outcome<&TcpSocket> {
        self.socket.as_ref().ok_or(ErrorCode::InvalidState)
    }

    /// Parses an address, and creates a socket of its family if there is none.
    fn open(&mut self, host: &str, port: u16) -> Outcome<IpSocketAddress> {
        let (family, address) = match host.parse::<IpAddr>().map_err(|_| ErrorCode::InvalidArgument)?.to_canonical() {
            IpAddr::V4(ip) => {
                (IpAddressFamily::Ipv4, IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: ip.octets().into() }))
            }
            IpAddr::V6(ip) => {
                let address = Ipv6SocketAddress { port, address: ip.segments().into(), flow_info: 0, scope_id: 0 };
                (IpAddressFamily::Ipv6, IpSocketAddress::Ipv6(address))
            }
        };
        if self.socket.is_none() {
            self.socket = Some(create_tcp_socket(family)?);
        }
        Ok(address)
    }

    fn watch_progress(&mut self) -> Outcome<()> {
        let watch = Watch::new(self.socket()?.subscribe(), self.id);
        self.progress.insert(watch).set(true);
        Ok(())
    }
}

impl Connection {
    fn new(input: InputStream, output: OutputStream, id: u32) -> Self {
        let readable = Watch::new(input.subscribe(), id);
        let writable = Watch::new(output.subscribe(), id);
        Self { readable, writable, input, output, staged: VecDeque::new() }
    }

    fn send(&mut self) -> std::result::Result<(), StreamError> {
        while !self.staged.is_empty() {
            let bytes = self.staged.make_contiguous();
            let count = self.output.check_write()?.min(bytes.len() as u64) as usize;
            if count == 0 {
                break;
            }
            self.output.write(&bytes[..count])?;
            self.staged.drain(..count);
        }
        Ok(())
    }
}

fn attempt(operation: impl FnOnce() -> Outcome<()>) -> Option<&'static str> {
    operation().err().map(errno)
}

fn describe(address: IpSocketAddress) -> List<(String, u16)> {
    List(match address {
        IpSocketAddress::Ipv4(it) => (Ipv4Addr::from(<[u8; 4]>::from(it.address)).to_string(), it.port),
        IpSocketAddress::Ipv6(it) => (Ipv6Addr::from(<[u16; 8]>::from(it.address)).to_string(), it.port),
    })
}

fn errno(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::AccessDenied => "EACCES",
        ErrorCode::AddressInUse => "EADDRINUSE",
        ErrorCode::AddressNotBindable => "EADDRNOTAVAIL",
        ErrorCode::ConcurrencyConflict => "EALREADY",
        ErrorCode::ConnectionAborted => "ECONNABORTED",
        ErrorCode::ConnectionRefused => "ECONNREFUSED",
        ErrorCode::ConnectionReset => "ECONNRESET",
        ErrorCode::InvalidArgument => "EINVAL",
        ErrorCode::InvalidState => "ENOTCONN",
        ErrorCode::NewSocketLimit => "EMFILE",
        ErrorCode::NotSupported => "ENOTSUP",
        ErrorCode::OutOfMemory => "ENOMEM",
        ErrorCode::RemoteUnreachable => "EHOSTUNREACH",
        ErrorCode::Timeout => "ETIMEDOUT",
        ErrorCode::WouldBlock => "EAGAIN",
        _ => "EIO",
    }
}
