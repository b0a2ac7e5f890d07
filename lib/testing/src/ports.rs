//! Ports for servers that cannot choose their own.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

/// Returns a TCP address of `ip` on which nothing listens, and that the kernel gives to no other socket for a minute.
///
/// A port that was merely closed could be the next one that any test gets. This one is held by a connection in
/// `TIME_WAIT`, which does not hinder a server that binds it with `SO_REUSEADDR`, as nearly all do.
pub fn reserve_address(ip: impl Into<IpAddr>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((ip.into(), 0))?;
    let address = listener.local_addr()?;
    let mut client = TcpStream::connect(address)?;
    // The side that closes first keeps its port.
    drop(listener.accept()?);
    client.read_to_end(&mut Vec::new())?;
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_reserved_port_is_not_handed_out_again_but_can_be_bound() {
        // Without the reservation, about twenty of these would repeat.
        let reserved: BTreeSet<_> = (0..600).map(|_| reserve_address([127, 0, 7, 1]).unwrap()).collect();
        assert_eq!(reserved.len(), 600);
        let address = reserved.first().unwrap();
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        TcpListener::bind(address).unwrap();
    }
}
