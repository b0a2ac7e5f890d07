//! Tests agents behind modems, load balancers, proxies and firewalls without UDP, in network namespaces.

use std::path::PathBuf;

use dhow_testing::{Capability, CommandExt as _, Launch, Namespace, ON_FULL_DISKS, Process, skip_unsupported};

use crate::harness::{eventually, has_programs, launcher, reserve_processors, text};
use crate::namespaces::{Control, internet, is_supported};
use crate::nat::{SERVER, Site};

const SITE: &str = "
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: shop}
spec: {heartbeatInterval: 1s, sharedServices: [default/server]}
";

/// A Pod that calls a host of its node's LAN, and may reach only `PEER`.
const LAN_CLIENT: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: NAME}
spec: {podSelector: {matchLabels: {app: NAME}}, policyTypes: [Egress], egress: [{to: [{PEER}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: NAME}}
spec: {nodeName: n2, containers: [{name: c, image: 'tool:1.0', command: [tool, call, '10.64.5.1:1883', hi]}]}
";

/// An HTTP proxy for one connection, which allows only the load balancer.
const PROXY: &str = r#"
read -r method target version
while read -r line && [ ${#line} -gt 1 ]; do :; done
[ "$method $target" = "CONNECT 198.51.100.2:6443" ] || exec printf 'HTTP/1.1 403 Forbidden\r\n\r\n'
printf 'HTTP/1.1 200 OK\r\n\r\n'
exec socat - "TCP:$target,nodelay"
"#;

fn agent(space: &Namespace, url: &str, name: &str, data: PathBuf) -> Launch {
    launcher().inside(space).agent(data, url).flag("--name", name).args(ON_FULL_DISKS)
}

impl Control<'_> {
    #[track_caller]
    fn wait_for_output(&self, line: &str, is_expected: impl Fn(&str) -> bool) {
        eventually(|| match self.try_dhow(&line.split(' ').collect::<Vec<_>>())? {
            output if is_expected(output.trim()) => Ok(()),
            output => Err(format!("{line}: {output}")),
        });
    }

    /// Waits until a Node has a condition and a Warning with this reason, or no longer has the condition.
    #[track_caller]
    fn wait_for_fault(&self, node: &str, reason: &str, is_present: bool) {
        let conditions = format!("get node {node} -o jsonpath={{.status.conditions[*].reason}}");
        self.wait_for_output(&conditions, |reasons| reasons.contains(reason) == is_present);
        self.wait_for_output("get events --field-selector type=Warning", |events| events.contains(reason));
    }

    /// Waits until a command runs in the Pod `server`, and its log can be read.
    #[track_caller]
    fn wait_for_streams(&self) {
        self.wait_for_output("exec server -- tool call 127.0.0.1:7000 hello", |output| output == "hello");
        self.dhow(&["logs", "server"]);
    }
}

#[test]
fn a_gateway_keeps_its_link_on_a_modem_and_without_udp_and_its_ports_on_the_lan() {
    if !has_programs(&["ss"]) || !is_supported() {
        return;
    }
    let _processors = reserve_processors();
    let (dir, internet) = (tempfile::tempdir().unwrap(), internet());
    let Site { router: _router, node } = Site::new(&internet, 1, "");
    let modem = internet.add_modem(2, &node).unwrap();
    let control = Control { internet: &internet, data: dir.path().join("control") };
    let (_server, url) = control.start();
    control.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    control.apply(SITE);
    let token = control.dhow(&["token", "create", "--agent", "--site", "shop"]);
    let boot = || agent(&node, &url, "n1", dir.path().join("n1")).flag("--token", token.trim()).start().unwrap();
    let serves_only_on = |ip: &str| {
        control.wait_for_output("get node n1 -o jsonpath={.status.addresses[0].address}", |found| found == ip);
        eventually(|| {
            let sockets = text(&node.command("ss").arg("-Hltn").output_in_time().unwrap().stdout);
            assert!(!sockets.contains("10.200.2.2:"), "{sockets}");
            if sockets.contains(&format!("{ip}:")) { Ok(()) } else { Err(sockets) }
        });
    };
    let running = boot();
    control.apply(&SERVER.replace("spec: {selector", "spec: {type: NodePort, selector"));
    control.wait_for_streams();

    println!("the LAN's uplink fails");
    internet.run("ip link set site1 down").unwrap();
    node.run("ip route del default via 192.168.1.1").unwrap();
    control.wait_for_streams();
    control.call_from("n1", "failover");

    println!("the gateway reboots on the modem, and loses its lease");
    drop(running);
    let _running = boot();
    serves_only_on("192.168.1.2");
    node.run("ip -4 address flush dev eth0").unwrap();
    control.wait_for_fault("n1", "AddressMissing", true);
    node.run("ip address add 192.168.1.3/24 dev eth0").unwrap();
    serves_only_on("192.168.1.3");
    control.wait_for_fault("n1", "AddressMissing", false);

    // As a copy of this node would leave it. The end of the next fault repairs it.
    control.apply(
        "apiVersion: v1\nkind: Node\nmetadata: {name: n1, annotations: {dhow.dev/quic-address: '192.168.1.9:9'}}",
    );
    for is_blocked in [true, false] {
        println!("UDP is blocked: {is_blocked}");
        modem.block_udp(is_blocked).unwrap();
        control.wait_for_fault("n1", "UDPBlocked", is_blocked);
        control.wait_for_streams();
    }
    control.wait_for_output("get node n1 -o json", |node| node.contains(r#"quic-address": "192.168.1.3:"#));
    let events = control.dhow(&["get", "events"]);
    assert!(!events.contains("KeyInUseTwice"), "a reboot is no second machine: {events}");
}

#[test]
fn every_control_node_behind_a_load_balancer_reaches_every_node() {
    if !has_programs(&["curl", "socat"]) || !is_supported() {
        return;
    }
    let _processors = reserve_processors();
    let (dir, internet) = (tempfile::tempdir().unwrap(), internet());
    let [plain, proxied, copied] = [1, 2, 3].map(|number| Site::new(&internet, number, "fully-random"));
    let control = Control { internet: &internet, data: dir.path().join("control") };
    let mut cluster = control.start_balanced();
    control.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    control.apply(SITE);

    control.balance(&[1]);
    let token = control.dhow(&["token", "create", "--agent"]);
    let _n1 =
        agent(&plain.node, &cluster.url, "n1", dir.path().join("n1")).flag("--token", token.trim()).start().unwrap();
    control.apply(SERVER);

    println!("a device joins through a proxy");
    control.balance(&[2]);
    proxied.router.run("sysctl -qw net.ipv4.ip_forward=0").unwrap();
    std::fs::write(dir.path().join("proxy.sh"), PROXY).unwrap();
    let mut proxy = proxied.router.command("socat");
    proxy.current_dir(dir.path()).args(["TCP-LISTEN:3128,bind=192.168.1.1,fork,nodelay", "EXEC:sh proxy.sh"]);
    let _proxy = Process::spawn(&mut proxy).unwrap();
    let token = control.dhow(&["token", "create", "--agent", "--site", "shop"]);
    let mut n2 = agent(&proxied.node, &cluster.url, "n2", dir.path().join("n2"));
    n2.command.env("HTTPS_PROXY", "http://192.168.1.1:3128").env("NO_PROXY", "");
    let _n2 = n2.args(["--metrics-bind-address", "127.0.0.1:9100", "--token", token.trim()]).start().unwrap();
    for member in (0..3).map(|number| control.member(number)) {
        member.wait_for_streams();
        member.wait_for_output("top nodes", |table| table.lines().filter(|row| row.contains("Mi")).count() == 2);
    }

    println!("packets cross two control nodes, and the link closes when it is idle");
    control.call_from("n2", "across");
    control.wait_for_output("get events", |events| events.contains("LinkRelayed"));
    eventually(|| {
        let curl = ["-q", "-fsS", "--noproxy", "*", "http://127.0.0.1:9100/metrics"];
        let page = text(&proxied.node.command("curl").args(curl).output_in_time().unwrap().stdout);
        if page.contains("dhow_") && !page.contains("path=\"relayed\"") { Ok(()) } else { Err(page) }
    });

    println!("the control node that has a node's link is cut off from the others, and then lost");
    let rules = "iifname lo ip saddr 172.31.0.2 drop; iifname lo ip daddr 172.31.0.2 drop;";
    internet
        .filter(&format!("table ip cut {{\nchain in {{ type filter hook input priority 0; {rules} }}\n}}\n"))
        .unwrap();
    control.wait_for_streams();
    cluster.servers[1] = None;
    control.call_from("n2", "again");

    println!("a copy of a data directory connects to another control node");
    control.balance(&[0]);
    let copy = dir.path().join("copy");
    std::fs::create_dir(&copy).unwrap();
    copied.node.run(&format!("cp -r {} {}", dir.path().join("n2/identity").display(), copy.display())).unwrap();
    let _copy = agent(&copied.node, &cluster.url, "n2", copy).start().unwrap();
    control.wait_for_fault("n2", "KeyInUseTwice", true);
}

#[test]
fn a_cluster_on_all_addresses_starts_without_a_network_and_finds_a_lan() {
    if !is_supported() {
        return;
    }
    let _processors = reserve_processors();
    let (dir, machine) = (tempfile::tempdir().unwrap(), Namespace::create().unwrap());
    let control = Control { internet: &machine, data: dir.path().to_owned() };
    let mut up = launcher().inside(&machine).up(dir.path(), "0.0.0.0:6443").env("HOME", dir.path()).args(ON_FULL_DISKS);
    let running = up.start().unwrap();
    machine.run("ip link add eth0 up type veth peer name far").unwrap();
    machine.run("ip address add 192.168.1.5/24 dev eth0").unwrap();
    control.wait_for_output("get nodes -o jsonpath={.items[0].status.addresses[0].address}", |ip| ip == "192.168.1.5");
    drop(running);
    let _running = up.start().unwrap();
    control.wait_for_output("get endpoints kubernetes", |table| table.contains("192.168.1.5:6443"));
}

#[test]
fn devices_of_an_ipv6_cluster_serve_and_reach_their_ipv4_lans() {
    if !has_programs(&["socat", "ss"]) || !is_supported() {
        return;
    }
    if std::net::UdpSocket::bind("[::1]:0").is_err() {
        return skip_unsupported(Capability::Ipv6);
    }
    let (dir, internet, lan) = (tempfile::tempdir().unwrap(), internet(), Namespace::with_bridge("10.64.5.1").unwrap());
    let [dual, split] = [(); 2].map(|()| Namespace::create().unwrap());
    internet.plug("dual", &dual, ("eth0", "192.168.1.2")).unwrap();
    internet.plug("split", &split, ("wan", "192.168.1.3")).unwrap();
    split.run("ip -4 address flush dev wan").unwrap();
    lan.plug("split", &split, ("eth0", "10.64.5.2")).unwrap();
    for (space, number, interface) in [(&internet, 1, "lan"), (&dual, 2, "eth0"), (&split, 3, "wan")] {
        space.run(&format!("ip address add 2001:db8::{number}/64 dev {interface} nodad")).unwrap();
    }
    let _broker = Process::spawn(lan.command("socat").args(["TCP-LISTEN:1883,bind=10.64.5.1,fork", "PIPE"])).unwrap();
    let control = Control { internet: &internet, data: dir.path().join("control") };
    let server = launcher().inside(&internet).server(&control.data, "[2001:db8::1]:6443").start().unwrap();
    control.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let token = control.dhow(&["token", "create", "--agent"]);
    let join = |space, name| agent(space, server.ready(), name, dir.path().join(name)).flag("--token", token.trim());
    let _n2 = join(&split, "n2").flag("--node-interface", "eth0").start().unwrap();
    let _n1 = join(&dual, "n1").start().unwrap();

    println!("the link uses UDP, so the API has the only TCP connection");
    eventually(|| {
        let sockets = text(&split.command("ss").arg("-Htn").output_in_time().unwrap().stdout);
        if sockets.matches("ESTAB").count() == 1 { Ok(()) } else { Err(sockets) }
    });

    println!("the LAN lies in the Pod range, and policies treat it as outside");
    assert_eq!(control.dhow(&["get", "node", "n2", "-o", "jsonpath={.spec.podCIDR}"]).trim(), "10.64.64.0/18");
    for (name, peer, answer) in
        [("block", "ipBlock: {cidr: 10.64.5.1/32}", "hi"), ("pods", "namespaceSelector: {}", "Denied")]
    {
        control.apply(&LAN_CLIENT.replace("NAME", name).replace("PEER", peer));
        control.wait_for_output(&format!("logs {name}"), |said| said.ends_with(answer));
    }

    println!("a host port opens on both families");
    control.apply(&SERVER.replace("'7000']", "'7000'], ports: [{containerPort: 7000, hostPort: 7000}]"));
    eventually(|| {
        let sockets = text(&dual.command("ss").arg("-Hltn").output_in_time().unwrap().stdout);
        if sockets.contains("192.168.1.2:7000") && sockets.contains("::2]:7000") { Ok(()) } else { Err(sockets) }
    });
    println!("the nodes reach each other");
    control.call_from("n2", "across");
}

#[test]
fn a_load_balancer_that_closes_idle_connections_is_reported() {
    if !has_programs(&["socat"]) || !is_supported() {
        return;
    }
    let (dir, internet) = (tempfile::tempdir().unwrap(), internet());
    let site = Site::new(&internet, 1, "");
    let control = Control { internet: &internet, data: dir.path().join("control") };
    let mut server =
        launcher().inside(&internet).server(&control.data, "127.0.0.1:6443").flag("--tls-san", "198.51.100.1");
    let _server = server.start().unwrap();
    let balance = |args: &[&str]| Process::spawn(internet.command("socat").args(args)).unwrap();
    let balance_tcp =
        |timeout| balance(&[timeout, "TCP-LISTEN:6443,bind=198.51.100.1,fork,reuseaddr", "TCP:127.0.0.1:6443"]);
    let _udp = balance(&["UDP-LISTEN:6443,bind=198.51.100.1", "UDP:127.0.0.1:6443"]);
    control.apply(SITE);
    let token = control.dhow(&["token", "create", "--agent", "--site", "shop"]);
    let mut device =
        agent(&site.node, "https://198.51.100.1:6443", "n1", dir.path().join("n1")).flag("--token", token.trim());
    // The short timeout could cut a slow join, as it can cut the write of the condition's event.
    let patient = balance_tcp("-T600");
    drop((device.start().unwrap(), patient));
    let (_hasty, _device) = (balance_tcp("-T1"), device.spawn().unwrap());
    control.wait_for_output("get node n1 -o json", |node| node.contains("FrequentReconnects"));
}
