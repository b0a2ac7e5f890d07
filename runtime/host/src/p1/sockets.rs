//! Decodes the socket calls of preview 1 and of WasmEdge's extension for [`Socket`].
//!
//! The extension has two versions with the same names. They differ in the number of parameters, and libraries mix them,
//! so each function is linked in the form that the module imports.

use std::net::SocketAddr;

use wasmtime::{Extern, ExternType, FuncType, Linker, Module, Val, ValType, bail};
use wasmtime_wasi::p1::types::{CiovecArray, Errno, Fd, Fdflags, IovecArray, Roflags};
use wiggle::{GuestMemory, GuestPtr};

use super::Result;
use super::addresses::{INET4, INET6, read_address, write_address};
use super::transfer::{Buffers, Start};
use crate::descriptors::Entry;
use crate::guest::Guest;
use crate::socket::READ_BYTES_MAX;
use crate::socket::SocketFamily;
use crate::socket::posix::{Protocol, Socket};

pub(super) const MODULE: &str = "wasi_snapshot_preview1";

/// Each function with its possible numbers of parameters. All are `i32`, and the result is an errno.
pub(super) const FUNCTIONS: [(&str, &[usize]); 14] = [
    ("sock_accept", &[2, 3]),
    ("sock_bind", &[3]),
    ("sock_connect", &[3]),
    ("sock_getaddrinfo", &[8]),
    ("sock_getlocaladdr", &[3, 4]),
    ("sock_getpeeraddr", &[3, 4]),
    ("sock_getsockopt", &[5]),
    ("sock_listen", &[2]),
    ("sock_open", &[3]),
    ("sock_recv", &[6]),
    ("sock_recv_from", &[8]),
    ("sock_send", &[5]),
    ("sock_send_to", &[7]),
    ("sock_setsockopt", &[5]),
];

const DATAGRAM: u32 = 1;
const STREAM: u32 = 2;

const SOL_SOCKET: u32 = 0;
const SO_REUSEADDR: u32 = 0;
const SO_TYPE: u32 = 1;
const SO_ERROR: u32 = 2;
const SO_BROADCAST: u32 = 4;
const SO_SNDBUF: u32 = 5;
const SO_RCVBUF: u32 = 6;
const SO_KEEPALIVE: u32 = 7;
const SO_ACCEPTCONN: u32 = 13;

#[inline]
pub(super) fn add_to_linker(linker: &mut Linker<Guest>, module: &Module) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    for import in module.imports().filter(|import| import.module() == MODULE) {
        let ExternType::Func(imported) = import.ty() else { continue };
        let count = imported.params().len();
        let found = FUNCTIONS.into_iter().find(|(name, counts)| *name == import.name() && counts.contains(&count));
        let Some((name, _)) = found else { continue };
        let ty = FuncType::new(module.engine(), vec![ValType::I32; count], [ValType::I32]);
        linker.func_new_async(MODULE, name, ty, move |mut caller, arguments, results| {
            Box::new(async move {
                let arguments: Vec<u32> = arguments.iter().filter_map(Val::i32).map(i32::cast_unsigned).collect();
                let Some(Extern::Memory(memory)) = caller.get_export("memory") else {
                    bail!("the module does not export its memory");
                };
                let (memory, guest) = memory.data_and_store_mut(&mut caller);
                let errno = match guest.call_socket(&mut GuestMemory::Unshared(memory), name, &arguments).await {
                    Ok(()) => Errno::Success,
                    Err(error) => error.downcast()?,
                };
                results[0] = Val::I32(errno as i32);
                Ok(())
            })
        })?;
    }
    linker.allow_shadowing(false);
    Ok(())
}

