//! The hosts of the cluster, and the faults that they can have.

use std::fmt;

/// A machine with one `dhow` process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Server(u8),
    Agent(u8),
}

pub const SERVERS: [Host; 3] = [Host::Server(1), Host::Server(2), Host::Server(3)];
pub const AGENTS: [Host; 3] = [Host::Agent(1), Host::Agent(2), Host::Agent(3)];

/// The address of the bridge, where the clients run.
pub(super) const CLIENT_IP: &str = "198.51.100.1";

impl Host {
    pub(super) fn all() -> impl Iterator<Item = Host> {
        SERVERS.into_iter().chain(AGENTS)
    }

    pub(super) fn is_server(self) -> bool {
        matches!(self, Host::Server(_))
    }

    pub(super) fn ip(self) -> String {
        match self {
            Host::Server(number) => format!("198.51.100.{}", 10 + number),
            Host::Agent(number) => format!("198.51.100.{}", 20 + number),
        }
    }

    /// Returns the address of a server's API.
    pub fn api_address(self) -> String {
        format!("{}:6443", self.ip())
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Server(number) => write!(f, "s{number}"),
            Host::Agent(number) => write!(f, "a{number}"),
        }
    }
}

/// One fault of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub host: Host,
    pub kind: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// SIGKILL, and a restart at the end.
    Kill,
    /// SIGSTOP, and SIGCONT at the end.
    Stop,
    Partition(Peers, Direction),
    /// All packets of one protocol are lost, in both directions.
    Blocked(Protocol),
    FullDisk,
    Disk(DiskFault),
    ClockJump {
        hours: i32,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

/// A fault of the disk that holds an agent's volumes. Reads are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    Slow,
    /// Writes and syncs return only when the fault ends.
    Hung,
    HungSyncs,
    FailingWrites,
    FailingSyncs,
}

/// The other side of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    Servers,
    /// All hosts and the clients.
    Everybody,
}

/// The packets that a partition drops, as seen from the faulty host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Both,
    Inbound,
    Outbound,
}

/// One direction between two addresses.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) from: String,
    pub(super) to: String,
}

impl Fault {
    /// Returns the routes on which this fault drops packets.
    pub(super) fn blocked_routes(self) -> Vec<Route> {
        let (peers, direction) = match self.kind {
            FaultKind::Partition(peers, direction) => (peers, direction),
            FaultKind::Blocked(_) => (Peers::Everybody, Direction::Both),
            _ => return Vec::new(),
        };
        let is_total = peers == Peers::Everybody;
        let others = Host::all().filter(|other| *other != self.host && (is_total || other.is_server()));
        let mut routes = Vec::new();
        for other in others.map(Host::ip).chain(is_total.then(|| CLIENT_IP.to_owned())) {
            if direction != Direction::Outbound {
                routes.push(Route { from: other.clone(), to: self.host.ip() });
            }
            if direction != Direction::Inbound {
                routes.push(Route { from: self.host.ip(), to: other });
            }
        }
        routes
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host;
        match self.kind {
            FaultKind::Kill => write!(f, "{host} is killed"),
            FaultKind::Stop => write!(f, "{host} is stopped"),
            FaultKind::FullDisk => write!(f, "{host} has a full disk"),
            FaultKind::Disk(DiskFault::Slow) => write!(f, "{host} has a slow disk"),
            FaultKind::Disk(DiskFault::Hung) => write!(f, "{host}'s disk hangs"),
            FaultKind::Disk(DiskFault::HungSyncs) => write!(f, "{host}'s syncs hang"),
            FaultKind::Disk(DiskFault::FailingWrites) => write!(f, "{host}'s writes fail"),
            FaultKind::Disk(DiskFault::FailingSyncs) => write!(f, "{host}'s syncs fail"),
            FaultKind::Blocked(Protocol::Tcp) => write!(f, "{host} has no TCP"),
            FaultKind::Blocked(Protocol::Udp) => write!(f, "{host} has no UDP"),
            FaultKind::ClockJump { hours } if hours % 24 == 0 => {
                write!(f, "{host}'s clock jumps {:+} days", hours / 24)
            }
            FaultKind::ClockJump { hours } => write!(f, "{host}'s clock jumps {hours:+} hours"),
            FaultKind::Partition(peers, direction) => {
                let verb = match direction {
                    Direction::Both => "is cut off from",
                    Direction::Inbound => "loses packets from",
                    Direction::Outbound => "loses packets to",
                };
                let peers = if peers == Peers::Servers { "the other servers" } else { "everybody" };
                write!(f, "{host} {verb} {peers}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_blocks_only_its_routes() {
        let cases = [
            (Peers::Servers, Direction::Both, "12>11 11>12 13>11 11>13"),
            (Peers::Servers, Direction::Inbound, "12>11 13>11"),
            (Peers::Everybody, Direction::Outbound, "11>12 11>13 11>21 11>22 11>23 11>1"),
        ];
        for (peers, direction, expected) in cases {
            let routes = Fault { host: SERVERS[0], kind: FaultKind::Partition(peers, direction) }.blocked_routes();
            let routes: Vec<String> = routes.iter().map(|Route { from, to }| format!("{from}>{to}")).collect();
            assert_eq!(routes.join(" ").replace("198.51.100.", ""), expected);
        }
    }
}
