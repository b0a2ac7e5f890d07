//! Tests nodes behind NAT, in network namespaces that the test creates: a control node on a simulated internet, and
//! three sites that each have a router and the same private addresses.

use std::collections::BTreeMap;

use dhow_testing::{Namespace, Node, ON_FULL_DISKS};
use serde_json::Value as Tree;

use crate::harness::{eventually, launcher, reserve_processors};
use crate::namespaces::{Control, internet, is_supported};

/// A router and a node behind it.
pub(crate) struct Site {
    pub(crate) router: Namespace,
    pub(crate) node: Namespace,
}

impl Site {
    /// The site of this number. Its router masquerades in a certain way.
    pub(crate) fn new(internet: &Namespace, number: u8, how: &str) -> Self {
        let router = internet.add_nat(number, how).unwrap();
        Self { node: router.add_device("node", "192.168.1.2").unwrap(), router }
    }
}

impl Control<'_> {
    /// A Pod on a node calls the Service and must get its word back.
    #[track_caller]
    pub(crate) fn call_from(&self, node: &str, word: &str) {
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

pub(crate) const SERVER: &str = "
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
    if !is_supported() {
        return;
    }
    let _processors = reserve_processors();
    let dir = tempfile::tempdir().unwrap();
    let internet = internet();
    // The third gives each peer another port, which nobody can foresee.
    let sites = ["", "", "fully-random"].iter().zip(1..).map(|(how, number)| Site::new(&internet, number, how));
    let sites: Vec<Site> = sites.collect();

    let control = Control { internet: &internet, data: dir.path().join("control") };
    let (_server, url) = control.start();
    control.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let join = |(site, name): (&Site, &str)| {
        let token = control.dhow(&["token", "create", "--agent"]);
        let agent = launcher().inside(&site.node).agent(dir.path().join(name), &url);
        agent.args(["--token", token.trim(), "--name", name]).args(ON_FULL_DISKS).start().unwrap()
    };
    let _agents: Vec<Node> = sites.iter().zip(["n1", "n2", "n3"]).map(join).collect();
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
    sites[1].router.filter("add rule ip filter through ip saddr 198.51.100.11 drop").unwrap();
    control.call_from("n2", "again");
    control.wait_for_paths("n2", &["LinkRelayed", "LinkDirect", "LinkRelayed"]);
    assert_eq!(control.paths("n3"), ["LinkRelayed"], "it has searched as long as the others");
}