impl Guest {
    async fn call_socket(&mut self, memory: &mut GuestMemory<'_>, name: &str, arguments: &[u32]) -> Result<()> {
        let services = self.services.clone();
        let net = &services.dialer.net;
        let grants = &*services.dialer.grants;
        let fd = Fd::from(arguments[0]);
        let word = GuestPtr::<u32>::new;
        match (name, arguments) {
            ("sock_open", &[family, kind, out]) => {
                memory.write(word(out), self.insert(Entry::Socket(new_socket(family, kind)?))?.into())?;
            }
            ("sock_bind", &[_, ip, port]) => self.socket(fd)?.bind(net, grants, read_address(memory, ip, port)?)?,
            ("sock_listen", &[_, backlog]) => self.socket(fd)?.listen(backlog)?,
            ("sock_accept", &[_, ref flags @ .., out]) => {
                let mut socket = self.socket(fd)?.accept().await?;
                socket.is_blocking = flags.iter().all(|flags| flags & u32::from(Fdflags::NONBLOCK.bits()) == 0);
                memory.write(word(out), self.insert(Entry::Socket(Box::new(socket)))?.into())?;
            }
            ("sock_connect", &[_, ip, port]) => {
                self.socket(fd)?.connect(net, grants, read_address(memory, ip, port)?).await?;
            }
            ("sock_getlocaladdr" | "sock_getpeeraddr", &[_, ip, ref version @ .., port]) => {
                let socket = self.socket(fd)?;
                let address =
                    if name == "sock_getpeeraddr" { socket.peer_address()? } else { socket.local_address(net) };
                write_address(memory, ip, word(port), address)?;
                if let &[version] = version {
                    memory.write(word(version), if address.is_ipv4() { 4 } else { 6 })?;
                }
            }
            // Libraries disagree on whether the last argument is a size or points to one. All values here have 4 bytes.
            ("sock_getsockopt", &[_, SOL_SOCKET, name, out, _]) => {
                memory.write(word(out), option(self.socket(fd)?, name)?)?
            }
            // The Pod's network has no lingering ports, sizes its own buffers, and keeps connections alive.
            (
                "sock_setsockopt",
                &[_, SOL_SOCKET, SO_REUSEADDR | SO_BROADCAST | SO_SNDBUF | SO_RCVBUF | SO_KEEPALIVE, ..],
            ) => {
                self.socket(fd)?;
            }
            ("sock_setsockopt", &[_, super::serial::IOCTL_LEVEL, request, argument, _]) => {
                self.ioctl(memory, fd, request, argument).await?;
            }
            ("sock_send", &[_, list, count, _flags, out]) => {
                self.socket(fd)?;
                let buffers = Buffers::for_writing(memory, CiovecArray::new((list, count)))?;
                let sent = self.write(memory, fd, buffers, Start::Position).await?;
                memory.write(word(out), sent)?;
            }
            ("sock_send_to", &[_, list, count, ip, port, _flags, out]) => {
                let to = self.socket(fd)?.destination(net, grants, read_address(memory, ip, port)?)?;
                let chunk = Buffers::for_writing(memory, CiovecArray::new((list, count)))?.gather(memory)?;
                let sent = self.socket(fd)?.send(chunk.into(), Some(to)).await?;
                memory.write(word(out), sent.try_into()?)?;
            }
            ("sock_recv", &[_, list, count, flags, out, out_flags])
            | ("sock_recv_from", &[_, list, count, _, flags, _, out, out_flags]) => {
                let (len, flags, from) = self.receive(memory, fd, IovecArray::new((list, count)), flags).await?;
                if let &[_, _, _, ip, _, port, _, _] = arguments {
                    write_address(memory, ip, word(port), from)?;
                }
                memory.write(word(out), len)?;
                memory.write(GuestPtr::<Roflags>::new(out_flags), flags)?;
            }
            ("sock_getaddrinfo", &[name, name_len, service, service_len, hints, list, max, out]) => {
                let names = [(name, name_len), (service, service_len)].map(GuestPtr::<str>::new);
                let count = self.address_info(memory, names, GuestPtr::new(hints), word(list), max).await?;
                memory.write(word(out), count)?;
            }
            _ => return Err(Errno::Noprotoopt.into()),
        }
        Ok(())
    }

    pub(super) fn socket(&mut self, fd: Fd) -> Result<&mut Socket> {
        match self.entry(fd)? {
            Entry::Socket(socket) => Ok(socket),
            _ => Err(Errno::Notsock.into()),
        }
    }

    /// Returns the number of bytes received, whether a datagram had more, and the sender.
    async fn receive(
        &mut self,
        memory: &mut GuestMemory<'_>,
        fd: Fd,
        list: IovecArray,
        flags: u32,
    ) -> Result<(u32, Roflags, SocketAddr)> {
        let socket = self.socket(fd)?;
        if flags != 0 {
            return Err(Errno::Notsup.into());
        }
        let mut buffers = Buffers::for_reading(memory, list)?;
        let room = buffers.len as usize;
        let (bytes, from) = socket.receive(room.min(READ_BYTES_MAX)).await?;
        buffers.scatter(memory, &bytes)?;
        let flags = if bytes.len() > room { Roflags::RECV_DATA_TRUNCATED } else { Roflags::empty() };
        Ok((bytes.len().min(room).try_into()?, flags, from))
    }
}

fn new_socket(family: u32, kind: u32) -> Result<Box<Socket>> {
    let family = match u8::try_from(family) {
        Ok(INET4) => SocketFamily::V4,
        Ok(INET6) => SocketFamily::V6,
        _ => return Err(Errno::Afnosupport.into()),
    };
    let protocol = match kind {
        STREAM => Protocol::Tcp,
        DATAGRAM => Protocol::Udp,
        _ => return Err(Errno::Prototype.into()),
    };
    Ok(Box::new(Socket::new(family, protocol)))
}

fn option(socket: &mut Socket, name: u32) -> Result<u32> {
    Ok(match name {
        SO_ERROR => socket.error().unwrap_or(Errno::Success) as u32,
        SO_TYPE if socket.protocol == Protocol::Tcp => STREAM,
        SO_TYPE => DATAGRAM,
        SO_ACCEPTCONN => socket.is_listening().into(),
        _ => return Err(Errno::Noprotoopt.into()),
    })
}
