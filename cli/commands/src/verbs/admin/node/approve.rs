//! `dhow node approve`: gives waiting devices their names and Sites, or the place of a dead device.

use crate::kube::{Global, escape, items};
use crate::output;
use crate::verbs::admin::{backup_place, restore_volumes};
use anyhow::{Context as _, bail, ensure};
use dhow_api::enrollment::Enrollment;
use dhow_api::enrollment::request::{self, Assignment, PATH, SELECTOR};
use dhow_api::{Tree, meta, site, validate};
use dhow_client::Client;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time in which a replacement must become ready. A waiting device asks every 30 s.
const JOIN_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Args {
    /// A waiting device, or the name of its request, as in `dhow node list`
    #[arg(required_unless_present = "filename")]
    device: Option<String>,
    /// The name of its Node [default: the device's own name]
    #[arg(long)]
    name: Option<String>,
    /// Put it into this Site, which must exist
    #[arg(long)]
    site: Option<String>,
    /// Give its Node these labels, which the agent cannot change
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = dhow_node::parse_label)]
    node_labels: Vec<(String, String)>,
    /// Remove this offline node, and give the device its name, Site, labels, taints, settings and claims
    #[arg(long, value_name = "NODE", conflicts_with_all = ["name", "site"])]
    replace: Option<String>,
    /// Restore the volumes of the replaced node from this backup
    #[arg(long, value_name = "BACKUP", requires = "replace")]
    restore: Option<PathBuf>,
    /// A YAML list of devices, each with `device` and optionally `name`, `site`, `node-labels`, `replace` and `restore`
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["device", "name", "site", "node_labels", "replace"])]
    filename: Option<PathBuf>,
}

/// One device of the command.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Entry {
    device: String,
    name: Option<String>,
    site: Option<String>,
    #[serde(default)]
    node_labels: BTreeMap<String, String>,
    replace: Option<String>,
    restore: Option<PathBuf>,
}

/// The objects that the entries are checked against.
struct Cluster {
    requests: Tree,
    nodes: Tree,
    sites: Tree,
}

enum Step<'a> {
    Approve(&'a Tree, Assignment),
    /// The request has this approval already.
    Approved,
    Joined,
    /// A node has the name, but the request that would show its device has expired.
    Taken,
    Absent,
}

pub(super) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let is_file = args.filename.is_some();
    let (entries, client) = (args.entries()?, &global.session()?.client);
    let requests = format!("{PATH}?{SELECTOR}");
    let (requests, nodes, sites) =
        tokio::try_join!(client.get(&requests), client.get("/api/v1/nodes"), client.get(site::PATH))?;
    let (cluster, mut steps, mut seen) = (Cluster { requests, nodes, sites }, Vec::new(), BTreeSet::new());
    for entry in &entries {
        let context = || format!("device `{}` cannot be approved, so nothing was changed", entry.device);
        ensure!(seen.insert(("device", &*entry.device)), "device `{}` is listed twice", entry.device);
        ensure!(seen.insert(("name", entry.name())), "two devices would get the name `{}`", entry.name());
        steps.push(cluster.plan(entry).with_context(context)?);
        if let Some(backup) = &entry.restore {
            restore_volumes::open(backup_place::open(backup).await.with_context(context)?.0).with_context(context)?;
        }
    }
    let mut absent = Vec::new();
    for (entry @ Entry { device, .. }, step) in entries.iter().zip(steps) {
        match &step {
            Step::Approve(request, assignment) => {
                let path = format!("{PATH}/{}/approval", escape(meta::name(request)));
                client
                    .update(&path, &assignment.approve(request))
                    .await
                    .with_context(|| format!("approving `{device}`"))?;
                output::line(format!("device \"{device}\" approved as node/{}", assignment.name));
            }
            Step::Approved => output::line(format!("device \"{device}\" is approved, and has not joined yet")),
            Step::Joined => output::line(format!("node/{} has already joined", entry.name())),
            Step::Taken if is_file => {
                output::line(format!("node/{} exists, and no device \"{device}\" waits", entry.name()));
            }
            Step::Taken | Step::Absent => absent.push(device.as_str()),
        }
        if let (Step::Joined | Step::Taken, Some(site), Some(node)) = (&step, &entry.site, cluster.node(entry.name()))
            && meta::label(node, site::LABEL) != Some(site)
        {
            let (name, label) = (entry.name(), site::LABEL);
            output::note(format!(
                "warning: node {name} is not in the Site {site}; move it with `kubectl label node {name} {label}={site} --overwrite`"
            ));
        }
        if let Some(node) = entry.replace.as_ref().filter(|_| !matches!(step, Step::Absent)) {
            // The device joins only when the name is free.
            if !matches!(step, Step::Joined) && cluster.node(node).is_some() {
                super::revoke(client, node).await?;
            }
            // A node that has joined earlier may have its data by now.
            if !matches!(step, Step::Joined) || entry.restore.is_some() {
                restore(client, node, entry.restore.as_ref(), global).await?;
            }
        }
    }
    ensure!(
        absent.is_empty(),
        "no device waits under these names: {}\nhint: switch them on, check `dhow node list`, and repeat the command",
        absent.join(", ")
    );
    Ok(())
}

