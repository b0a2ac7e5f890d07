//! Decides what `dhow node approve` does for each device, before it changes anything.

use crate::kube::items;
use anyhow::{bail, ensure};
use dhow_api::enrollment::approval::{Approval, Devices, selects};
use dhow_api::enrollment::refusal::{Refusal, RefusedMachine};
use dhow_api::enrollment::request::{self, Assignment};
use dhow_api::enrollment::{DEVICE_LABEL, Enrollment};
use dhow_api::{Tree, meta, site, validate};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// One device of the command.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Entry {
    pub(super) device: String,
    pub(super) name: Option<String>,
    pub(super) site: Option<String>,
    #[serde(default)]
    pub(super) node_labels: BTreeMap<String, String>,
    pub(super) replace: Option<String>,
    pub(super) restore: Option<PathBuf>,
}

/// The objects that the entries are checked against.
pub(super) struct Cluster {
    pub(super) requests: Tree,
    pub(super) nodes: Tree,
    pub(super) sites: Tree,
    /// `None` if this user or this control node cannot approve in advance.
    pub(super) devices: Option<Devices>,
    /// The labels and taints of the removed nodes that entries replace.
    pub(super) removed: BTreeMap<String, Enrollment>,
    /// True if devices that do not wait are approved too.
    pub(super) is_in_advance: bool,
}

pub(super) enum Step<'a> {
    Approve(&'a Tree, Assignment),
    /// The device runs as a node that the cluster does not know.
    Readmit(Approval),
    InAdvance(Approval),
    /// The request has this approval already.
    Approved,
    Joined,
    /// The device has joined so long ago that its request has expired.
    Settled,
    /// A node has the name, and nothing shows that it is this device.
    Taken,
    /// The device does not wait, and cannot be approved in advance.
    Absent,
}

impl Entry {
    pub(super) fn name(&self) -> &str {
        self.name_or(&self.device)
    }

    fn name_or<'a>(&'a self, default: &'a str) -> &'a str {
        self.replace.as_deref().or(self.name.as_deref()).unwrap_or(default)
    }

    fn assignment(&self, name: &str, mut enrollment: Enrollment) -> anyhow::Result<Assignment> {
        let mut labels = self.node_labels.clone();
        labels.extend(self.site.clone().map(|name| (site::LABEL.to_owned(), name)));
        enrollment.extend(&Enrollment { labels, taints: Vec::new() })?;
        Ok(Assignment { name: name.to_owned(), enrollment })
    }
}

impl Cluster {
    pub(super) fn node(&self, name: &str) -> Option<&Tree> {
        items(&self.nodes).iter().find(|node| meta::name(node) == name)
    }

