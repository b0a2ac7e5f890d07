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

impl Control<'_> {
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
