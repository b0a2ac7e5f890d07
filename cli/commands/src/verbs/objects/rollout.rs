//! `dhow rollout`: follows, shows, undoes, restarts and pauses the rollouts of workloads.

mod progress;

use crate::apply::DryRun;
use crate::kube::{Discovery, Global, Session, escape, items, name_of};
use crate::listing::Format;
use crate::output;
use crate::selection::{Selection, Target};
use crate::waiting::{Timeout, explaining};
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_cli_core::yaml;
use dhow_client::{Event, PatchType};
use dhow_types::ColdSort;
use serde_json::{Value as Tree, json};

const WORKLOADS: [&str; 3] = ["deployments", "statefulsets", "daemonsets"];
const REVISION: &str = "deployment.kubernetes.io/revision";
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// What to do with a rollout.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Wait until the rollout is complete
    Status {
        #[command(flatten)]
        what: What,
        /// With --watch=false, print the progress once
        #[arg(short, long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        watch: bool,
        #[command(flatten)]
        timeout: Timeout,
    },
    /// List the revisions
    History {
        #[command(flatten)]
        what: What,
        /// Show the Pod template of this revision
        #[arg(long)]
        revision: Option<u64>,
        #[command(flatten)]
        format: Format,
    },
    /// Roll back to an earlier revision
    Undo {
        #[command(flatten)]
        what: What,
        /// The revision to roll back to [default: the previous one]
        #[arg(long)]
        to_revision: Option<u64>,
        /// Only print what would be done; `server` also has the server validate the request
        #[arg(long, value_enum, default_value_t = DryRun::None)]
        dry_run: DryRun,
    },
    /// Replace all Pods with new ones
    Restart(What),
    /// Pause the rollout of changes to a Deployment's Pod template
    Pause(What),
    /// Resume a paused rollout
    Resume(What),
}

#[derive(clap::Args)]
struct What {
    /// TYPE/NAME, or TYPE NAME, of a Deployment, StatefulSet or DaemonSet
    #[arg(required_unless_present = "paths")]
    what: Vec<String>,
    #[command(flatten)]
    selection: Selection,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    let (Action::Status { what, .. }
    | Action::History { what, .. }
    | Action::Undo { what, .. }
    | Action::Restart(what)
    | Action::Pause(what)
    | Action::Resume(what)) = &args.action;
    let discovery = Discovery::fetch(&session.client).await?;
    let mut targets = what.selection.find(&what.what, "act on", &session, &discovery).await?;
    let is_workload = |target: &Target<'_>| WORKLOADS.contains(&target.resource.plural.as_str());
    // Manifests usually have other objects too.
    if what.what.is_empty() && targets.iter().any(is_workload) {
        targets.retain(is_workload);
    }
    if let Some(other) = targets.iter().find(|target| !is_workload(target)) {
        bail!("{} have no rollouts: specify a deployment, statefulset or daemonset", other.resource.plural);
    }
    for target in &targets {
        let path = target.path();
        let label = target.label();
        match args.action {
            Action::Status { watch, timeout, .. } => {
                timeout.limit(&format!("the rollout of {label}"), status(&session, target, watch)).await?;
            }
            Action::History { revision, format, .. } => {
                history(&session, target, revision.filter(|it| *it > 0), format).await?
            }
            Action::Undo { to_revision, dry_run, .. } => {
                undo(&session, &path, &label, to_revision.filter(|it| *it > 0), dry_run).await?;
            }
            Action::Restart(_) => restart(&session, &path, &label).await?,
            Action::Pause(_) => set_paused(&session, &path, &label, true).await?,
            Action::Resume(_) => set_paused(&session, &path, &label, false).await?,
        }
    }
    Ok(())
}

async fn status(session: &Session, target: &Target<'_>, watch: bool) -> anyhow::Result<()> {
    // A watch would retry a refusal for ever.
    let object = session.client.get(&target.path()).await?;
    let (done, text) = progress::Follower::default().see(&target.resource.plural, &object, &target.name)?;
    let collection = target.collection();
    let namespace = dhow_api::meta::namespace(&object);
    let rollout = explaining(session, namespace, &object, wait(session, &collection, &target.name));
    output::line(if watch && !done { rollout.await? } else { text });
    Ok(())
}

/// Prints the progress of a rollout, and returns the line that reports its success.
pub(crate) async fn wait(session: &Session, collection: &str, name: &str) -> anyhow::Result<String> {
    let mut watcher = session.client.watch(&format!("{collection}?fieldSelector=metadata.name%3D{}", escape(name)));
    let mut said = String::new();
    let mut follower = progress::Follower::default();
    let plural = collection.rsplit('/').next().unwrap_or_default();
    loop {
        let object = match watcher.next().await {
            Event::Restarted(objects) => {
                objects.into_iter().next().with_context(|| format!("{plural}.apps \"{name}\" not found"))?
            }
            Event::Applied(object) => object,
            Event::Deleted(_) => bail!("the {} was deleted", plural.trim_end_matches('s')),
        };
        let (done, text) = follower.see(plural, &object, name)?;
        if done {
            return Ok(text);
        }
        if text != said {
            output::line(&text);
            said = text;
        }
    }
}