impl Args {
    fn entries(self) -> anyhow::Result<Vec<Entry>> {
        let Self { device, name, site, node_labels, replace, restore, filename } = self;
        let Some(file) = filename else {
            let (device, node_labels) = (device.unwrap_or_default(), node_labels.into_iter().collect());
            return Ok(vec![Entry { device, name, site, node_labels, replace, restore }]);
        };
        let text = std::fs::read_to_string(&file).with_context(|| format!("reading `{}`", file.display()))?;
        let entries: Vec<Entry> = serde_yaml::from_str(text.trim_start_matches('\u{feff}')).with_context(|| {
            format!("`{}` is not a list such as `- {{device: sn17, name: till-1}}`", file.display())
        })?;
        ensure!(!entries.is_empty(), "`{}` lists no device", file.display());
        Ok(entries)
    }
}

impl Entry {
    fn name(&self) -> &str {
        self.replace.as_ref().or(self.name.as_ref()).unwrap_or(&self.device)
    }
}

impl Cluster {
    fn node(&self, name: &str) -> Option<&Tree> {
        items(&self.nodes).iter().find(|node| meta::name(node) == name)
    }

    fn plan(&self, entry: &Entry) -> anyhow::Result<Step<'_>> {
        ensure!(entry.replace.is_some() || entry.restore.is_none(), "`restore` needs `replace`");
        ensure!(
            entry.replace.is_none() || (entry.name.is_none() && entry.site.is_none()),
            "`replace` sets the name and Site"
        );
        if let Some(why) = entry.name.iter().flat_map(|name| validate::dns1123_subdomain(name)).next() {
            bail!("invalid node name `{}`: {why}", entry.name());
        }
        if let Some(site) =
            entry.site.as_ref().filter(|site| !items(&self.sites).iter().any(|it| meta::name(it) == *site))
        {
            bail!("no Site is named `{site}`: create it first, or see `dhow get sites`");
        }
        let is_named = |it: &&Tree| [meta::name(it), request::device_of(it)].contains(&entry.device.as_str());
        let (own, others): (Vec<&Tree>, Vec<&Tree>) = items(&self.requests).iter().partition(is_named);
        let waiting: Vec<&Tree> = own.iter().copied().filter(|it| request::is_waiting(it)).collect();
        let is_given = |it: &&Tree| Assignment::of(it).is_some_and(|given| given.name == entry.name());
        let is_issued = |it: &Tree| !meta::text(it, "status.certificate").is_empty();
        let request = match (&waiting[..], own.iter().copied().find(is_given), self.node(entry.name())) {
            ([], Some(given), node) if !is_issued(given) => {
                // The node may have returned since an earlier attempt.
                node.filter(|_| entry.replace.is_some()).map_or(Ok(()), check_offline)?;
                return Ok(Step::Approved);
            }
            ([], Some(_), _) => return Ok(Step::Joined),
            ([], None, _) if let Some(decided) = own.iter().find(|it| !is_issued(it)) => {
                let request = meta::name(decided);
                bail!("it was denied, or approved under another name; `dhow delete csr {request}` lets it ask again")
            }
            ([], None, Some(_)) if entry.replace.is_none() => return Ok(Step::Taken),
            ([], None, _) => return Ok(Step::Absent),
            ([one], ..) => *one,
            (several, ..) => bail!(
                "several devices wait under this name; name one of these requests, which a device's log shows: {}",
                several.iter().map(|it| meta::name(it)).collect::<Vec<&str>>().join(", ")
            ),
        };
        let is_own_name = entry.name() == meta::name(request);
        let name = if is_own_name { request::device_of(request) } else { entry.name() };
        if let Some(other) = others.into_iter().filter(is_given).find(|it| !is_issued(it)) {
            bail!(
                "the request {} is approved as `{name}` too; delete it with `dhow delete csr {0}`",
                meta::name(other)
            );
        }
        let mut enrollment = match (self.node(name), &entry.replace) {
            (None, None) => Enrollment::default(),
            (None, Some(_)) => bail!("no node is named `{name}`; if it was removed, pass --name and --site instead"),
            (Some(_), None) => bail!("a node `{name}` exists; to give the device its place, pass --replace {name}"),
            (Some(node), Some(_)) => check_offline(node).map(|()| Enrollment::of_node(node))?,
        };
        let mut labels = entry.node_labels.clone();
        labels.extend(entry.site.clone().map(|name| (site::LABEL.to_owned(), name)));
        enrollment.extend(&Enrollment { labels, taints: Vec::new() })?;
        Ok(Step::Approve(request, Assignment { name: name.to_owned(), enrollment }))
    }
}

