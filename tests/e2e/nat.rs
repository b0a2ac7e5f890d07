//! Tests nodes behind NAT, in network namespaces that the test creates: a control node on a simulated internet, and
//! three sites that each have a router and the same private addresses.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use dhow_testing::{Capability, ChildExt as _, CommandExt as _, skip_unsupported};
use serde_json::Value as Tree;

use crate::harness::{ON_FULL_DISKS, eventually, has_programs, reserve_processors, text};
use crate::members::Process;

/// A network namespace. It lives as long as its one process, which ends with its input, and so with this test.
struct Space(Child);

impl Space {
    fn new() -> Option<Self> {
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

    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.0.id().to_string(), "--net", "--"]).arg(program);
        command
    }

    /// Runs a program of the system, which must succeed.
    #[track_caller]
    fn run(&self, line: &str) {
        let mut words = line.split_whitespace();
        let output = self.command(words.next().unwrap()).args(words).output_in_time().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    }

    /// Adds rules to the namespace's firewall.
    #[track_caller]
    fn filter(&self, rules: &str) {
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

/// A router and a node behind it.
struct Site {
    router: Space,
    node: Space,
}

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

impl Site {
    /// The site of this number. Its router masquerades in a certain way.
    fn new(internet: &Space, number: u8, how: &str) -> Self {
        let site = Self { router: Space::new().unwrap(), node: Space::new().unwrap() };
        let [router, node] = [&site.router, &site.node].map(|space| space.0.id());
        internet.run(&format!("ip link add site{number} type veth peer name wan netns {router}"));
        internet.run(&format!("ip link set site{number} master wire up"));
        site.router.run(&format!("ip link add lan type veth peer name eth0 netns {node}"));
        for (space, device, address) in [
            (&site.router, "wan", format!("198.51.100.{}/24", 10 + number)),
            (&site.router, "lan", "192.168.1.1/24".to_owned()),
            (&site.node, "eth0", "192.168.1.2/24".to_owned()),
        ] {
            space.run(&format!("ip address add {address} dev {device}"));
            space.run(&format!("ip link set {device} up"));
        }
        site.node.run("ip link set lo up");
        site.node.run("ip route add default via 192.168.1.1");
        site.router.run("sysctl -qw net.ipv4.ip_forward=1");
        site.router.filter(&ROUTER.replace("HOW", how));
        site
    }
}

/// The control node, and where its clients run.
struct Control<'a> {
    internet: &'a Space,
    data: PathBuf,
}

impl Control<'_> {
    fn try_dhow(&self, args: &[&str]) -> Result<String, String> {
        let mut command = self.internet.command(env!("CARGO_BIN_EXE_dhow"));
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        command.current_dir(root).env("HOME", &self.data).env("KUBECONFIG", self.data.join("dhow.kubeconfig"));
        let output = command.args(args).output_in_time().unwrap();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    fn dhow(&self, args: &[&str]) -> String {
        self.try_dhow(args).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    #[track_caller]
    fn apply(&self, manifest: &str) {
        let file = self.data.join("manifest.yaml");
        std::fs::write(&file, manifest).unwrap();
        self.dhow(&["apply", "-f", file.to_str().unwrap()]);
    }

    /// A Pod on a node calls the Service and must get its word back.
    #[track_caller]
    fn call_from(&self, node: &str, word: &str) {
        let client = CLIENT.replace("NODE", node).replace("WORD", word);
        eventually(|| {
            self.apply(&client);
            let said = eventually(|| match self.try_dhow(&["logs", word])? {
                said if said.is_empty() => Err("it says nothing".to_owned()),
                said => Ok(said),
            });
            self.dhow(&["delete", "pod", word]);
            if said.trim() == word { Ok(()) } else { Err(said) }
        });
    }

    /// What happened to the paths of a node, in order.
    fn paths(&self, node: &str) -> Vec<String> {
        let events: Tree = serde_json::from_str(&self.dhow(&["get", "events", "-o", "json"])).unwrap();
        let events = events["items"].as_array().unwrap().iter();
        // Their names end with the time.
        let of_node = events.filter(|event| event["involvedObject"]["name"] == node);
        let by_time: BTreeMap<_, _> = of_node.map(|event| (event["metadata"]["name"].as_str(), event)).collect();
        let reasons = by_time.values().filter_map(|event| event["reason"].as_str());
        reasons.filter(|reason| reason.starts_with("Link")).map(str::to_owned).collect()
    }

    #[track_caller]
    fn wait_for_paths(&self, node: &str, expected: &[&str]) {
        eventually(|| match self.paths(node) {
            found if found == expected => Ok(()),
            found => Err(format!("{node}: {found:?}")),
        });
    }
}

const SERVER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: server, labels: {app: server}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: 'tool:1.0', command: [tool, echo, '7000']}]
---
apiVersion: v1
kind: Service
metadata: {name: server}
spec: {selector: {app: server}, ports: [{port: 80, targetPort: 7000}]}
";