    pub(super) fn plan(&self, entry: &Entry) -> anyhow::Result<Step<'_>> {
        self.check(entry)?;
        let is_named = |it: &&Tree| meta::name(it) == entry.device || selects(&entry.device, request::device_of(it));
        let own: Vec<&Tree> = items(&self.requests).iter().filter(is_named).collect();
        let unknown = self.devices.iter().flat_map(unknown);
        let unknown: Vec<&RefusedMachine> = unknown.filter(|it| is_machine(&entry.device, it)).collect();
        // A restore brings back the request with which an unknown machine has joined.
        let is_open = |it: &&Tree| request::is_waiting(it) && unknown.iter().all(|one| one.request() != meta::name(it));
        let waiting: Vec<&Tree> = own.iter().copied().filter(is_open).collect();
        match (&waiting[..], &unknown[..]) {
            ([], []) => self.plan_without_request(entry, &own),
            ([request], []) => {
                let assignment = self.assign(entry, entry.name_or(request::device_of(request)))?;
                Ok(Step::Approve(request, assignment))
            }
            ([], [machine]) => self.readmit(entry, machine).map(Step::Readmit),
            _ => {
                let requests = waiting.iter().map(|it| meta::name(it).to_owned());
                Err(ambiguous(requests.chain(unknown.iter().map(|it| it.request()))))
            }
        }
    }

    fn check(&self, entry: &Entry) -> anyhow::Result<()> {
        ensure!(entry.replace.is_some() || entry.restore.is_none(), "`restore` needs `replace`");
        ensure!(
            entry.replace.is_none() || (entry.name.is_none() && entry.site.is_none()),
            "`replace` sets the name and Site"
        );
        if let Some(why) = validate::dns1123_subdomain(&entry.device).first() {
            bail!("invalid device name: {why}");
        }
        if let Some(why) = entry.name.iter().flat_map(|name| validate::dns1123_subdomain(name)).next() {
            bail!("invalid node name `{}`: {why}", entry.name());
        }
        if let Some(site) =
            entry.site.as_ref().filter(|site| !items(&self.sites).iter().any(|it| meta::name(it) == *site))
        {
            bail!("no Site is named `{site}`: create it first, or see `dhow get sites`");
        }
        Ok(())
    }

    /// `decided` are the device's earlier requests.
    fn plan_without_request(&self, entry: &Entry, decided: &[&Tree]) -> anyhow::Result<Step<'_>> {
        let node = self.node(entry.name());
        let is_given = |it: &&&Tree| is_approved_as(it, entry.name_or(request::device_of(it)));
        match decided.iter().find(is_given) {
            Some(given) if is_issued(given) => return Ok(Step::Joined),
            Some(_) => {
                // The node may have returned since an earlier attempt.
                node.filter(|_| entry.replace.is_some()).map_or(Ok(()), check_offline)?;
                return Ok(Step::Approved);
            }
            None => {}
        }
        if let Some(request) = decided.iter().find(|it| !is_issued(it)).map(|it| meta::name(it)) {
            bail!("it was denied, or approved under another name; `dhow delete csr {request}` lets it ask again")
        }
        let has_device = |node: &&Tree| meta::label(node, DEVICE_LABEL).is_some_and(|it| selects(&entry.device, it));
        let joined: Vec<&str> = items(&self.nodes).iter().filter(has_device).map(meta::name).collect();
        Ok(match node {
            _ if joined.iter().any(|name| entry.name_or(name) == *name) => Step::Settled,
            Some(_) if entry.replace.is_none() => Step::Taken,
            // No node is removed for a device that may not exist.
            None if self.is_in_advance && self.devices.is_some() && entry.restore.is_none() => {
                if let Some(name) = joined.first() {
                    bail!("it has joined as node `{name}`; remove that node first");
                }
                let assignment = self.assign(entry, entry.name())?;
                Step::InAdvance(Approval { device: entry.device.clone(), assignment, ..Approval::default() })
            }
            _ => Step::Absent,
        })
    }

    /// Returns the place of a new device, if no other device has it.
    fn assign(&self, entry: &Entry, name: &str) -> anyhow::Result<Assignment> {
        let mut requests = items(&self.requests).iter().filter(|it| !selects(&entry.device, request::device_of(it)));
        if let Some(other) = requests.find(|it| is_approved_as(it, name) && !is_issued(it)).map(meta::name) {
            bail!("the request {other} is approved as `{name}` too; delete it with `dhow delete csr {other}`");
        }
        let mut approvals = self.devices.iter().flat_map(|devices| &devices.approvals);
        if let Some(other) = approvals.find(|it| it.assignment.name == name && !is_approval(&entry.device, it)) {
            let other = &other.device;
            bail!(
                "the device {other} is approved as `{name}` too; end that with `dhow node approve --withdraw {other}`"
            );
        }
        let inherited = match (self.node(name), &entry.replace) {
            (None, None) => Enrollment::default(),
            (None, Some(_)) if let Some(former) = self.removed.get(name) => former.clone(),
            (None, Some(_)) => bail!("no node is named `{name}`; if it was deleted, pass --name and --site instead"),
            (Some(_), None) => return Err(taken(name)),
            (Some(node), Some(_)) => check_offline(node).map(|()| Enrollment::of_node(node))?,
        };
        entry.assignment(name, inherited)
    }

    /// The machine that has the name may be online: a restore has undone its replacement.
    fn readmit(&self, entry: &Entry, machine: &RefusedMachine) -> anyhow::Result<Approval> {
        let name = &machine.node;
        ensure!(entry.name_or(name) == name, "it runs as node `{name}`, and cannot get another name");
        if entry.replace.is_none() && self.node(name).is_some() {
            return Err(taken(name));
        }
        let assignment = entry.assignment(name, Enrollment::default())?;
        Ok(Approval { device: machine.request(), assignment, key: Some(machine.key.clone()), ..Approval::default() })
    }
}

