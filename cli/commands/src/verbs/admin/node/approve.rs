//! `dhow node approve`: gives waiting devices their names and Sites, or the place of a dead device.

mod plan;

use crate::kube::{Global, escape, items};
use crate::output;
use crate::verbs::admin::{backup_place, restore_volumes};
use anyhow::{Context as _, ensure};
use dhow_api::enrollment::approval::{self, Devices};
use dhow_api::enrollment::request::{self, Assignment, PATH, SELECTOR};
use dhow_api::{Tree, meta, site};
use dhow_client::{Client, ClientError};
use dhow_types::Time;
use plan::{Cluster, Entry, Step};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time in which a replacement must become ready. A waiting device asks every 30 s.
const JOIN_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Args {
    /// A device in any letter case, or its request as in `dhow node list`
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
    /// Also approve a device that does not wait yet; it can then join once, within 30 days
    #[arg(long)]
    in_advance: bool,
    /// Withdraw the device's approval in advance, or stop a device that the cluster does not know after a restore
    #[arg(long, conflicts_with_all = ["filename", "name", "site", "node_labels", "replace", "in_advance"])]
    withdraw: bool,
}

pub(super) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let is_file = args.filename.is_some();
    let is_withdrawal = args.withdraw;
    let is_in_advance = args.in_advance;
    let entries = args.entries()?;
    let client = &global.session()?.client;
    if is_withdrawal {
        return withdraw(client, &entries[0].device).await;
    }
    let cluster = read_cluster(client, &entries, is_in_advance).await?;
    let mut steps = Vec::new();
    let mut seen = BTreeSet::new();
    let listed: BTreeSet<&str> = entries.iter().map(|entry| &*entry.device).collect();
    for entry in &entries {
        let context = || format!("device `{}` cannot be approved, so nothing was changed", entry.device);
        let plain = entry.device.replace(['-', '.'], "");
        let is_respelled = is_in_advance && plain != entry.device && listed.contains(&*plain);
        ensure!(seen.insert(("device", &*entry.device)) && !is_respelled, "device `{}` is listed twice", entry.device);
        ensure!(seen.insert(("name", entry.name())), "two devices would get the name `{}`", entry.name());
        steps.push(cluster.plan(entry).with_context(context)?);
        if let Some(backup) = &entry.restore {
            restore_volumes::open(backup_place::open(backup).await.with_context(context)?.0).with_context(context)?;
        }
    }
    let mut absent = Vec::new();
    for (entry @ Entry { device, .. }, step) in entries.iter().zip(steps) {
        let approving = || format!("approving `{device}`");
        match &step {
            Step::Approve(request, assignment) => {
                let path = format!("{PATH}/{}/approval", escape(meta::name(request)));
                client.update(&path, &assignment.approve(request)).await.with_context(approving)?;
                output::line(format!("device \"{device}\" approved as node/{}", assignment.name));
            }
            Step::Readmit(approval) => {
                client.create(approval::PATH, &json!(approval)).await.with_context(approving)?;
                output::line(format!("device \"{device}\" approved again as node/{}", approval.assignment.name));
                let restored = items(&cluster.requests).iter().any(|it| meta::name(it) == approval.device);
                if restored
                    && let Err(error) = client.delete(&format!("{PATH}/{}", escape(&approval.device)), None).await
                {
                    output::note(format!("warning: its former request stays listed for up to a day: {error}"));
                }
                if entry.restore.is_some() {
                    output::note("warning: no volume is restored, because this machine already runs with its own data");
                }
            }
            Step::InAdvance(approval) => {
                let stored = client.create(approval::PATH, &json!(approval)).await.with_context(approving)?;
                let name = &approval.assignment.name;
                let end = meta::text(&stored, "expires");
                output::line(format!(
                    "device \"{device}\" does not wait yet: approved in advance as node/{name}, until {end}"
                ));
            }
            Step::Approved => output::line(format!("device \"{device}\" is approved, and has not joined yet")),
            Step::Joined | Step::Settled => output::line(format!("node/{} has already joined", entry.name())),
            Step::Taken if is_file => {
                output::line(format!("node/{} exists, and no device \"{device}\" waits", entry.name()));
            }
            Step::Taken | Step::Absent => absent.push(device.as_str()),
        }
        if let (Step::Joined | Step::Settled | Step::Taken, Some(site), Some(node)) =
            (&step, &entry.site, cluster.node(entry.name()))
            && meta::label(node, site::LABEL) != Some(site)
        {
            let name = entry.name();
            let label = site::LABEL;
            output::note(format!(
                "warning: node {name} is not in the Site {site}; move it with `kubectl label node {name} {label}={site} --overwrite`"
            ));
        }
        let Some(node) = &entry.replace else { continue };
        match step {
            Step::Approve(..) | Step::InAdvance(_) | Step::Approved => {
                // The device joins only when the name is free.
                if cluster.node(node).is_some() {
                    super::revoke(client, node).await?;
                }
                restore(client, node, entry.restore.as_ref(), global).await?;
            }
            Step::Joined if entry.restore.is_some() => restore(client, node, entry.restore.as_ref(), global).await?,
            // A node that has joined earlier may have its data by now.
            Step::Joined | Step::Settled | Step::Readmit(_) | Step::Taken | Step::Absent => {}
        }
    }
    ensure!(
        absent.is_empty(),
        "no device waits under these names: {}\nhint: switch them on, check `dhow node list`, and repeat the command; or \
         pass --in-advance, which needs a name that no node has, and no --restore",
        absent.join(", ")
    );
    Ok(())
}