const CLIENT: &str = "
apiVersion: v1
kind: Pod
metadata: {name: WORD}
spec:
  nodeName: NODE
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: 'tool:1.0', command: [tool, call, 'server:80', WORD]}]
";

#[test]
fn nodes_behind_different_address_translations_meet() {
    if !has_programs(&["unshare", "nsenter", "ip", "nft"]) {
        return;
    }
    if let Some(capability) = missing_capability() {
        return skip_unsupported(capability);
    }
    let _processors = reserve_processors();
    let dir = tempfile::tempdir().unwrap();
    let internet = Space::new().unwrap();
    for line in ["ip link set lo up", "ip link add wire type bridge", "ip address add 198.51.100.1/24 dev wire"] {
        internet.run(line);
    }
    internet.run("ip link set wire up");
    // The third gives each peer another port, which nobody can foresee.
    let sites = ["", "", "fully-random"].iter().zip(1..).map(|(how, number)| Site::new(&internet, number, how));
    let sites: Vec<Site> = sites.collect();

    let control = Control { internet: &internet, data: dir.path().join("control") };
    let mut server = internet.command(env!("CARGO_BIN_EXE_dhow"));
    server.args(["server", "--bind", "198.51.100.1:0", "--data-dir"]).arg(&control.data);
    let (_server, url) = Process::start(&mut server);
    control.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let join = |(site, name): (&Site, &str)| {
        let token = control.dhow(&["token", "create", "--agent"]);
        let mut agent = site.node.command(env!("CARGO_BIN_EXE_dhow"));
        agent.args(["agent", "--server", &url, "--token", token.trim(), "--name", name, "--data-dir"]);
        Process::start(agent.arg(dir.path().join(name)).args(ON_FULL_DISKS)).0
    };
    let _agents: Vec<Process> = sites.iter().zip(["n1", "n2", "n3"]).map(join).collect();
    control.apply(SERVER);
    eventually(|| match control.try_dhow(&["get", "pod", "server", "-o", "jsonpath={.status.phase}"])? {
        phase if phase.trim() == "Running" => Ok(()),
        phase => Err(phase),
    });

    control.call_from("n3", "far");
    control.wait_for_paths("n3", &["LinkRelayed"]);
    control.call_from("n2", "near");
    control.wait_for_paths("n2", &["LinkRelayed", "LinkDirect"]);
    control.call_from("n2", "straight");
    // The direct path dies: the control node is still there.
    sites[1].router.filter("add rule ip filter through ip saddr 198.51.100.11 drop");
    control.call_from("n2", "again");
    control.wait_for_paths("n2", &["LinkRelayed", "LinkDirect", "LinkRelayed"]);
    assert_eq!(control.paths("n3"), ["LinkRelayed"], "it has searched as long as the others");
}