/// Returns the name of the one approval or unknown machine that `--withdraw` means.
pub(super) fn withdrawal(devices: &Devices, device: &str) -> anyhow::Result<String> {
    let approvals = devices.approvals.iter().filter(|it| is_approval(device, it));
    let mut names: BTreeSet<String> = approvals.map(|it| it.device.clone()).collect();
    if !names.contains(device) {
        names.extend(unknown(devices).filter(|it| is_machine(device, it)).map(RefusedMachine::request));
    }
    if names.len() > 1 {
        return Err(ambiguous(names));
    }
    let Some(name) = names.pop_first() else {
        bail!(
            "device `{device}` has no approval to withdraw\nhint: see `dhow node list`; use `dhow delete csr` for a \
             request, and `dhow node remove` for a node"
        )
    };
    Ok(name)
}

/// Returns the machines that wait for approval again.
pub(super) fn unknown(devices: &Devices) -> impl Iterator<Item = &RefusedMachine> {
    devices.refused.iter().filter(|machine| machine.reason == Refusal::Unknown)
}

fn is_machine(device: &str, machine: &RefusedMachine) -> bool {
    selects(device, &machine.device) || machine.request() == device
}

fn is_approval(device: &str, approval: &Approval) -> bool {
    selects(device, &approval.device) || selects(&approval.device, device)
}

fn is_approved_as(request: &Tree, name: &str) -> bool {
    Assignment::of(request).is_some_and(|given| given.name == name)
}

fn is_issued(request: &Tree) -> bool {
    !meta::text(request, "status.certificate").is_empty()
}

fn ambiguous(requests: impl IntoIterator<Item = String>) -> anyhow::Error {
    let requests = Vec::from_iter(requests).join(", ");
    anyhow::anyhow!("several devices wait under this name; name one of these requests: {requests}")
}

fn taken(name: &str) -> anyhow::Error {
    anyhow::anyhow!("a node `{name}` exists; to give the device its place, pass --replace {name}")
}

