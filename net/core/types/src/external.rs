//! Rules for the `externalIPs` of Services, which both admission and the nodes apply.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum product of a Service's `externalIPs` and its ports. Every node tries to listen on each combination. More are
/// refused, and nodes ignore the excess addresses of a stored Service.
pub const EXTERNAL_PORTS_MAX: usize = 4096;

/// Metadata services outside of the link-local ranges: Alibaba's, and Amazon's over IPv6.
pub const METADATA_ADDRESSES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)), IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254))];

/// Explains why no Service may have this external address, if it has a special meaning on every host.
pub fn external_ip_fault(ip: IpAddr) -> Option<&'static str> {
    const LINK_LOCAL: &str = "may not be in the link-local range (169.254.0.0/16, fe80::/10)";
    Some(match ip.to_canonical() {
        ip if ip.is_unspecified() => "may not be unspecified",
        ip if ip.is_loopback() => "may not be in the loopback range (127.0.0.0/8, ::1/128)",
        ip if ip.is_multicast() => "may not be a multicast address",
        ip if METADATA_ADDRESSES.contains(&ip) => "may not be the address of a cloud's metadata service",
        IpAddr::V4(ip) if ip.is_link_local() => LINK_LOCAL,
        IpAddr::V6(ip) if ip.is_unicast_link_local() => LINK_LOCAL,
        _ => return None,
    })
}
