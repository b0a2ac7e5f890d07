//! Addresses in the layouts of WasmEdge's socket extension, and name lookup.

use std::net::{IpAddr, SocketAddr};

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use wasmtime_wasi::p1::types::{Errno, Iovec};
use wiggle::{GuestMemory, GuestPtr};

use super::{Result, read_path, write_truncated};
use crate::guest::Guest;
use crate::socket::NAME_BYTES_MAX;
use crate::socket::posix::errno;

pub(super) const INET4: u8 = 1;
pub(super) const INET6: u8 = 2;
/// An address buffer of this size starts with two bytes for the family. Others hold just the address.
const TAGGED_BYTES: u32 = 128;

/// The fields of an `addrinfo`: the byte of its family, and the words of the others.
const FAMILY_BYTE: u32 = 2;
const ADDRESS_LEN_WORD: u32 = 2;
const ADDRESS_WORD: u32 = 3;
const NAME_LEN_WORD: u32 = 5;
const NEXT_WORD: u32 = 6;

pub(super) fn read_address(memory: &GuestMemory<'_>, ip: u32, port: u32) -> Result<SocketAddr> {
    let Iovec { buf, buf_len } = memory.read(GuestPtr::<Iovec>::new(ip))?;
    let bytes = memory.as_cow(buf.as_array(buf_len))?;
    let ip = match (buf_len, &*bytes) {
        (4, rest) | (TAGGED_BYTES, [INET4, 0, rest @ ..]) => rest.first_chunk::<4>().copied().map(IpAddr::from),
        (16, rest) | (TAGGED_BYTES, [INET6, 0, rest @ ..]) => rest.first_chunk::<16>().copied().map(IpAddr::from),
        _ => None,
    };
    Ok(SocketAddr::new(ip.ok_or(Errno::Afnosupport)?, port.try_into().map_err(|_| Errno::Inval)?))
}

pub(super) fn write_address(
    memory: &mut GuestMemory<'_>,
    ip: u32,
    port: GuestPtr<u32>,
    address: SocketAddr,
) -> Result<()> {
    let Iovec { buf, buf_len } = memory.read(GuestPtr::<Iovec>::new(ip))?;
    let (family, octets) = encode(address.ip());
    let bytes = if buf_len == TAGGED_BYTES { [&[family, 0], &octets[..]].concat() } else { octets };
    write_whole(memory, buf.as_array(buf_len), &bytes)?;
    Ok(memory.write(port, address.port().into())?)
}

impl Guest {
    /// Resolves a host and a service into a list of `max` entries that the guest has linked. Returns how many it filled.
    pub(super) async fn address_info(
        &mut self,
        memory: &mut GuestMemory<'_>,
        [host, service]: [GuestPtr<str>; 2],
        hints: GuestPtr<u8>,
        mut link: GuestPtr<u32>,
        max: u32,
    ) -> Result<u32> {
        let port: u16 = match read_path(memory, service)?.trim_end_matches('\0') {
            "" => 0,
            "http" => 80,
            "https" => 443,
            number => number.parse().map_err(|_| Errno::Inval)?,
        };
        let wanted = memory.read(hints.add(FAMILY_BYTE)?)?;
        let found = self.resolve(read_path(memory, host)?.trim_end_matches('\0')).await?;
        let found = found.into_iter().map(encode).filter(|(family, _)| wanted == 0 || wanted == *family);
        let mut count = 0;
        let mut previous = 0;
        for (family, octets) in found.take(max as usize) {
            let entry = GuestPtr::<u32>::new(memory.read(link)?);
            if entry.offset() == 0 || entry.offset() == previous {
                break;
            }
            // A `sockaddr` has three words: the family, and the length and address of its data.
            let address = GuestPtr::<u32>::new(memory.read(entry.add(ADDRESS_WORD)?)?);
            let buffer = GuestPtr::new((memory.read(address.add(2)?)?, memory.read(address.add(1)?)?));
            let flow_label: &[u8] = if family == INET6 { &[0; 4] } else { &[] };
            let len = write_whole(memory, buffer, &[&port.to_be_bytes(), flow_label, &octets].concat())?;
            memory.write(address, family.into())?;
            memory.write(address.add(1)?, len)?;
            memory.write(entry.cast::<u8>().add(FAMILY_BYTE)?, family)?;
            memory.write(entry.add(ADDRESS_LEN_WORD)?, len + 2)?;
            memory.write(entry.add(NAME_LEN_WORD)?, 0)?;
            (count, previous, link) = (count + 1, entry.offset(), entry.add(NEXT_WORD)?);
        }
        if count == 0 { Err(Errno::Noent.into()) } else { Ok(count) }
    }

    /// Begins to look up a name, with the checks of `wasi:sockets`.
    pub(super) fn resolve(&self, name: &str) -> BoxFuture<'static, std::result::Result<Vec<IpAddr>, Errno>> {
        Box::pin(std::future::ready(match name.parse() {
            Ok(ip) => Ok(vec![ip]),
            Err(_) if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.is_ascii() => Err(Errno::Inval),
            Err(_) if !self.services.dialer.grants.allows_lookup(name) => Err(Errno::Acces),
            Err(_) => return Box::pin(self.net().resolve_counted(name).map_err(errno)),
        }))
    }
}

fn encode(ip: IpAddr) -> (u8, Vec<u8>) {
    match ip {
        IpAddr::V4(ip) => (INET4, ip.octets().into()),
        IpAddr::V6(ip) => (INET6, ip.octets().into()),
    }
}

fn write_whole(memory: &mut GuestMemory<'_>, buffer: GuestPtr<[u8]>, bytes: &[u8]) -> Result<u32> {
    if bytes.len() > buffer.len() as usize { Err(Errno::Nobufs.into()) } else { write_truncated(memory, buffer, bytes) }
}