fn check_offline(node: &Tree) -> anyhow::Result<()> {
    ensure!(
        meta::condition(node, "Ready").is_none_or(|it| it["status"] == "Unknown"),
        "node `{}` is still online; switch it off, and wait until `dhow node list` shows it as not ready",
        meta::name(node)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_entry_is_checked_against_the_cluster() {
        let request = |name: &str| json!({"metadata": {"name": name}});
        let given = |name: &str, node: &str| {
            Assignment { name: node.to_owned(), ..Assignment::default() }.approve(&request(name))
        };
        let node = |name: &str, ready: &str| {
            let labels = json!({"kubernetes.io/hostname": name, site::LABEL: "shop", "role": "till", DEVICE_LABEL: format!("in{name}")});
            json!({"metadata": {"name": name, "labels": labels},
                "spec": {"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]}})
        };
        let machine = |device: &str, node: &str| json!({"node": node, "device": device, "key": "ff", "reason": "NodeUnknown", "since": "", "lastSeen": ""});
        let devices = json!({
            "approvals": [{"device": "sn-8", "assignment": {"name": "eight", "labels": {}, "taints": []}}],
            "refused": [machine("sn6", "six"), machine("sn7", "alive")],
        });
        let devices: Devices = serde_json::from_value(devices).unwrap();
        for (device, expected) in [("sn8", Some("sn-8")), ("sn6", Some("sn6.ff")), ("sn1", None)] {
            assert_eq!(withdrawal(&devices, device).ok().as_deref(), expected);
        }
        let cluster = Cluster {
            devices: Some(devices),
            is_in_advance: true,
            removed: [("removed".to_owned(), Enrollment::parse("role=till", "").unwrap())].into(),
            requests: json!({"items": [request("sn1.aa"), request("sn6.ff"), request("pi.bb"), request("pi.cc"), given("sn2.dd", "two"), given("sn9.ee", "back")]}),
            nodes: json!({"items": [node("dead", "Unknown"), node("alive", "True"), node("ill", "False"), node("back", "True")]}),
            sites: json!({"items": [request("shop")]}),
        };
        for (entry, expected) in [
            ("{device: sn1}", r#"{"name":"sn1","labels":{},"#),
            ("{device: pi.cc, site: shop}", r#"{"name":"pi","labels":{"dhow.dev/site":"shop"},"#),
            (
                "{device: sn1, replace: dead}",
                r#"{"name":"dead","labels":{"dhow.dev/site":"shop","role":"till"},"taints":[]}"#,
            ),
            ("{device: sn1, replace: alive}", "still online"),
            ("{device: sn1, replace: ill}", "still online"),
            ("{device: sn1, replace: gone}", "no node is named"),
            ("{device: sn1, name: dead}", "pass --replace dead"),
            ("{device: sn1, name: two}", "sn2.dd is approved as `two` too"),
            ("{device: sn1, name: A}", "invalid node name"),
            ("{device: sn1, site: nowhere}", "no Site"),
            ("{device: sn1, restore: file}", "needs `replace`"),
            ("{device: sn1, node-labels: {kubernetes.io/os: x}}", "the agent sets this label"),
            ("{device: pi}", "pi.bb, pi.cc"),
            ("{device: sn2, name: two}", "approved"),
            ("{device: sn2, name: other}", "approved under another name"),
            ("{device: sn9, replace: back}", "still online"),
            ("{device: 3, name: alive}", "taken"),
            ("{device: off, name: A}", "invalid node name"),
            ("{device: off, site: nowhere}", "no Site"),
            ("{device: sn3, replace: dead}", "absent"),
            ("{device: sn-1}", r#"{"name":"sn1","#),
            ("{device: sn1, replace: removed}", r#"{"name":"removed","labels":{"role":"till"}"#),
            ("{device: sn3, name: three}", r#"in advance {"name":"three","#),
            ("{device: sn3, replace: removed}", r#"in advance {"name":"removed","labels":{"role":"till"}"#),
            ("{device: sn3, replace: removed, restore: file}", "absent"),
            ("{device: sn3, name: eight}", "--withdraw sn-8"),
            ("{device: sn-8, name: eight}", "in advance"),
            ("{device: '', name: three}", "invalid device name"),
            ("{device: indead, replace: dead}", "settled"),
            ("{device: inalive}", "settled"),
            ("{device: inalive, name: other}", "has joined as node `alive`"),
            ("{device: sn6}", "sn6.ff again as six"),
            ("{device: sn6, name: other}", "cannot get another name"),
            ("{device: sn7}", "pass --replace alive"),
            ("{device: sn7.ff, replace: alive}", "sn7.ff again as alive"),
        ] {
            let found = match cluster.plan(&serde_yaml::from_str(entry).unwrap()) {
                Ok(Step::Approve(_, assignment)) => json!(assignment).to_string(),
                Ok(Step::Readmit(approval)) => format!("{} again as {}", approval.device, approval.assignment.name),
                Ok(Step::InAdvance(approval)) => format!("in advance {}", json!(approval.assignment)),
                Ok(Step::Settled) => "settled".to_owned(),
                Ok(Step::Approved) => "approved".to_owned(),
                Ok(Step::Joined) => "joined".to_owned(),
                Ok(Step::Taken) => "taken".to_owned(),
                Ok(Step::Absent) => "absent".to_owned(),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{entry}: {found}");
        }
    }
}