/// A workload's ReplicaSets or ControllerRevisions with their revisions, oldest first.
async fn revisions(session: &Session, workload: &Tree) -> anyhow::Result<Vec<(u64, Tree)>> {
    let uid = &workload["metadata"]["uid"];
    let namespace = workload["metadata"]["namespace"].as_str().unwrap_or_default();
    let plural = if workload["kind"] == "Deployment" { "replicasets" } else { "controllerrevisions" };
    let number = |set: &Tree| {
        set["revision"].as_u64().or_else(|| set["metadata"]["annotations"][REVISION].as_str()?.parse().ok())
    };
    let list = session.client.get(&format!("/apis/apps/v1/namespaces/{namespace}/{plural}")).await?;
    let owned = |set: &&Tree| {
        set["metadata"]["ownerReferences"].as_array().into_iter().flatten().any(|owner| owner["uid"] == *uid)
    };
    let mut revisions: Vec<(u64, Tree)> =
        items(&list).iter().filter(owned).filter_map(|set| Some((number(set)?, set.clone()))).collect();
    revisions.cold_sort_by_key(|(revision, _)| *revision);
    Ok(revisions)
}

/// Returns the Pod template of a revision, without what its controller has added.
fn template_of(revision: &Tree) -> Tree {
    let mut template = revision.get("data").unwrap_or(revision)["spec"]["template"].clone();
    for added in ["$patch", "metadata.labels.pod-template-hash"] {
        dhow_api::meta::remove(&mut template, added);
    }
    template
}

async fn history(session: &Session, target: &Target<'_>, only: Option<u64>, format: Format) -> anyhow::Result<()> {
    let workload = session.client.get(&target.path()).await?;
    let label = target.label();
    let revisions = revisions(session, &workload).await?;
    let describe = |(number, set): &(u64, Tree)| {
        let cause = &set["metadata"]["annotations"][CHANGE_CAUSE];
        json!({"revision": number, "changeCause": cause, "template": template_of(set)})
    };
    let items: Vec<Tree> = revisions.iter().map(describe).collect();
    if let Some(number) = only {
        let item = items.iter().find(|item| item["revision"] == number);
        let item =
            item.with_context(|| format!("{label} has no revision {number}: see `dhow rollout history {label}`"))?;
        if !format.print(item) {
            output::page(&yaml::write(item));
        }
    } else if !format.print_items(&items) {
        output::line(label);
        let mut rows = vec![vec!["REVISION".to_owned(), "CHANGE-CAUSE".to_owned()]];
        for item in &items {
            rows.push(vec![item["revision"].to_string(), item["changeCause"].as_str().unwrap_or("<none>").to_owned()]);
        }
        output::table(&rows);
    }
    Ok(())
}

/// Refuses what would not happen before the rollout is resumed.
fn check_not_paused(workload: &Tree, label: &str) -> anyhow::Result<()> {
    if workload["spec"]["paused"] == true {
        bail!("{label} is paused\nhint: run `dhow rollout resume {label}` first");
    }
    Ok(())
}

async fn set_paused(session: &Session, path: &str, label: &str, paused: bool) -> anyhow::Result<()> {
    let workload = session.client.get(path).await?;
    if dhow_fleet::waves::Status::of(&workload).is_some() {
        bail!("{label} rolls out in waves\nhint: use `dhow fleet {} {label}`", if paused { "pause" } else { "resume" });
    }
    if workload["kind"] != "Deployment" {
        bail!("{label} cannot be paused or resumed: only a Deployment can");
    }
    let (done, is_so) = if paused { ("paused", "is already paused") } else { ("resumed", "is not paused") };
    if (workload["spec"]["paused"] == true) == paused {
        bail!("{label} {is_so}");
    }
    session.client.patch(path, PatchType::Strategic, &json!({"spec": {"paused": paused}})).await?;
    output::line(format!("{label} {done}"));
    Ok(())
}

async fn undo(session: &Session, path: &str, label: &str, to: Option<u64>, dry_run: DryRun) -> anyhow::Result<()> {
    let workload = session.client.get(path).await?;
    check_not_paused(&workload, label)?;
    let revisions = revisions(session, &workload).await?;
    let target = match to {
        Some(number) => revisions.iter().find(|(revision, _)| *revision == number),
        None => revisions.len().checked_sub(2).and_then(|index| revisions.get(index)),
    };
    let (_, set) = target.with_context(|| match to {
        Some(number) => format!("{label} has no revision {number}: see `dhow rollout history {label}`"),
        None => format!("{label} has no earlier revision"),
    })?;
    let patch = json!([{"op": "replace", "path": "/spec/template", "value": template_of(set)}]);
    dry_run.patch(session, path, PatchType::Json, &patch).await?;
    output::line(format!("{label} rolled back to the template of {}{}", name_of(set), dry_run.suffix()));
    Ok(())
}

async fn restart(session: &Session, path: &str, label: &str) -> anyhow::Result<()> {
    check_not_paused(&session.client.get(path).await?, label)?;
    let now = dhow_tasks::now().to_rfc3339();
    let annotations = json!({"kubectl.kubernetes.io/restartedAt": now});
    let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    session.client.patch(path, PatchType::Strategic, &patch).await?;
    output::line(format!("{label} restarted"));
    Ok(())
}
