//! Runs `samples/shop` on two devices behind NAT and a load balancer, in network namespaces, and takes their uplink away.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use dhow_testing::{CommandExt as _, Launch, Namespace, Node, ON_FULL_DISKS, Process, skip};

use crate::alone::logs;
use crate::harness::{eventually, has_programs, launcher, reserve_processors, text};
use crate::namespaces::{Control, internet, is_supported};

const INGRESS: u16 = 80;
const HOST_PORT: u16 = 8081;
const NODE_PORT: u16 = 30092;
/// Requests in a row that must all succeed. Random choice would keep them from one of two endpoints once in 4,000 runs.
const REQUESTS: usize = 12;
/// The longest that a request may take. Left to QUIC, one on a cut link would take 30 s.
const REQUEST_SECONDS: &str = "15";

/// A subscriber to the broker on the router.
const SALES: &str = "
apiVersion: v1
kind: Pod
metadata: {name: sales, namespace: kube-public}
spec: {nodeName: till-1, containers: [{name: c, image: 'sales:1.0'}]}
";

/// A device in the shop. Customers call it from the router's namespace.
struct Till<'a> {
    name: &'static str,
    space: Namespace,
    router: &'a Namespace,
    address: String,
    data: PathBuf,
    agent: Option<Node>,
}

impl<'a> Till<'a> {
    fn join(name: &'static str, host: u8, router: &'a Namespace, (control, url): (&Control<'_>, &str)) -> Self {
        let address = format!("192.168.1.{host}");
        let space = router.add_device(name, &address).unwrap();
        let data = control.data.with_file_name(name);
        let mut till = Self { name, space, router, address, data, agent: None };
        let token = control.dhow(&["token", "create", "--agent", "--site", "shop"]);
        till.agent = Some(till.launch(url).flag("--token", token.trim()).start().unwrap());
        till
    }

    fn launch(&self, url: &str) -> Launch {
        let agent = launcher().inside(&self.space).agent(&self.data, url).args(["--name", self.name, "--keep-secrets"]);
        // As on small devices. It also compiles each program once instead of twice.
        agent.args(["--compile", "control-node"]).args(ON_FULL_DISKS)
    }

    /// Starts the agent without waiting for it: offline, it never reports that it is ready.
    fn boot(&mut self, url: &str) {
        self.agent = Some(self.launch(url).stdout(Stdio::null()).spawn().unwrap());
    }

    /// Replaces the device's address, as a DHCP client does.
    fn lease(&mut self, host: u8) {
        self.address = format!("192.168.1.{host}");
        self.space.run("ip -4 address flush dev eth0").unwrap();
        self.space.run(&format!("ip address add {}/24 dev eth0", self.address)).unwrap();
        self.space.run("ip route add default via 192.168.1.1").unwrap();
    }

    /// Lists the device's listening sockets of one protocol.
    fn sockets(&self, protocol: &str) -> String {
        text(&self.space.command("ss").args(["--listening", "--numeric", protocol]).output_in_time().unwrap().stdout)
    }

    /// Starts the agent as on a board without a clock battery.
    fn boot_in_1970(&mut self, url: &str, faketime: &Path) {
        let mut agent = self.launch(url).stdout(Stdio::null());
        agent.command.env("LD_PRELOAD", faketime).env("FAKETIME", "@1970-01-01 00:00:10").env("TZ", "UTC");
        agent.command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
        self.agent = Some(agent.spawn().unwrap());
    }

    fn boot_with_log(&mut self, url: &str) {
        let log = std::fs::File::create(self.data.with_extension("log")).unwrap();
        self.agent = Some(self.launch(url).env("DHOW_LOG", "info").stderr(log).spawn().unwrap());
    }

    /// Needs [`Self::boot_with_log`].
    #[track_caller]
    fn wait_for_links_at(&self, address: &str) {
        eventually(|| {
            let log = std::fs::read_to_string(self.data.with_extension("log")).unwrap();
            let change = log.lines().rfind(|line| line.contains("this machine's address changed"));
            if change.is_some_and(|line| line.ends_with(address)) { Ok(()) } else { Err(log) }
        });
    }

    fn switch_off(&mut self) {
        self.agent.take().unwrap().terminate().unwrap();
    }

    /// Waits until the subscriber on this device has printed each of these messages.
    #[track_caller]
    fn receives(&self, numbers: Range<u32>) {
        eventually(|| {
            let logs: String = logs(&self.data, "_sales_").iter().flat_map(std::fs::read_to_string).collect();
            let count = numbers.clone().filter(|number| logs.contains(&format!("got sales/1 <{number}>"))).count();
            if count == numbers.len() { Ok(()) } else { Err(format!("{count} of {numbers:?}: {logs}")) }
        });
    }

    fn get(&self, port: u16, path: &str, flags: &[&str]) -> Result<String, String> {
        let mut curl = self.router.command("curl");
        curl.args(["-q", "-fsS", "--noproxy", "*", "--max-time", REQUEST_SECONDS]).args(flags);
        let output = curl.arg(format!("http://{}:{port}{path}", self.address)).output_in_time().unwrap();
        let failure = || format!("{} at {port}{path}: {}", self.name, text(&output.stderr));
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(failure()) }
    }

