//! Builds networks of [`Namespace`]s: bridges, cables, routers with NAT, modems and load balancers.
//!
//! A namespace has at most one bridge, which is named `lan`. The simulated internet is `198.51.100.0/24`.

use std::io;

use crate::Namespace;

/// The firewall of a home router, which admits only replies. `FLAGS` are those of `masquerade`.
const HOME_ROUTER: &str = "
table ip nat {
    chain out { type nat hook postrouting priority srcnat;
        oifname wan masquerade FLAGS
    }
}
table ip filter {
    chain here { type filter hook input priority filter;
        iifname wan ct state new drop
    }
    chain through { type filter hook forward priority filter;
        iifname wan ct state new drop
    }
}
";

impl Namespace {
    /// Creates a machine whose bridge has this address in a `/24` network.
    pub fn with_bridge(address: &str) -> io::Result<Self> {
        let namespace = Self::create()?;
        // With a hardware address of its own, the bridge does not change it when a device is unplugged.
        namespace.run("ip link add lan address 02:00:00:00:00:01 type bridge")?;
        namespace.add_address("lan", address)?;
        Ok(namespace)
    }

    /// Adds an address in a `/24` network to an interface, and brings the interface up.
    pub fn add_address(&self, interface: &str, address: &str) -> io::Result<()> {
        self.run(&format!("ip address add {address}/24 dev {interface}"))?;
        self.run(&format!("ip link set dev {interface} up"))
    }

    /// Connects the new port `port` of the bridge to a new interface of `device`, which gets an address.
    pub fn plug(&self, port: &str, device: &Self, (interface, address): (&str, &str)) -> io::Result<()> {
        self.run(&format!("ip link add name {port} type veth peer name {interface} netns {}", device.pid()))?;
        self.run(&format!("ip link set dev {port} master lan up"))?;
        device.add_address(interface, address)
    }

    /// Plugs in a router that forwards everything, with these addresses for its interface `wan` and its bridge.
    pub fn add_router(&self, port: &str, (wan, lan): (&str, &str)) -> io::Result<Self> {
        let router = Self::with_bridge(lan)?;
        self.plug(port, &router, ("wan", wan))?;
        router.run_with_input("tee /proc/sys/net/ipv4/ip_forward", "1")?;
        Ok(router)
    }

    /// Connects a home router for `192.168.1.0/24` to the internet, by the port `site<number>`. It masquerades with
    /// these flags of nftables.
    pub fn add_nat(&self, number: u8, flags: &str) -> io::Result<Self> {
        let wan = format!("198.51.100.{}", 10 + number);
        let router = self.add_router(&format!("site{number}"), (&wan, "192.168.1.1"))?;
        router.filter(&HOME_ROUTER.replace("FLAGS", flags))?;
        Ok(router)
    }

    /// Plugs a new machine into a home router by its interface `eth0`, with a default route.
    pub fn add_device(&self, port: &str, address: &str) -> io::Result<Self> {
        let device = Self::create()?;
        self.plug(port, &device, ("eth0", address))?;
        device.run("ip route add default via 192.168.1.1")?;
        Ok(device)
    }

    /// Gives a device the interface `wwan0` with a default route of metric 100, and returns the carrier's NAT, which
    /// forwards only the device's address there, `10.200.<number>.2`.
    pub fn add_modem(&self, number: u8, device: &Self) -> io::Result<Self> {
        let carrier = self.add_nat(number, "fully-random")?;
        carrier.run(&format!("ip link add radio type veth peer name wwan0 netns {}", device.pid()))?;
        carrier.add_address("radio", &format!("10.200.{number}.1"))?;
        carrier.filter(&format!("add rule ip filter through iifname radio ip saddr != 10.200.{number}.2 drop"))?;
        device.add_address("wwan0", &format!("10.200.{number}.2"))?;
        device.run(&format!("ip route add default via 10.200.{number}.1 metric 100"))?;
        Ok(carrier)
    }

    /// Sets whether a router drops UDP to and from the internet.
    pub fn block_udp(&self, is_blocked: bool) -> io::Result<()> {
        let rules = "oifname wan meta l4proto udp drop; iifname wan meta l4proto udp drop;";
        self.replace_table(
            "blocked",
            &format!("type filter hook forward priority filter; {}", if is_blocked { rules } else { "" }),
        )
    }

    /// Sends new flows for `address` to these targets in turn. Existing flows stay, even with a lost target.
    pub fn balance(&self, address: &str, targets: &[String]) -> io::Result<()> {
        let map: Vec<String> = targets.iter().enumerate().map(|(at, target)| format!("{at} : {target}")).collect();
        let choice = format!("numgen inc mod {} map {{ {} }}", targets.len(), map.join(", "));
        let chain = format!("type nat hook prerouting priority dstnat; ip daddr {address} dnat to {choice};");
        self.replace_table("balancer", &chain)
    }

    /// Creates or replaces a table of the firewall that has one chain.
    pub fn replace_table(&self, name: &str, chain: &str) -> io::Result<()> {
        let table = format!("table ip {name}");
        self.filter(&format!("add {table}\ndelete {table}\n{table} {{ chain only {{ {chain} }}; }}\n"))
    }

    /// Adds rules of nftables to the firewall.
    pub fn filter(&self, rules: &str) -> io::Result<()> {
        self.run_with_input("nft -f -", rules)
    }
}
