//! `dhow fleet`: shows Sites and their rollouts, updates and restarts agents, and steers rollouts in waves.

mod adopt;
mod status;
mod update;

use crate::kube::{Global, checked_name};
use crate::output;
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_cli_core::members::bytes;
use dhow_client::{PatchType, resource_path};
use dhow_diagnosis::fleet::{self, Node, RolloutName};
use dhow_fleet::waves::{Operation, Status};
use dhow_fleet::{FIRMWARE_LABEL, RESTART_ANNOTATION};
use dhow_image::release::{Release, ReleaseKey};
use serde_json::json;
use std::path::{Path, PathBuf};

/// The AgentUpdate that commands mean unless they name another.
const DEFAULT_UPDATE: &str = "default";

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show rollouts, and each Site with its nodes, versions and last contact
    Status(status::Args),
    /// Push a signed release of Dhow, or of your firmware, to the cluster's registry
    Push {
        /// The folder with SHA256SUMS, SHA256SUMS.sig and the archives that your nodes need
        dir: PathBuf,
        /// Check the signature with this public key first, as nodes will
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
    },
    /// Update agents to a pushed release, in waves of Sites
    Update(update::Args),
    /// Let no more nodes start a rollout's update
    Pause(Target),
    /// Continue a paused rollout, or a halted one despite its failures; failed agents try again
    Resume(Target),
    /// Let a rollout continue beyond its first wave
    Approve(Target),
    /// Return all Sites to the last completed version now, ignoring waves and windows
    Undo(Target),
    /// After a restore, take over the template and the ConfigMaps that the devices have kept of a DaemonSet
    Adopt(adopt::Args),
    /// Restart a node's agent, and with it the node's Pods
    Restart {
        /// The node's name
        node: String,
    },
}

#[derive(clap::Args)]
struct Target {
    /// daemonset/NAME, agents/NAME, or `agents` for agents/default
    rollout: String,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let (target, operation, done) = match args.action {
        Action::Status(args) => return status::run(&args, &global.session()?).await,
        Action::Push { dir, key } => return push(&dir, key.as_deref(), global).await,
        Action::Update(args) => return update::run(&args, &global.session()?.client).await,
        Action::Adopt(args) => {
            let session = global.session()?;
            return adopt::run(&args, &parse_rollout(&args.rollout, &session.namespace)?, &session.client).await;
        }
        Action::Restart { node } => return restart(&checked_name("node", node)?, global).await,
        Action::Pause(target) => (target, Operation::Pause, "paused"),
        Action::Resume(target) => (target, Operation::Resume, "resumed"),
        Action::Approve(target) => (target, Operation::Approve, "approved"),
        Action::Undo(target) => (target, Operation::Undo, "rolling back"),
    };
    let session = global.session()?;
    let label = target.rollout;
    let rollout = parse_rollout(&label, &session.namespace)?;
    let mut subject = None;
    let changed = fleet::operate(&session.client, &rollout, operation, &mut subject).await;
    let changed = changed.with_context(|| format!("{label} was not changed"))?;
    let record = Status::of(&changed).unwrap_or_default().record;
    if let Some(changes) = subject.filter(|subject| *subject != record.revision && operation != Operation::Pause) {
        output::line(format!("{label}: {changes} {done}; the release is not affected"));
        return Ok(());
    }
    match changed["spec"]["version"].as_str().or(record.undo_target()).filter(|_| operation == Operation::Undo) {
        Some(release) if rollout.namespace.is_some() => {
            output::line(format!("{label} {done} to the release {release}; edits of devices' settings stay"));
        }
        Some(version) => output::line(format!("{label} {done} to {version}")),
        None => output::line(format!("{label} {done}")),
    }
    Ok(())
}

fn parse_rollout(word: &str, namespace: &str) -> anyhow::Result<RolloutName> {
    let (namespace, name) = match word.split_once('/') {
        None if word == "agents" => (None, DEFAULT_UPDATE),
        Some(("agents" | "agentupdate" | "agentupdates", name)) => (None, name),
        Some(("daemonset" | "daemonsets" | "daemonset.apps" | "ds", name)) => (Some(namespace.to_owned()), name),
        _ => {
            bail!("`{word}` is not agents, agents/NAME or daemonset/NAME\nhint: `dhow fleet status` lists the rollouts")
        }
    };
    Ok(RolloutName { namespace, name: checked_name("rollout", name.to_owned())? })
}

async fn push(dir: &Path, key: Option<&Path>, global: &Global) -> anyhow::Result<()> {
    let release = Release::read(dir).with_context(|| format!("`{}` is not a signed release folder", dir.display()))?;
    if let Some(key) = key {
        release.verify(&[ReleaseKey::read(key)?])?;
    }
    release.push(&global.session()?.client).await?;
    for (build, size) in release.builds() {
        output::line(format!("pushed {} ({})", build.archive(), bytes(size)));
    }
    let flags = release.firmware.map(|name| format!(" --name {name} -l {FIRMWARE_LABEL}={name}")).unwrap_or_default();
    output::note(format!("Roll it out with `dhow fleet update {}{flags}`", release.version));
    Ok(())
}

async fn restart(name: &str, global: &Global) -> anyhow::Result<()> {
    let client = global.session()?.client;
    let path = resource_path("", "v1", "nodes", None, Some(name));
    let node = Node::of(&client.get(&path).await?, None);
    if let Some(why) = node.unable {
        bail!("node `{name}` cannot be restarted from the cluster: {why}\nhint: restart it on its machine");
    }
    let patch = json!({"metadata": {"annotations": {RESTART_ANNOTATION: dhow_tasks::now().to_rfc3339_micro()}}});
    client.patch(&path, PatchType::Merge, &patch).await?;
    let when = if node.online { "" } else { "; it is offline, and restarts when it returns" };
    output::line(format!("node/{name} restart requested{when}"));
    Ok(())
}