    /// Records a sale, and returns all sales of this device.
    fn sell(&self, number: u32) -> String {
        let as_clerk = |path: &str| self.get(INGRESS, path, &["--user", "clerk:change-me"]);
        eventually(|| as_clerk(&format!("/append/{number}")).and_then(|_| as_clerk("/rows")))
    }

    /// Returns the greetings of the front page's Pods that answer a series of requests. None may fail.
    fn fronts(&self, port: u16) -> Result<BTreeSet<String>, String> {
        (0..REQUESTS).map(|_| self.get(port, "/", &[])).collect()
    }

    #[track_caller]
    fn wait_for_both_fronts(&self, port: u16) {
        eventually(|| match self.fronts(port)? {
            fronts if fronts.len() == 2 => Ok(()),
            fronts => Err(format!("{} reaches {fronts:?}", self.name)),
        });
    }

    /// Checks that the device's own Pod answers every request on every kind of port.
    #[track_caller]
    fn serves_alone(&self) {
        let own = BTreeSet::from([eventually(|| self.get(HOST_PORT, "/", &[]))]);
        for port in [INGRESS, NODE_PORT] {
            eventually(|| self.get(port, "/", &[]));
            assert_eq!(self.fronts(port).unwrap(), own, "port {port}");
        }
    }

    #[track_caller]
    fn wait_until_saved(&self, parts: &[&str]) {
        eventually(|| {
            let saved = std::fs::read_to_string(self.data.join("last-known")).unwrap_or_default();
            let missing = parts.iter().find(|part| !saved.contains(**part));
            missing.map_or(Ok(()), |part| Err(format!("{} has not saved `{part}`", self.name)))
        });
    }
}

/// Starts Mosquitto on the router, and the Pod that subscribes to it.
fn start_broker(router: &Namespace, control: &Control<'_>) -> Process {
    let dir = control.data.with_file_name("sales");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("spin.toml"), include_str!("../guests/sales.toml")).unwrap();
    std::fs::write(dir.join("mqtt.wasm"), include_bytes!("../guests/mqtt.wasm")).unwrap();
    std::fs::write(dir.join("broker.conf"), "listener 1883 192.168.1.1\nallow_anonymous true\nlog_type error\n")
        .unwrap();
    let broker = Process::spawn(router.command("mosquitto").arg("-c").arg(dir.join("broker.conf"))).unwrap();
    control.dhow(&["push", dir.to_str().unwrap(), "sales:1.0"]);
    control.apply(SALES);
    broker
}

fn publish(router: &Namespace, numbers: Range<u32>) {
    numbers
        .for_each(|number| router.run(&format!("mosquitto_pub -h 192.168.1.1 -q 1 -t sales/1 -m <{number}>")).unwrap());
}

