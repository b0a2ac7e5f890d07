//! The machines and shops of the deployment, with their names and addresses.

use std::fmt;
use std::str::FromStr;

/// The address of the bridge, with HAProxy, PostgreSQL, the operator and the clients of the cloud.
pub(super) const HUB: &str = "198.51.100.1";
/// The address of each shop's router, with its broker and its customers.
pub(super) const ROUTER: &str = "192.168.1.1";

pub const SERVERS: [Host; 3] = [Host::Server(1), Host::Server(2), Host::Server(3)];
pub const WORKERS: [Host; 3] = [Host::Worker(1), Host::Worker(2), Host::Worker(3)];
pub(super) const SHOPS: [Shop; 3] = [Shop('a'), Shop('b'), Shop('c')];

/// A Site of two devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shop(pub(super) char);

/// A machine with one `dhow` service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Server(u8),
    Worker(u8),
    Device(Shop, u8),
}

/// The machines that an event hits at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Host(Host),
    Shop(Shop),
    Shops,
    All,
}

impl Shop {
    /// The first one is also the gateway, and the second one runs the shop's CronJob.
    pub(super) fn devices(self) -> [Host; 2] {
        [Host::Device(self, 1), Host::Device(self, 2)]
    }

    /// The last shop reaches the cloud only through Squid, and has no modem.
    pub(super) fn has_proxy(self) -> bool {
        self == SHOPS[2]
    }
}

impl Host {
    pub(super) fn cloud() -> impl Iterator<Item = Host> {
        SERVERS.into_iter().chain(WORKERS)
    }

    pub(super) fn all(shops: &[Shop]) -> impl Iterator<Item = Host> {
        Self::cloud().chain(shops.iter().flat_map(|shop| shop.devices()))
    }

    pub(super) fn is_server(self) -> bool {
        matches!(self, Host::Server(_))
    }

    pub(super) fn shop(self) -> Option<Shop> {
        if let Host::Device(shop, _) = self { Some(shop) } else { None }
    }

    /// All shops use the same addresses.
    pub(super) fn ip(self) -> String {
        match self {
            Host::Server(number) => format!("198.51.100.1{number}"),
            Host::Worker(number) => format!("198.51.100.2{number}"),
            Host::Device(_, number) => format!("192.168.1.1{number}"),
        }
    }

    /// Returns the address of a server's API.
    pub fn api_address(self) -> String {
        format!("{}:6443", self.ip())
    }
}

impl Target {
    pub(super) fn includes(self, host: Host) -> bool {
        match self {
            Target::Host(only) => host == only,
            Target::Shop(shop) => host.shop() == Some(shop),
            Target::Shops => host.shop().is_some(),
            Target::All => true,
        }
    }
}

impl fmt::Display for Shop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shop-{}", self.0)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Server(number) => write!(f, "control-{number}"),
            Host::Worker(number) => write!(f, "worker-{number}"),
            Host::Device(shop, number) => write!(f, "till-{}{number}", shop.0),
        }
    }
}

impl FromStr for Shop {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        SHOPS.into_iter().find(|shop| shop.to_string() == name).ok_or("the shops are shop-a, shop-b and shop-c")
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = Host::all(&SHOPS).find(|host| host.to_string() == name);
        found.ok_or("the machines are control-1 to control-3, worker-1 to worker-3, and till-a1 to till-c2")
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match (name, name.parse(), name.parse()) {
            ("all", ..) => Ok(Target::All),
            ("shops", ..) => Ok(Target::Shops),
            (_, Ok(shop), _) => Ok(Target::Shop(shop)),
            (_, _, Ok(host)) => Ok(Target::Host(host)),
            (_, Err(shops), Err(hosts)) => Err(format!("{hosts}; {shops}; `shops` and `all` name several")),
        }
    }
}
