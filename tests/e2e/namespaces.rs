//! Runs control nodes on a simulated internet.

use std::path::PathBuf;

use dhow_testing::{CommandExt as _, Dhow, Namespace, Node};

use crate::harness::{client_of, launcher};

/// The address of the internet's bridge, and of a single control node.
const CONTROL: &str = "198.51.100.1";

/// The public address in front of three control nodes.
const BALANCER: &str = "198.51.100.2";

/// Checks that this machine can build networks, and reports the test as skipped if it cannot.
#[track_caller]
pub(crate) fn is_supported() -> bool {
    let Err(missing) = Namespace::check_support() else { return true };
    missing.skip();
    false
}

pub(crate) fn internet() -> Namespace {
    Namespace::with_bridge(CONTROL).unwrap()
}

/// The control node, and where its clients run.
pub(crate) struct Control<'a> {
    pub(crate) internet: &'a Namespace,
    pub(crate) data: PathBuf,
}

/// Three control nodes that routers reach only through a load balancer.
pub(crate) struct Balanced {
    pub(crate) url: String,
    pub(crate) servers: Vec<Option<Node>>,
}

fn member_ip(number: usize) -> String {
    format!("172.31.0.{}", number + 1)
}

impl Control<'_> {
    /// Starts this control node and two more.
    pub(crate) fn start_balanced(&self) -> Balanced {
        self.internet.add_address("lan", BALANCER).unwrap();
        self.balance(&[0, 1, 2]);
        let start = |number: usize| {
            let ip = member_ip(number);
            self.internet.run(&format!("ip address add {ip}/32 dev lo")).unwrap();
            let mut server = self.launcher().server(self.member(number).data, format!("{ip}:6443"));
            server = server.args(["--name", &format!("m{number}"), "--tls-san", BALANCER]);
            if number > 0 {
                let token = self.dhow(&["token", "create", "--control"]);
                server = server.args(["--join", &format!("https://{}:6443", member_ip(0)), "--token", token.trim()]);
            }
            Some(server.start().unwrap())
        };
        Balanced { url: format!("https://{BALANCER}:6443"), servers: (0..3).map(start).collect() }
    }

    /// Sends the load balancer's new flows to these control nodes in turn.
    pub(crate) fn balance(&self, members: &[usize]) {
        self.internet.balance(BALANCER, &Vec::from_iter(members.iter().copied().map(member_ip))).unwrap();
    }

    /// Returns one of those three. This one is number 0.
    pub(crate) fn member(&self, number: usize) -> Self {
        let data = if number == 0 { self.data.clone() } else { self.data.with_extension(number.to_string()) };
        Self { internet: self.internet, data }
    }

    /// Starts the control node, and returns it with its URL.
    pub(crate) fn start(&self) -> (Node, String) {
        let node = self.launcher().server(&self.data, format!("{CONTROL}:0")).start().unwrap();
        let url = node.ready().to_owned();
        (node, url)
    }

    fn launcher(&self) -> Dhow<'_> {
        launcher().inside(self.internet)
    }

    pub(crate) fn try_dhow(&self, args: &[&str]) -> Result<String, String> {
        client_of(&self.launcher(), &self.data).args(args).try_run()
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