#[track_caller]
fn every_control_node_shows(control: &Control<'_>, line: &str) {
    for member in [0, 1, 2].map(|number| control.member(number)) {
        eventually(|| {
            let log = member.try_dhow(&["logs", "-n", "kube-public", "sales"])?;
            if log.contains(line) { Ok(()) } else { Err(log) }
        });
    }
}

#[test]
fn a_shop_sells_without_its_uplink_and_catches_up_afterwards() {
    if !is_supported() || !has_programs(&["curl", "ss", "mosquitto", "mosquitto_pub"]) {
        return;
    }
    let faketime = match dhow_testing::find_faketime() {
        Ok(faketime) => faketime,
        Err(missing) => return skip(missing),
    };
    let _processors = reserve_processors();
    let (dir, began) = (tempfile::tempdir().unwrap(), Instant::now());
    let step = |what: &str| println!("{:?}: {what}", Duration::from_secs(began.elapsed().as_secs()));
    let internet = internet();
    let router = internet.add_nat(1, "").unwrap();
    let control = Control { internet: &internet, data: dir.path().join("control") };
    let servers = control.start_balanced();
    let url = servers.url.clone();
    let show = |what: &str, path: &str| {
        let shown = control.try_dhow(&["get", what, "-o", &format!("jsonpath={path}")])?;
        Ok::<_, String>(shown.trim().to_owned())
    };
    let wait_for = |what: &str, path: &str, expected: &str| {
        eventually(|| show(what, path).and_then(|found| if found == expected { Ok(()) } else { Err(found) }));
    };
    control.dhow(&["push", "samples/hello-http/hello-http.wasm", "front:1.0"]);
    control.dhow(&["push", "samples/hello-http/hello-http.wasm", "front:1.1"]);
    control.dhow(&["push", "tests/guests/ledger.wasm", "ledger:1.0"]);
    let site = include_str!("../../samples/shop/site.yaml");
    control.apply(&site.replace("heartbeatInterval: 25s", "heartbeatInterval: 1s"));
    let mut tills =
        [("till-1", 11), ("till-2", 12)].map(|(name, host)| Till::join(name, host, &router, (&control, &url)));
    control.dhow(&["apply", "-f", "samples/shop/shop.yaml"]);

    step("online, each device uses the Pods of both");
    // One program at a time: on a busy machine, compiling both can take as long as one wait may.
    wait_for("daemonset/front", "{.status.numberReady}", "2");
    wait_for("pods", "{.items[*].status.phase}", "Running Running Running Running");
    wait_for("statefulset/ledger", "{.status.readyReplicas}", "2");
    let _broker = start_broker(&router, &control);
    every_control_node_shows(&control, ": subscribed");
    let pod_ips = show("pods", "{.items[*].status.podIP}").unwrap();
    let endpoints: Vec<String> = pod_ips.split(' ').map(|ip| format!("\"addresses\":[\"{ip}\"]")).collect();
    for (till, sale) in tills.iter().zip([10, 20]) {
        till.wait_until_saved(&endpoints.iter().map(String::as_str).collect::<Vec<_>>());
        till.wait_until_saved(&["secret/default/staff", "ingresses.networking.k8s.io/default/ledger"]);
        assert_eq!(till.sell(sale), sale.to_string());
        till.wait_for_both_fronts(INGRESS);
    }
    let pods = show("pods", "{.items[*].metadata.uid}").unwrap();

    step("the devices are switched off for the night, and the uplink is cut");
    publish(&router, 0..10);
    tills[0].switch_off();
    // The second device goes to sleep knowing that the first one's Pods are not ready.
    let front_ip = show("pods", "{.items[?(@.spec.nodeName==\"till-1\")].status.podIP}").unwrap();
    let front_ip = front_ip.split(' ').next().unwrap();
    tills[1].wait_until_saved(&[&format!(r#"["{front_ip}"],"conditions":{{"ready":false"#)]);
    tills[1].switch_off();
    internet.run("ip link set site1 down").unwrap();
    publish(&router, 10..20);

    step("in the morning, one boots in 1970");
    tills[0].boot_in_1970(&url, &faketime);
    tills[1].boot(&url);
    tills.iter().for_each(|till| till.wait_for_both_fronts(NODE_PORT));
    publish(&router, 20..30);
    tills[0].receives(0..30);

    step("after a power cut, the devices find each other at their old addresses");
    tills.iter_mut().for_each(|till| till.agent = None);
    tills.iter_mut().for_each(|till| till.boot(&url));
    tills[1].wait_for_both_fronts(NODE_PORT);
    tills[0].wait_for_both_fronts(INGRESS);

    step("one device is unplugged while the other has idle connections to it");
    router.run("ip link set till-2 nomaster").unwrap();
    tills[0].fronts(INGRESS).unwrap();
    tills[0].serves_alone();
    router.run("ip link set till-2 master lan").unwrap();
    assert_eq!(show("pods", "{.items[*].metadata.uid}").unwrap(), pods);
    control.dhow(&["set", "image", "daemonset/front", "front=front:1.1"]);

    step("both reboot with new addresses");
    for (till, host) in tills.iter_mut().zip([21, 22]) {
        till.agent = None;
        till.lease(host);
    }
    tills[0].boot(&url);
    tills[1].boot_with_log(&url);
    for (till, (sale, sales)) in tills.iter().zip([(11, "10 11"), (21, "20 21")]) {
        assert_eq!(till.sell(sale), sales);
        assert!(till.get(INGRESS, "/rows", &[]).unwrap_err().contains("401"));
        till.serves_alone();
    }

    step("a running device loses its address, and its ports stay away from its other network");
    tills[1].space.run("ip link add modem type veth peer name far").unwrap();
    tills[1].space.run("ip address add 203.0.113.2/24 dev modem").unwrap();
    tills[1].space.run("ip link set modem up").unwrap();
    tills[1].space.run("ip link set far up").unwrap();
    tills[1].space.run("ip route add default via 203.0.113.1 metric 100").unwrap();
    tills[1].space.run("ip -4 address flush dev eth0").unwrap();
    tills[1].wait_for_links_at("203.0.113.2");

    step("it gets a new lease");
    tills[1].lease(32);
    assert_eq!(tills[1].sell(22), "20 21 22");
    tills[1].serves_alone();
    assert!(!tills[1].sockets("--tcp").contains("203.0.113.2:"));
    tills[1].wait_for_links_at("192.168.1.32");

    step("the uplink returns");
    assert!(!show("pods", "{.items[*].status.containerStatuses[0].image}").unwrap().contains("front:1.1"));
    internet.run("ip link set site1 up").unwrap();
    wait_for("nodes", "{.items[*].status.addresses[0].address}", "192.168.1.21 192.168.1.32");
    wait_for("pods", "{.items[*].status.containerStatuses[0].image}", "front:1.1 front:1.1 ledger:1.0 ledger:1.0");
    wait_for("daemonset/front", "{.status.updatedNumberScheduled} {.status.numberReady}", "2 2");
    step("the rollout is complete");
    assert_eq!(tills[0].sell(12), "10 11 12");
    tills[0].wait_for_both_fronts(INGRESS);

    step("the router's uplink fails for good, and one device has a modem");
    let _modem = internet.add_modem(2, &tills[0].space).unwrap();
    internet.run("ip link set site1 down").unwrap();
    tills[0].space.run("ip route del default via 192.168.1.1").unwrap();
    publish(&router, 30..40);
    every_control_node_shows(&control, "got sales/1 <39>");
    tills[0].receives(30..40);
    assert_eq!(tills[0].sell(13), "10 11 12 13");
    assert!(!tills[0].sockets("--tcp").contains("10.200.2.2:"));
    let reasons = show("events", "{.items[*].reason}").unwrap();
    assert!(!reasons.contains("PortUnavailable"), "{reasons}");
}
