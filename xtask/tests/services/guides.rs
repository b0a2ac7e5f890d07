//! Upgrades a cluster of 0.4, and then follows the operating guides. Only placeholders, names and addresses are replaced.

use std::cell::Cell;
use std::fs;

use dhow_testing::Seaweed;

use crate::machine::{Machine, Method, Network, insist};
use crate::manual::Manual;

const PAGES: [&str; 5] =
    ["operate/backup", "operate/control-node-failures", "operate/high-availability", "operate/nodes", "upgrade"];

pub const GROW: &str = "Grow to three control nodes";
const REMOVE: &str = "Remove a control node";
const ONE_MACHINE: &str = "Restore a cluster on one machine";
pub const SEVERAL_MACHINES: &str = "Restore a cluster of several machines";
const BACKUP: &str = "Back up and restore a cluster";

/// A counter on a claim.
pub const VISITS: &str = "
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: CLASS,
  accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: visits}, spec: {selector: {matchLabels: {app: visits}},
  template: {metadata: {labels: {app: visits}}, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
    containers: [{name: visits, image: \"visits:1\", ports: [{containerPort: 8080}], volumeMounts: [{name: data, mountPath: /data}]}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: visits}, spec: {type: NodePort, selector: {app: visits},
  ports: [{port: 80, targetPort: 8080, nodePort: PORT}]}}";

/// The node ports of the counters on the `local` claim `default/data` and the `replicated` claim `shop/data`.
const LOCAL: u16 = 30080;
const REPLICATED: u16 = 30081;

#[test]
fn by_script() {
    Cluster::install_old(Method::Script).follow_guides();
}

#[test]
fn by_package() {
    Cluster::install_old(Method::Package).follow_guides();
}

struct Cluster {
    /// The machines at `.10`, `.20`, `.30` and `.40`. The first three have the agents `edge-1` to `edge-3`.
    machines: [Machine; 4],
    network: Network,
    method: Method,
    manual: Manual,
    /// The value of the `local` counter in the latest backup.
    saved: Cell<u32>,
}

impl Cluster {
    fn install_old(method: Method) -> Self {
        let network = Network::create();
        let machines = [10, 20, 30, 40].map(|number| network.add_machine(number));
        let [first, second, ..] = &machines;
        first.install_old(method, "server", "--name control-1 --bind 192.168.1.10:6443 --tls-san api.example.com", "");
        let token = first.until("dhow token create --agent");
        first.install_old(method, "agent", "--name edge-1", &token);
        let apply = |namespace, class, port: u16| {
            let objects = VISITS.replace("CLASS", class).replace("PORT", &port.to_string());
            first.run(&format!("echo '{objects}' | kubectl -n {namespace} apply -f -"));
            first.until(&format!("kubectl -n {namespace} rollout status deployment/visits --timeout 5s"));
        };
        first.run("dhow push /run/shared/visits.wasm visits:1; kubectl create namespace shop");
        first.run("kubectl create ingress visits --rule 'visits.example.com/*=visits:80'");
        apply("default", "local", LOCAL);
        second.install_old(method, "agent", "--name edge-2", &token);
        apply("shop", "replicated", REPLICATED);
        Self { machines, network, method, manual: Manual::of(&PAGES, "dhow-server"), saved: Cell::new(0) }
    }

    fn follow_guides(&self) {
        self.upgrade();
        self.restore_on_one_machine();
        self.use_s3();
        self.restore_volumes();
        self.maintain_nodes();
        self.grow();
        self.repair_and_replace();
        self.lose_control_nodes();
        self.change_addresses();
        // These need the network, for an S3 client and for Cargo.
        assert_eq!(self.manual.unused(), ["curl", "cp"]);
    }

    /// Calls a counter through the machine of `edge-2`.
    #[track_caller]
    fn visit(&self, port: u16) -> u32 {
        self.network.get(&format!("http://192.168.1.20:{port}/")).trim_start_matches("visit ").parse().unwrap()
    }

    fn until_in_sync(&self) {
        self.machines[0].until("dhow volume list -n shop | grep 'in sync'");
    }

    fn upgrade(&self) {
        let [first, second, ..] = &self.machines;
        self.until_in_sync();
        let before = [LOCAL, REPLICATED].map(|port| self.visit(port));
        first.run("test -L /var/lib/dhow; test -L /var/lib/dhow-agent; sleep 3");
        first.run(self.manual.block("Replace the binary", 0));
        let [script, package] = [1, 2].map(|index| self.manual.block("Replace the binary", index));
        for machine in [first, second] {
            machine.run(if self.method == Method::Script { script } else { package });
            first.until("[ $(kubectl get nodes | grep -c ' Ready') = 2 ]");
            self.until_in_sync();
        }
        first.until("dhow get nodes >nodes; ! grep -F dhow.0.4 nodes");
        for (port, before) in [LOCAL, REPLICATED].into_iter().zip(before) {
            assert!(self.visit(port) > before);
        }
        self.until_in_sync();
        assert!(!first.run("dhow volume list -A; dhow status").contains("aside"));
        assert!(self.network.get("http://192.168.1.10:8080/").starts_with("visit"));
        let owners = first.run("stat -c '%F %U %a' /var/lib/dhow /var/lib/dhow-agent; ls /var/lib/private");
        assert_eq!(owners, "directory dhow-control 700\ndirectory dhow-node 700");
        first.run("test -f /var/lib/dhow/server/pki/ca.key");
        first.refuses("runuser -u dhow-node -- cat /var/lib/dhow/server/pki/ca.key", "Permission denied");

        // The options move to the file.
        first.run(self.manual.block(GROW, 0));
        first.run("sed -i '/^DHOW_OPTIONS=/s/=.*/=\"\"/' /etc/default/dhow-server; systemctl restart dhow-server");
        first.until("dhow member list | grep 192.168.1.10:6443");
    }

    fn back_up(&self, machine: &Machine) {
        self.saved.set(self.visit(LOCAL));
        // It fails until the agents have reconnected.
        machine.until(self.manual.block(BACKUP, 0));
    }

    fn restore_on_one_machine(&self) {
        let [first, .., spare] = &self.machines;
        self.back_up(first);
        first.run(&format!("({}) >rehearsal.log 2>&1 &", self.manual.block("Rehearse a restore", 0)));
        assert!(first.until(self.manual.block("Rehearse a restore", 1)).contains("visits"));
        first.run("kill $(cat rehearsal/server/store/lock); kubectl create configmap later");
        first.run(self.manual.block(ONE_MACHINE, 0));
        first.until("dhow get deployment visits");
        first.refuses("dhow get configmap later", "not found");

        spare.install_new(self.method, "--control");
    }

    fn use_s3(&self) {
        let (first, dir) = (&self.machines[0], tempfile::tempdir().unwrap());
        let s3 = first.namespace.enter(|| Seaweed::start(&dir.path().join("s3"))).unwrap().unwrap();
        let fill = |heading, index| {
            let block = self.manual.block(heading, index).replace("https://s3.example.com/BUCKET", &s3.url());
            let (id, secret) = (Seaweed::ACCESS_KEY, Seaweed::SECRET_KEY);
            let block = block.replace("=KEY_ID", &format!("={id}")).replace("KEY_SECRET", secret);
            format!("export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret}\n{block}")
        };
        first.run(&fill("Upload backups to S3", 0));
        let key = insist("the first upload", || {
            let mut keys = first.namespace.enter(|| s3.keys()).unwrap().into_iter();
            keys.find(|key| key.starts_with("PREFIX/") && key.ends_with(".dhow-backup")).ok_or_else(String::new)
        });
        first.run(
            "systemctl stop dhow-server; grep -v ^backup /var/lib/dhow/config.yaml >config.yaml; rm -r /var/lib/dhow",
        );
        first.run(&fill("Restore from S3", 1).replace("PREFIX/control-1-5f0c2a9e/20261224T030000Z.dhow-backup", &key));
        first.run("cp config.yaml /var/lib/dhow; systemctl start dhow-server");
        first.until("dhow get deployment visits");
    }

    /// Starts a new agent, with a configuration file.
    fn join(&self, number: usize) {
        let (first, machine) = (&self.machines[0], &self.machines[number - 1]);
        let token = first.until("dhow token create --agent");
        machine.run(&format!(
            "mkdir -p -m 700 /var/lib/dhow-agent; [ ! -e /etc/default/dhow-agent ] || echo 'DHOW_OPTIONS=\"\"' >/etc/default/dhow-agent
            echo '{{name: edge-{number}, server: \"https://api.example.com:6443\", token: \"{token}\"}}' >/var/lib/dhow-agent/config.yaml"
        ));
        if number == 3 {
            machine.install_new(self.method, "--agent");
        }
        machine.run("systemctl enable --now dhow-agent");
        first.until(&format!("kubectl wait --for condition=Ready node/edge-{number} --timeout 5s"));
    }

    fn restore_volumes(&self) {
        let (first, heading) = (&self.machines[0], "Restore an earlier state or a deleted claim");
        self.join(3);
        assert!(self.network.get("http://192.168.1.30:80/").starts_with("visit"));
        let replicated = self.visit(REPLICATED);
        self.back_up(first);
        (0..5).for_each(|_| assert!(self.visit(REPLICATED) > replicated));
        first.run("kubectl -n shop scale deployment visits --replicas 0");
        first.until("[ -z \"$(kubectl -n shop get pods -o name)\" ]");
        first.run(self.manual.block(heading, 0));
        first.run("kubectl -n shop scale deployment visits --replicas 1");
        assert_eq!(self.visit(REPLICATED), replicated + 1);
        first.run(self.manual.block(heading, 1));
        first.run("kubectl -n shop get volumesnapshot data-monday");

        self.until_in_sync();
        first.run(self.manual.block("Retire a node", 1));
        first.run(self.manual.block("Restore lost volumes", 0));
        assert_eq!(self.visit(LOCAL), self.saved.get() + 1);
    }

    fn maintain_nodes(&self) {
        let first = &self.machines[0];
        self.join(1);
        self.until_in_sync();
        first.run(self.manual.block("Reboot a node", 0));
        let before = self.visit(LOCAL);
        first.run(self.manual.block("Reboot a node", 1));
        let repeat = "; while dhow volume list -A | grep edge-1; do sleep 1; done";
        first.run(&self.manual.block("Retire a node", 0).replace("# repeat until edge-1 is no longer listed", repeat));
        first.run(self.manual.block("Retire a node", 1));
        assert!(self.visit(LOCAL) > before);

        self.join(1);
        first.run(self.manual.block("Remove a lost or stolen node", 0));
        first.until_refused("agent");
    }

    /// Runs a block with `dhow member add`, and returns the printed token.
    fn token(&self, machine: &Machine, block: &str) -> String {
        let printed = machine.run(&format!("{{ {block} }} 2>&1"));
        printed.split_whitespace().skip_while(|word| *word != "--token").nth(1).expect(&printed).to_owned()
    }

    fn until_members(&self, machine: &Machine, count: usize) {
        let voters = "dhow member list | grep -vE 'unreachable|unhealthy' | grep -cE 'leader|voter|witness'";
        machine.until(&format!("[ $({voters}) = {count} ]; kubectl create configmap c$(date +%s%N)"));
    }

    fn grow(&self) {
        let [first, second, third, _] = &self.machines;
        [second, third].into_iter().for_each(|machine| machine.install_new(self.method, "--control"));
        second.run(&self.manual.block(GROW, 2).replace("TOKEN", &self.token(first, self.manual.block(GROW, 1))));
        self.until_members(first, 2);

        let [add, start] = [0, 1].map(|index| self.manual.block("Use a witness with two machines", index));
        third.run(&start.replace("TOKEN", &self.token(first, add)));
        self.until_members(first, 3);
        first.run(&self.manual.block(REMOVE, 0).replace("control-2", "witness"));
        third.run(self.manual.block(REMOVE, 1));

        let [add, start] = [1, 2].map(|index| self.manual.block(GROW, index).replace("control-2", "control-3"));
        third.run(&start.replace("1.20:", "1.30:").replace("TOKEN", &self.token(first, &add)));
        self.until_members(first, 3);
        first.run(self.manual.block(GROW, 3));
    }

    fn repair_and_replace(&self) {
        let [first, second, ..] = &self.machines;
        first.run("systemctl stop dhow-server");
        first
            .run("find /var/lib/dhow/server/store -type f -size +0 -exec shred -n 1 {} +; systemctl start dhow-server");
        first.until("journalctl -u dhow-server -n 10 | grep -e --join");
        first.run(self.manual.block("Repair a damaged control node", 0));
        self.until_members(first, 3);
        first.run("test -d /var/lib/dhow/server/damaged-1");

        second.run(self.manual.block(REMOVE, 1));
        first.until(&format!(
            "{{ {} }} | grep 'control-2 is unreachable'",
            self.manual.block("Recover from control node failures", 0)
        ));
        let token = self.token(first, self.manual.block("Replace a lost control node", 0));
        second.run(&self.manual.block(GROW, 2).replace("TOKEN", &token));
        self.until_members(second, 3);
    }

    fn lose_control_nodes(&self) {
        let [first, second, third, spare] = &self.machines;
        second.run(&self.manual.block(REMOVE, 0).replace("control-2", "control-1"));
        first.until_refused("server");
        first.run(self.manual.block(REMOVE, 1));
        first.run(self.manual.block(GROW, 0));
        assert!(first.until_refused("server").contains("/var/lib/dhow-membership/member"));

        second.run(self.manual.block(REMOVE, 1));
        third.run(self.manual.block("Most control nodes are lost", 0));
        self.until_members(third, 1);

        third.until(self.manual.block(BACKUP, 0));
        fs::copy(third.home().join("cluster.dhow-backup"), spare.home().join("cluster.dhow-backup")).unwrap();
        third.run(self.manual.block(REMOVE, 1));
        spare.run(self.manual.block(SEVERAL_MACHINES, 0));
        self.machines.iter().for_each(|machine| machine.resolve_api("192.168.1.40"));
        assert!(spare.until(self.manual.block(SEVERAL_MACHINES, 1)).contains("edge-2"));
        // Only an agent that has returned can replace the Pod.
        spare.run("kubectl rollout restart deployment/visits");
        spare.until("kubectl rollout status deployment/visits --timeout 5s");
        assert!(self.visit(LOCAL) > self.saved.get());
    }

    fn change_addresses(&self) {
        let [_, second, _, spare] = &self.machines;
        let token = self.token(spare, self.manual.block(GROW, 1));
        second.run(&self.manual.block(GROW, 2).replace("1.10:", "1.40:").replace("TOKEN", &token));
        self.until_members(spare, 2);
        for (index, machine) in [spare, second].into_iter().enumerate() {
            machine.namespace.run("ip address flush dev eth0").unwrap();
            machine.namespace.add_address("eth0", &format!("10.0.0.{}", index + 1)).unwrap();
            machine.run(self.manual.block("Control nodes get new addresses", index));
        }
        self.until_members(second, 2);
        second.until("[ $(dhow member list | grep -c 10.0.0.) = 2 ]");
    }
}
