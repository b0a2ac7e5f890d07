//! `wasi:sockets/types.udp-socket` of 0.3 over the Pod's network.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::ready;

use bytes::Bytes;
use dhow_switch::PodNet;
use wasmtime::component::{Accessor, Resource};

use super::bindings::wasi::sockets::types::{
    ErrorCode, HostUdpSocket, HostUdpSocketWithStore, IpAddressFamily, IpSocketAddress,
};
use super::{SocketError, SocketResult, destination, error_code, set_positive, unmapped};
use crate::socket::{Sockets, SocketsView};
use crate::socket::{Tunables, local_towards, positive_options};

/// A guest's UDP socket.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct UdpSocket {
    bound: Option<Arc<dhow_switch::UdpSocket>>,
    /// The only peer that it talks to and hears, as the network knows it.
    remote: Option<SocketAddr>,
    tunables: Tunables,
}

impl UdpSocket {
    fn bound(&self) -> SocketResult<&Arc<dhow_switch::UdpSocket>> {
        Ok(self.bound.as_ref().ok_or(ErrorCode::InvalidState)?)
    }

    /// The socket, bound to any port if the guest has not chosen one.
    fn bound_anywhere(&mut self, net: &PodNet) -> SocketResult<Arc<dhow_switch::UdpSocket>> {
        if let Some(bound) = &self.bound {
            return Ok(bound.clone());
        }
        let bound = Arc::new(net.udp_bind(self.tunables.family.unspecified()).map_err(error_code)?);
        self.bound = Some(bound.clone());
        Ok(bound)
    }

    /// Where a datagram goes.
    fn destination(&self, named: Option<SocketAddr>) -> SocketResult<SocketAddr> {
        let named = named.map(|to| destination(self.tunables.family, to)).transpose()?;
        match (self.remote, named) {
            (None, Some(to)) | (Some(to), None) => Ok(to),
            (Some(remote), Some(to)) if remote == to => Ok(to),
            _ => Err(ErrorCode::InvalidArgument.into()),
        }
    }
}

impl<T: Send> HostUdpSocketWithStore<T> for Sockets {
    async fn send(
        store: &Accessor<T, Self>,
        this: Resource<UdpSocket>,
        data: Vec<u8>,
        to: Option<IpSocketAddress>,
    ) -> SocketResult<()> {
        let (socket, to) = store.with(|mut access| -> SocketResult<_> {
            let view = access.get();
            let socket = view.table.get_mut(&this).map_err(SocketError::trap)?;
            let to = socket.destination(to.map(SocketAddr::from))?;
            if !view.grants.allows_address("udp", to) {
                return Err(ErrorCode::AccessDenied.into());
            }
            Ok((socket.bound_anywhere(view.net)?, to))
        })?;
        let data = Bytes::from(data);
        while !socket.try_send_to(data.clone(), to).map_err(error_code)? {
            poll_fn(|cx| socket.poll_writable(cx)).await;
        }
        Ok(())
    }

    async fn receive(store: &Accessor<T, Self>, this: Resource<UdpSocket>) -> SocketResult<(Vec<u8>, IpSocketAddress)> {
        let (socket, remote, family) = store.with(|mut access| -> SocketResult<_> {
            let socket = access.get().table.get(&this).map_err(SocketError::trap)?;
            Ok((socket.bound()?.clone(), socket.remote, socket.tunables.family))
        })?;
        let received = poll_fn(|cx| {
            loop {
                ready!(socket.poll_readable(cx));
                match socket.try_recv() {
                    // A connected socket hears its peer only.
                    Some((_, from)) if remote.is_some_and(|remote| remote != from) => {}
                    Some(received) => return std::task::Poll::Ready(received),
                    None => {
                        // Somebody else was faster: asking again registers for the next one.
                        cx.waker().wake_by_ref();
                        return std::task::Poll::Pending;
                    }
                }
            }
        });
        let (data, from) = received.await;
        Ok((data.into(), family.to_guest(from).into()))
    }
}

impl SocketsView<'_> {
    fn udp(&mut self, this: &Resource<UdpSocket>) -> SocketResult<&mut UdpSocket> {
        self.table.get_mut(this).map_err(SocketError::trap)
    }
}

fn option<'a>(view: &'a mut SocketsView<'_>, this: &Resource<UdpSocket>) -> SocketResult<&'a Tunables> {
    Ok(&view.udp(this)?.tunables)
}

fn set_option(
    view: &mut SocketsView<'_>,
    this: &Resource<UdpSocket>,
    set: impl FnOnce(&mut Tunables) -> SocketResult<()>,
) -> SocketResult<()> {
    set(&mut view.udp(this)?.tunables)
}

impl HostUdpSocket for SocketsView<'_> {
    fn create(&mut self, family: IpAddressFamily) -> SocketResult<Resource<UdpSocket>> {
        let socket = UdpSocket { bound: None, remote: None, tunables: Tunables::new(family.into()) };
        self.table.push(socket).map_err(SocketError::trap)
    }

    fn bind(&mut self, this: Resource<UdpSocket>, address: IpSocketAddress) -> SocketResult<()> {
        if !self.grants.allows_address("udp", address.into()) {
            return Err(ErrorCode::AccessDenied.into());
        }
        let address = SocketAddr::from(address);
        let net = self.net;
        let socket = self.udp(&this)?;
        if socket.bound.is_some() {
            return Err(ErrorCode::InvalidState.into());
        }
        let address = socket.tunables.family.to_network(unmapped(address)?).ok_or(ErrorCode::InvalidArgument)?;
        socket.bound = Some(Arc::new(net.udp_bind(address).map_err(error_code)?));
        Ok(())
    }

    fn connect(&mut self, this: Resource<UdpSocket>, to: IpSocketAddress) -> SocketResult<()> {
        let net = self.net;
        let grants = self.grants;
        let socket = self.udp(&this)?;
        let to = destination(socket.tunables.family, unmapped(to.into())?)?;
        if !grants.allows_address("udp", to) {
            return Err(ErrorCode::AccessDenied.into());
        }
        socket.bound_anywhere(net)?;
        socket.remote = Some(to);
        Ok(())
    }

    fn disconnect(&mut self, this: Resource<UdpSocket>) -> SocketResult<()> {
        match self.udp(&this)?.remote.take() {
            Some(_) => Ok(()),
            None => Err(ErrorCode::InvalidState.into()),
        }
    }

    fn get_local_address(&mut self, this: Resource<UdpSocket>) -> SocketResult<IpSocketAddress> {
        let net = self.net;
        let socket = self.udp(&this)?;
        Ok(socket.tunables.family.to_guest(local_towards(socket.bound()?.local_addr(), socket.remote, net)).into())
    }

    fn get_remote_address(&mut self, this: Resource<UdpSocket>) -> SocketResult<IpSocketAddress> {
        let socket = self.udp(&this)?;
        Ok(socket.tunables.family.to_guest(socket.remote.ok_or(ErrorCode::InvalidState)?).into())
    }

    fn get_address_family(&mut self, this: Resource<UdpSocket>) -> wasmtime::Result<IpAddressFamily> {
        Ok(self.table.get(&this)?.tunables.family.into())
    }

    positive_options! {
        UdpSocket;
        get_unicast_hop_limit, set_unicast_hop_limit: u8 = hop_limit;
        get_receive_buffer_size, set_receive_buffer_size: u64 = receive_buffer;
        get_send_buffer_size, set_send_buffer_size: u64 = send_buffer;
    }

    fn drop(&mut self, this: Resource<UdpSocket>) -> wasmtime::Result<()> {
        self.table.delete(this)?;
        Ok(())
    }
}
