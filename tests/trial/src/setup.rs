//! Installs the cluster and its programs, as the guides describe it.

use anyhow::{Context as _, ensure};
use serde_json::json;
use std::fs;
use std::time::{Duration, Instant};

use super::api::{Api, MEMBERS, PODS, call, list};
use super::host::{HUB, Host, SERVERS};
use super::machine::Service;
use super::testbed::Testbed;
use crate::cargo;
use crate::signed_release::Build;

/// The time limit of each step. It is long enough for a debug build on a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The time in which a new Pod must answer, also while a control node fails.
const POD_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) const STORAGE: &str = "node-restriction.kubernetes.io/storage=true";
const INGRESS: &str = "node-restriction.kubernetes.io/ingress=true";

/// Lets an agent find a bad sector well within the judge's two minutes.
pub(super) const SCRUB: &str = "--scrub-period 30s";

impl Testbed {
    /// Starts the first control node, which may have been restored, and lets the others join it.
    pub fn start_control_plane(&self, build: Option<&Build>) -> anyhow::Result<()> {
        let ([first, others @ ..], build) = (SERVERS, build.unwrap_or(&self.releases.first));
        let flags = format!("{} --hardened", server_flags(first));
        self.machine(first).install(Service { build: build.clone(), server: None, token: None, flags })?;
        poll(STEP_TIMEOUT, || self.copy_credentials(first).and_then(|()| self.api.get(MEMBERS)))?;
        others.iter().try_for_each(|server| poll(STEP_TIMEOUT, || self.join_server(*server, build)))?;
        poll(STEP_TIMEOUT, || self.check_members())
    }

    pub(super) fn copy_credentials(&self, server: Host) -> anyhow::Result<()> {
        self.api.copy_credentials(&self.machine(server).data().join("dhow.kubeconfig"), server)
    }

    /// Runs the command that `dhow member add` prints.
    pub(super) fn join_server(&self, server: Host, build: &Build) -> anyhow::Result<()> {
        let printed = self.api.run(&format!("dhow member add {server}"))?;
        let printed = format!("{} {}", printed.output, printed.warnings);
        let after =
            |flag| printed.split_whitespace().skip_while(|word| *word != flag).nth(1).context("no command was printed");
        let flags = format!("{} --join {}", server_flags(server), after("--join")?);
        let token = Some(after("--token")?.to_owned());
        self.machine(server).install(Service { build: build.clone(), server: None, token, flags })?;
        poll(STEP_TIMEOUT, || self.api.at(server).text("GET", "/readyz", None)).map(drop)
    }

    /// Checks that there is a leader, and that every control node is a reachable voter.
    pub(super) fn check_members(&self) -> anyhow::Result<()> {
        let members = self.api.get(MEMBERS)?;
        let is_voter = |member: &&serde_json::Value| member["reachable"] == true && member["role"] != "learner";
        let voters = list(&members["members"]).filter(is_voter).count();
        ensure!(
            !members["leader"].is_null() && voters == SERVERS.len(),
            "the control nodes are not complete: {members}"
        );
        Ok(())
    }

    /// Lets a worker or a device join through a control node, or else through the load balancer.
    pub fn join(&self, host: Host, through: Option<Host>) -> anyhow::Result<()> {
        let (place, flags) = match host.shop() {
            Some(shop) => {
                let labels = format!("role=till,gateway={},{STORAGE}", host == shop.devices()[0]);
                (format!("--site {shop} --node-labels {labels}"), "--keep-secrets --compile control-node")
            }
            None => (format!("--node-labels role=worker,{STORAGE},{INGRESS}"), "--ingress-http-port 8080"),
        };
        let token = self.api.run(&format!("dhow token create --agent --name {host} --once {place}"))?.output;
        let server = Some(format!("https://{}", through.map_or(format!("{HUB}:6443"), Host::api_address)));
        let build = self.machine(SERVERS[0]).service()?.build;
        let mut service = Service { build, server, token: Some(token), flags: format!("--name {host} {flags}") };
        service.shorten_scrubs();
        self.machine(host).install(service)
    }

    /// Pushes the guest as `chain:VERSION`, with other bytes for each version so that nodes must fetch it.
    pub fn push_program(&self, version: u32) -> anyhow::Result<()> {
        let mut program = fs::read(cargo::root()?.join("tests/guests/chain.wasm"))?;
        // A custom section of 2 MiB with the name `x`, which a slow link takes a while to carry.
        if version > 0 {
            program.extend(b"\0\x80\x80\x80\x01\x01x");
            program.extend(version.to_le_bytes().into_iter().cycle().take((2 << 20) - 2));
        }
        fs::write(self.dir.join("chain.wasm"), program)?;
        self.api.run(&format!("dhow push chain.wasm chain:{version}")).map(drop)
    }

    /// Creates a Pod on a worker, waits for its answer and deletes it. It gives up when `pause` fails.
    pub fn run_pod(
        &self,
        api: &Api,
        worker: Host,
        serial: u32,
        pause: impl Fn(Duration) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (name, port, deadline) =
            (format!("new-{worker}-{serial}"), 9000 + serial % 1000, Instant::now() + POD_TIMEOUT);
        // A node selector, unlike `nodeName`, needs the scheduler.
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"new-on": worker.to_string()}}, "spec": {
            "nodeSelector": {"kubernetes.io/hostname": worker.to_string()},
            "containers": [{"name": "main", "image": "chain:0", "ports": [{"containerPort": 8080, "hostPort": port}]}],
        }});
        let mut is_created = false;
        let answered = loop {
            let created = if is_created { Ok(()) } else { api.text("POST", PODS, Some(&pod)).map(drop) };
            is_created = created.as_ref().map_or_else(|error| error.to_string().contains("status 409"), |()| true);
            match created.and_then(|()| call(&self.network.hub, &format!("{}:{port}/version", worker.ip()), "pod", ""))
            {
                Err(_) if Instant::now() < deadline => pause(POLL_INTERVAL)?,
                answered => break answered,
            }
        };
        // This also removes the Pods of earlier attempts.
        let _deleted = api.text("DELETE", &format!("{PODS}?labelSelector=new-on%3D{worker}"), None);
        answered.map(drop).with_context(|| format!("the Pod did not answer within {} s", POD_TIMEOUT.as_secs()))
    }
}

impl Service {
    /// Adds [`SCRUB`] to the options of an agent that knows it.
    pub(super) fn shorten_scrubs(&mut self) {
        if self.server.is_some() && has_scrub(&self.build) && !self.flags.contains(SCRUB) {
            self.flags += &format!(" {SCRUB}");
        }
    }
}

pub(super) fn has_scrub(build: &Build) -> bool {
    !(1..=6).any(|minor| build.version.starts_with(&format!("0.{minor}.")))
}

fn server_flags(server: Host) -> String {
    format!("--name {server} --bind {} --tls-san {HUB}", server.api_address())
}

/// Repeats an attempt until it succeeds or the time is up.
pub fn poll<T>(limit: Duration, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}
