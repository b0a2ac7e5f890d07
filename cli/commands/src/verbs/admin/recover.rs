//! `dhow recover`: makes a stopped control node a cluster of its own, after most of the others were lost or its
//! store was damaged.

use crate::output;
use anyhow::{Context as _, bail};
use dhow_server::StoppedNode;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout of the readiness check of another control node.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `dhow recover`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The data directory of the surviving or damaged control node, which must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The encryption key file, if the key is stored separately
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Recover even if the other control nodes still have a quorum, or their cluster was already replaced
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let Args { data_dir, encryption_key_file, force } = args;
    let node = open(&data_dir, encryption_key_file.as_deref())?;
    if let Some(url) = node.superseded_by().filter(|_| !force) {
        bail!(
            "this control node's cluster was replaced by the one at {url}\nhint: recover a control node of that \
             cluster, or replace it with this older data with --force"
        );
    }
    for url in node.others().into_iter().filter(|_| !force) {
        if let Ok(Ok(_)) = tokio::time::timeout(CHECK_TIMEOUT, dhow_client::bootstrap_get(&url, "/readyz")).await {
            bail!(
                "the cluster still works at {url}\nhint: start this control node as usual, or replace that cluster with --force"
            );
        }
    }
    let name = node.name().map(|name| format!(" --name {name}")).unwrap_or_default();
    let old_members =
        if node.others().is_empty() { String::new() } else { format!("; {}", super::restore::OLD_MEMBERS) };
    note_missing_images(&node);
    let recovered = tokio::task::block_in_place(|| node.recover())?;
    output::line(format!("recovered: {} objects of revision {}", recovered.objects, recovered.revision.0));
    output::line(format!("previous data: {} (delete it when you no longer need it)", recovered.set_aside.display()));
    let key = encryption_key_file.map(|file| format!(" --encryption-key-file {}", file.display())).unwrap_or_default();
    output::note(format!(
        "start it without --join, with `dhow {} --data-dir {}{name}{key} --bind IP:PORT`{old_members}",
        if data_dir.join("nodes").is_dir() { "up" } else { "server" },
        data_dir.display(),
    ));
    Ok(())
}

/// Reads the data directory of a control node that is not running, and warns of any damage in its store.
pub(super) fn open(data_dir: &Path, key_file: Option<&Path>) -> anyhow::Result<StoppedNode> {
    match tokio::task::block_in_place(|| StoppedNode::open(&crate::verbs::serve::server::state_dir(data_dir), key_file))
    {
        Err(error) if error.is_in_use() => {
            bail!("a control node is running in `{}`: stop it first", data_dir.display())
        }
        opened => {
            let node = opened.with_context(|| format!("reading `{}`", data_dir.display()))?;
            node.damage().iter().for_each(|text| output::note(format!("warning: {text}")));
            Ok(node)
        }
    }
}

pub(super) fn note_missing_images(node: &StoppedNode) {
    let missing = node.missing_images();
    if !missing.is_empty() {
        output::note(format!("this control node lacks these images, so push them again: {}", missing.join(", ")));
    }
}