async fn read_cluster(client: &Client, entries: &[Entry], is_in_advance: bool) -> anyhow::Result<Cluster> {
    let requests = format!("{PATH}?{SELECTOR}");
    let (requests, nodes, sites, devices) = tokio::try_join!(
        client.get(&requests),
        client.get("/api/v1/nodes"),
        client.get(site::PATH),
        read_optional(client, approval::PATH)
    )?;
    let mut cluster = Cluster { requests, nodes, sites, devices, removed: BTreeMap::new(), is_in_advance };
    for name in entries.iter().filter_map(|entry| entry.replace.as_ref()) {
        if cluster.node(name).is_none() {
            let enrollment = read_optional(client, &format!("/dhow/v1/nodes/{}", escape(name))).await?;
            cluster.removed.extend(enrollment.map(|enrollment| (name.clone(), enrollment)));
        }
    }
    Ok(cluster)
}

/// Reads what control nodes up to 0.6 do not serve, and what an approver of requests need not be allowed to read.
async fn read_optional<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Option<T>, ClientError> {
    match client.get(path).await {
        Err(err) if err.is(403) || err.is(404) => Ok(None),
        read => Ok(serde_json::from_value(read?).ok()),
    }
}

async fn withdraw(client: &Client, device: &str) -> anyhow::Result<()> {
    let devices: Devices = serde_json::from_value(client.get(approval::PATH).await?)?;
    let name = plan::withdrawal(&devices, device)?;
    client.delete(&format!("{}/{}", approval::PATH, escape(&name)), None).await?;
    output::line(format!("approval of device \"{name}\" withdrawn"));
    Ok(())
}

impl Args {
    fn entries(self) -> anyhow::Result<Vec<Entry>> {
        let Self { device, name, site, node_labels, replace, restore, filename, .. } = self;
        let Some(file) = filename else {
            let device = approval::normalize(&device.unwrap_or_default());
            let node_labels = node_labels.into_iter().collect();
            return Ok(vec![Entry { device, name, site, node_labels, replace, restore }]);
        };
        let text = dhow_files::read_user_text(&file).with_context(|| format!("reading `{}`", file.display()))?;
        let mut entries: Vec<Entry> = serde_yaml::from_str(&text).with_context(|| {
            format!("`{}` is not a list such as `- {{device: sn17, name: till-1}}`", file.display())
        })?;
        ensure!(!entries.is_empty(), "`{}` lists no device", file.display());
        entries.iter_mut().for_each(|entry| entry.device = approval::normalize(&entry.device));
        Ok(entries)
    }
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
    let path = format!("/api/v1/nodes/{}", escape(node));
    let end = Instant::now() + JOIN_MAX;
    while !client.get(&path).await.is_ok_and(|node| meta::is_ready(&node)) {
        ensure!(Instant::now() < end, "node `{node}` has not joined: see its log, and then run `{command}`");
        sleep(POLL).await;
    }
    restore_volumes::run(&restore_volumes::Args::of_claims(claims), backup, global).await
}

/// Lists the devices that have not joined yet, if the user may see them.
pub(super) async fn list_waiting(client: &Client) {
    let Ok(requests) = client.get(&format!("{PATH}?{SELECTOR}")).await else { return };
    let devices: Devices = read_optional(client, approval::PATH).await.ok().flatten().unwrap_or_default();
    let age = |since: Option<Time>| {
        dhow_api::table::human_duration(dhow_tasks::now().ms_since(since.unwrap_or_default()).cast_signed())
    };
    let mut rows = vec![["DEVICE", "REQUEST", "AGE", "STATE"].map(str::to_owned).to_vec()];
    for request in items(&requests).iter().filter(|it| meta::text(it, "status.certificate").is_empty()) {
        let state = match Assignment::of(request) {
            Some(Assignment { name, .. }) => format!("Approved as {name}"),
            None if request::is_waiting(request) => "Waiting".to_owned(),
            None => "Denied".to_owned(),
        };
        let age = age(meta::creation_timestamp(request));
        rows.push(vec![request::device_of(request).to_owned(), meta::name(request).to_owned(), age, state]);
    }
    for machine in plan::unknown(&devices) {
        let is_approved = devices.approvals.iter().any(|it| it.key.as_ref() == Some(&machine.key));
        let state = format!("{} again as {}", if is_approved { "Approved" } else { "Waiting" }, machine.node);
        rows.push(vec![machine.device.clone(), machine.request(), age(Time::parse(&machine.since).ok()), state]);
    }
    for approval in devices.approvals.iter().filter(|it| it.key.is_none()) {
        let state = format!("Approved as {} until {}", approval.assignment.name, approval.expires);
        rows.push(vec![approval.device.clone(), "<none>".to_owned(), "<none>".to_owned(), state]);
    }
    if rows.len() > 1 {
        output::line("");
        output::table(&rows);
    }
}
