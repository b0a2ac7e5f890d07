//! Moves the agents behind two NATs, a router and a modem, from which only a load balancer is reachable.

use dhow_testing::Namespace;
use std::sync::Arc;

use crate::chaos::fault::{AGENTS, Host, SERVERS};
use crate::chaos::testbed::Testbed;

/// The only address of the servers that agents can reach. Each new flow goes to the next server.
pub(super) const BALANCER: &str = "203.0.113.1";
pub(super) const ROUTER: &str = "192.168.1.1";

pub(super) struct Network {
    /// Also holds the customers and the broker.
    pub(super) router: Arc<Namespace>,
    modem: Namespace,
}

impl Network {
    pub(super) fn create(testbed: &mut Testbed) -> anyhow::Result<Self> {
        for agent in AGENTS {
            testbed.machine(agent).namespace.run("ip link delete eth0")?;
        }
        let router = Arc::new(gateway(testbed, 0, ("eth0", "192.168.1"))?);
        Ok(Self { router, modem: gateway(testbed, 1, ("wwan0", "10.200.0"))? })
    }

    /// Applies a rule of nftables to the packets on both uplinks.
    pub(super) fn impair(&self, rule: &str) -> anyhow::Result<()> {
        self.on_both(&format!("nft add rule ip site faults {rule}"))
    }

    pub(super) fn cut_router(&self) -> anyhow::Result<()> {
        Ok(self.router.run("nft add rule ip site faults drop")?)
    }

    /// Resets all connections to the servers, and lets a local port answer new ones.
    pub(super) fn intercept(&self, port: u16) -> anyhow::Result<()> {
        self.on_both(&format!("nft add rule ip site portal tcp dport 6443 dnat to {ROUTER}:{port}"))?;
        self.impair("ip protocol tcp reject with tcp reset")?;
        self.impair("drop")
    }

    pub(super) fn heal(&self) -> anyhow::Result<()> {
        self.on_both("nft flush chain ip site faults ; flush chain ip site portal")
    }

    fn on_both(&self, line: &str) -> anyhow::Result<()> {
        Ok(self.router.run(line).and_then(|()| self.modem.run(line))?)
    }
}

pub(super) fn lan_address(agent: Host) -> String {
    agent.ip().replace("198.51.100", "192.168.1")
}

/// Creates a NAT, and connects an interface of each agent to it. `number` is also the metric of that route.
fn gateway(testbed: &mut Testbed, number: u8, (interface, net): (&str, &str)) -> anyhow::Result<Namespace> {
    let addresses = (format!("198.51.100.3{number}"), format!("{net}.1"));
    let gateway = testbed.hub.add_router(&format!("up{number}"), (&addresses.0, &addresses.1))?;
    for agent in AGENTS {
        let (device, address) = (&testbed.machine(agent).namespace, agent.ip().replace("198.51.100", net));
        gateway.plug(&format!("to-{agent}"), device, (interface, &address))?;
        device.run(&format!("ip route add default via {net}.1 metric {number}"))?;
    }
    let [first, second, third] = SERVERS.map(Host::ip);
    let rules = format!(
        "table ip site {{
            chain faults {{ }}
            chain portal {{ }}
            chain balance {{ type nat hook prerouting priority dstnat; jump portal
                ip daddr {BALANCER} dnat to numgen inc mod 3 map {{ 0 : {first}, 1 : {second}, 2 : {third} }}
            }}
            chain through {{ type filter hook forward priority filter; policy drop
                iifname lan oifname lan accept
                iifname lan ip saddr != {net}.0/24 drop
                jump faults
                ct status dnat accept
            }}
            chain out {{ type nat hook postrouting priority srcnat; oifname wan masquerade; }}
        }}\n"
    );
    gateway.filter(&rules)?;
    Ok(gateway)
}
