//! Builds networks in namespaces of their own: a simulated internet with a control node, and routers with NAT.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use dhow_testing::{Capability, ChildExt as _, CommandExt as _, skip_unsupported};

use crate::harness::{has_programs, text};
use crate::members::Process;

/// As home routers are: who was not called cannot call.
const ROUTER: &str = "
table ip nat {
    chain out { type nat hook postrouting priority srcnat;
        oifname wan masquerade HOW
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

/// The public address in front of three control nodes.
const BALANCER: &str = "198.51.100.2";

/// A network namespace. It lives as long as its one process, which ends with its input, and so with this test.
pub(crate) struct Space(Child);

impl Space {
    pub(crate) fn new() -> Option<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut space = Self(command.stderr(Stdio::null()).spawn().ok()?);
        let mut said = String::new();
        BufReader::new(space.0.stdout.take()?).read_line(&mut said).ok()?;
        // Nothing may ever be changed in the network of the machine.
        let net = |of: &str| std::fs::read_link(format!("/proc/{of}/ns/net")).ok();
        let own = net(&space.0.id().to_string())?;
        (said == "\n" && Some(own) != net("self")).then_some(space)
    }

    /// Creates the simulated internet: the bridge `wire`, with the control node's address.
    pub(crate) fn internet() -> Self {
        let internet = Self::new().unwrap();
        for line in ["ip link set lo up", "ip link add wire type bridge", "ip address add 198.51.100.1/24 dev wire"] {
            internet.run(line);
        }
        internet.run("ip link set wire up");
        internet
    }

    /// Connects a router to the internet by the link `site<number>`. It masquerades the bridge `lan` with the flags `how`.
    pub(crate) fn add_router(&self, number: u8, how: &str) -> Self {
        let router = Self::new().unwrap();
        self.run(&format!("ip link add site{number} type veth peer name wan netns {}", router.id()));
        self.run(&format!("ip link set site{number} master wire up"));
        // With an address of its own, the bridge does not change it when a device is unplugged.
        router.run("ip link add lan address 02:00:00:00:00:01 type bridge");
        for (device, address) in [("wan", format!("198.51.100.{}", 10 + number)), ("lan", "192.168.1.1".to_owned())] {
            router.run(&format!("ip address add {address}/24 dev {device}"));
            router.run(&format!("ip link set {device} up"));
        }
        router.run("sysctl -qw net.ipv4.ip_forward=1");
        router.filter(&ROUTER.replace("HOW", how));
        router
    }

    /// Gives a device the interface `wwan0` with a default route of metric 100, and returns the carrier's NAT, which
    /// forwards only its own address, `10.200.<number>.2`.
    pub(crate) fn add_modem(&self, number: u8, device: &Self) -> Self {
        let carrier = self.add_router(number, "fully-random");
        carrier.run(&format!("ip link add radio up type veth peer name wwan0 netns {}", device.id()));
        carrier.run(&format!("ip address add 10.200.{number}.1/24 dev radio"));
        carrier.filter(&format!("add rule ip filter through iifname radio ip saddr != 10.200.{number}.2 drop"));
        device.run(&format!("ip address add 10.200.{number}.2/24 dev wwan0"));
        device.run("ip link set wwan0 up");
        device.run(&format!("ip route add default via 10.200.{number}.1 metric 100"));
        carrier
    }

    /// Sets whether a router drops UDP to and from the internet.
    pub(crate) fn block_udp(&self, is_blocked: bool) {
        let rules =
            if is_blocked { "oifname wan meta l4proto udp drop; iifname wan meta l4proto udp drop;" } else { "" };
        self.replace_table("blocked", &format!("type filter hook forward priority filter; {rules}"));
    }

    /// Sends the load balancer's new flows to these control nodes in turn. Existing flows stay, even with a lost one.
    pub(crate) fn balance(&self, members: &[usize]) {
        let targets: Vec<String> =
            members.iter().enumerate().map(|(at, member)| format!("{at} : {}", member_ip(*member))).collect();
        let choice = format!("numgen inc mod {} map {{ {} }}", members.len(), targets.join(", "));
        self.replace_table(
            "balancer",
            &format!("type nat hook prerouting priority dstnat; ip daddr {BALANCER} dnat to {choice};"),
        );
    }

    pub(crate) fn replace_table(&self, name: &str, chain: &str) {
        self.filter(&format!(
            "add table ip {name}\ndelete table ip {name}\ntable ip {name} {{ chain only {{ {chain} }}; }}\n"
        ));
    }

    pub(crate) fn id(&self) -> u32 {
        self.0.id()
    }

    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.0.id().to_string(), "--net", "--"]).arg(program);
        command
    }

    /// Runs a program of the system, which must succeed.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) {
        let mut words = line.split_whitespace();
        let output = self.command(words.next().unwrap()).args(words).output_in_time().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    }

    /// Adds rules to the namespace's firewall.
    #[track_caller]
    pub(crate) fn filter(&self, rules: &str) {
        let mut process = self.command("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        process.stdin.take().unwrap().write_all(rules.as_bytes()).unwrap();
        assert!(process.wait_in_time().unwrap().success(), "{rules}");
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Checks that this machine can build such networks, and reports the test as skipped if it cannot.
#[track_caller]
pub(crate) fn is_supported() -> bool {
    if !has_programs(&["unshare", "nsenter", "ip", "nft"]) {
        return false;
    }
    let Some(capability) = missing_capability() else { return true };
    skip_unsupported(capability);
    false
}

/// Returns the capability that this machine lacks for building such networks, if any.
fn missing_capability() -> Option<Capability> {
    let Some(space) = Space::new() else {
        // SAFETY: geteuid(2) takes no arguments and always succeeds.
        return Some(if unsafe { libc::geteuid() } == 0 { Capability::Namespaces } else { Capability::Root });
    };
    let works = |(program, args): (&str, &str)| {
        let tried = space.command(program).args(args.split(' ')).output_in_time();
        tried.is_ok_and(|output| output.status.success())
    };
    let can_translate = [("ip", "link set lo up"), ("nft", "add table ip nat")].into_iter().all(works);
    (!can_translate).then_some(Capability::Nftables)
}

/// The control node, and where its clients run.
pub(crate) struct Control<'a> {
    pub(crate) internet: &'a Space,
    pub(crate) data: PathBuf,
}

/// Three control nodes that routers reach only through a load balancer.
pub(crate) struct Balanced {
    pub(crate) url: String,
    pub(crate) servers: Vec<Option<Process>>,
}

fn member_ip(number: usize) -> String {
    format!("172.31.0.{}", number + 1)
}

impl Control<'_> {
    /// Starts this control node and two more.
    pub(crate) fn start_balanced(&self) -> Balanced {
        self.internet.run(&format!("ip address add {BALANCER}/24 dev wire"));
        self.internet.balance(&[0, 1, 2]);
        let start = |number: usize| {
            let ip = member_ip(number);
            self.internet.run(&format!("ip address add {ip}/32 dev lo"));
            let mut server = self.internet.command(env!("CARGO_BIN_EXE_dhow"));
            server.args([
                "server",
                "--bind",
                &format!("{ip}:6443"),
                "--name",
                &format!("m{number}"),
                "--tls-san",
                BALANCER,
            ]);
            if number > 0 {
                let token = self.dhow(&["token", "create", "--control"]);
                server.args(["--join", &format!("https://{}:6443", member_ip(0)), "--token", token.trim()]);
            }
            Some(Process::start(server.arg("--data-dir").arg(self.member(number).data)).0)
        };
        Balanced { url: format!("https://{BALANCER}:6443"), servers: (0..3).map(start).collect() }
    }

    /// Returns one of those three. This one is number 0.
    pub(crate) fn member(&self, number: usize) -> Self {
        let data = if number == 0 { self.data.clone() } else { self.data.with_extension(number.to_string()) };
        Self { internet: self.internet, data }
    }

    /// Starts the control node, and returns it with its URL.
    pub(crate) fn start(&self) -> (Process, String) {
        let mut server = self.internet.command(env!("CARGO_BIN_EXE_dhow"));
        Process::start(server.args(["server", "--bind", "198.51.100.1:0", "--data-dir"]).arg(&self.data))
    }

    pub(crate) fn try_dhow(&self, args: &[&str]) -> Result<String, String> {
        let mut command = self.internet.command(env!("CARGO_BIN_EXE_dhow"));
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        command.current_dir(root).env("HOME", &self.data).env("KUBECONFIG", self.data.join("dhow.kubeconfig"));
        let output = command.args(args).output_in_time().unwrap();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    pub(crate) fn dhow(&self, args: &[&str]) -> String {
        self.try_dhow(args).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    #[track_caller]
    pub(crate) fn apply(&self, manifest: &str) {
        let file = self.data.join("manifest.yaml");
        std::fs::write(&file, manifest).unwrap();
        self.dhow(&["apply", "-f", file.to_str().unwrap()]);
    }
}