fn check_offline(node: &Tree) -> anyhow::Result<()> {
    ensure!(
        meta::condition(node, "Ready").is_none_or(|it| it["status"] == "Unknown"),
        "node `{}` is still online; switch it off, and wait until `dhow node list` shows it as not ready",
        meta::name(node)
    );
    Ok(())
}

/// Restores the volumes that were on a replaced node, or says that their Pods wait for that.
async fn restore(client: &Client, node: &str, backup: Option<&PathBuf>, global: &Global) -> anyhow::Result<()> {
    let volumes = client.get("/api/v1/persistentvolumes").await?;
    let is_here = |volume: &&Tree| {
        let terms = meta::list(volume, "spec.nodeAffinity.required.nodeSelectorTerms");
        matches!(terms, [term] if meta::list(term, "matchExpressions").iter().any(|it| meta::list(it, "values") == [node]))
    };
    let bound = items(&volumes).iter().filter(is_here).filter(|volume| volume["status"]["phase"] == "Bound");
    // A restored control node brings these back by itself.
    let bound = bound.filter(|volume| meta::annotation(volume, dhow_server::AWAITED_ANNOTATION).is_none());
    let claim = |it: &Tree| ["namespace", "name"].map(|field| meta::text(&it["spec"]["claimRef"], field)).join("/");
    let claims: Vec<String> = bound.map(claim).collect();
    if claims.is_empty() {
        return Ok(());
    }
    let command = format!("dhow restore BACKUP --volumes --claim {}", claims.join(" --claim "));
    let Some(backup) = backup else {
        output::note(format!("its Pods wait for their data: run `{command}`, or delete these claims to start empty"));
        return Ok(());
    };
    output::note(format!("waiting for node {node} to join"));
    let (path, end) = (format!("/api/v1/nodes/{}", escape(node)), Instant::now() + JOIN_MAX);
    while !client.get(&path).await.is_ok_and(|node| meta::is_ready(&node)) {
        ensure!(Instant::now() < end, "node `{node}` has not joined: see its log, and then run `{command}`");
        sleep(POLL).await;
    }
    restore_volumes::run(&restore_volumes::Args::of_claims(claims), backup, global).await
}

/// Lists the devices that have not joined yet, if the user may see them.
pub(super) async fn list_waiting(client: &Client) {
    let Ok(requests) = client.get(&format!("{PATH}?{SELECTOR}")).await else { return };
    let mut rows = vec![["DEVICE", "REQUEST", "AGE", "STATE"].map(str::to_owned).to_vec()];
    for request in items(&requests).iter().filter(|it| meta::text(it, "status.certificate").is_empty()) {
        let state = match Assignment::of(request) {
            Some(Assignment { name, .. }) => format!("Approved as {name}"),
            None if request::is_waiting(request) => "Waiting".to_owned(),
            None => "Denied".to_owned(),
        };
        let age = dhow_tasks::now().ms_since(meta::creation_timestamp(request).unwrap_or_default());
        let age = dhow_api::table::human_duration(age.cast_signed());
        rows.push(vec![request::device_of(request).to_owned(), meta::name(request).to_owned(), age, state]);
    }
    if rows.len() > 1 {
        output::line("");
        output::table(&rows);
    }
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
            let labels = json!({"kubernetes.io/hostname": name, site::LABEL: "shop", "role": "till"});
            json!({"metadata": {"name": name, "labels": labels},
                "spec": {"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]}})
        };
        let cluster = Cluster {
            requests: json!({"items": [request("sn1.aa"), request("pi.bb"), request("pi.cc"), given("sn2.dd", "two"), given("sn9.ee", "back")]}),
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
        ] {
            let found = match cluster.plan(&serde_yaml::from_str(entry).unwrap()) {
                Ok(Step::Approve(_, assignment)) => json!(assignment).to_string(),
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
