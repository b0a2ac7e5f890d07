//! `dhow volume`: shows the copies of persistent volumes, moves a volume, promotes a stale copy, and recovers or
//! deletes a copy that is set aside.

use super::snapshot_import::Import;
use crate::kube::{Global, Session, escape, items};
use crate::listing::Format;
use crate::output;
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_api::{Tree, meta};
use dhow_cli_core::volumes;
use dhow_client::{PatchType, resource_path};
use dhow_replication::aside::{self, Order};
use dhow_replication::transfer::SnapshotHandle;
use dhow_replication::{MOVE_ANNOTATION, PROMOTE_ANNOTATION};
use dhow_types::NodeName;
use serde_json::json;
use std::time::Duration;

const VOLUMES: &str = "/api/v1/persistentvolumes";
const NODES: &str = "/api/v1/nodes";
/// The interval at which the progress of a request is read.
const POLL: Duration = Duration::from_millis(250);

/// The subcommands of `dhow volume`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the copies of the claims' volumes, with their nodes and states
    List {
        /// List the claims of all namespaces, and volumes and copies without a claim
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Move a local volume, or the primary of a replicated one, to another node. Its Pods are evicted once the data is there
    Move {
        /// The claim's name
        claim: String,
        /// The node to move to
        #[arg(required_unless_present = "cancel")]
        node: Option<String>,
        /// Cancel the move that is in progress
        #[arg(long, conflicts_with = "node")]
        cancel: bool,
        /// Return without waiting for the move to complete
        #[arg(long)]
        no_wait: bool,
    },
    /// Continue with a stale copy when no current one is left. Without --accept-data-loss, only show what would be lost
    Promote {
        /// The claim's name
        claim: String,
        /// The node with the copy
        node: String,
        /// Give up the writes that the copy lacks
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Create a VolumeSnapshot from a copy that is set aside. The copy stays until it is removed
    Recover {
        /// The node with the copy
        node: String,
        /// The copy's name, as `dhow volume list` shows it
        copy: String,
        /// The name of the new VolumeSnapshot in the current namespace
        #[arg(long, value_name = "NAME")]
        snapshot: String,
    },
    /// Remove a copy that is set aside
    Remove {
        /// The node with the copy
        node: String,
        /// The copy's name, as `dhow volume list` shows it
        copy: String,
        /// Give up the data that only this copy has
        #[arg(long)]
        accept_data_loss: bool,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    match args.action {
        Action::List { all_namespaces, format } => {
            let copies = tokio::try_join!(session.client.get(VOLUMES), session.client.get(NODES));
            let namespace = (!all_namespaces).then_some(session.namespace.as_str());
            let claims = session.client.get(&resource_path("", "v1", "persistentvolumeclaims", namespace, None)).await;
            let rows = match copies {
                Err(error) if error.is(403) && !all_namespaces => {
                    output::note("the copies are not shown, because you cannot list volumes and nodes");
                    volumes::claim_rows(items(&claims?))
                }
                copies => {
                    let (volumes, nodes) = copies?;
                    let claims = claims.inspect_err(|error| output::note(format!("usage is not shown: {error}")));
                    volumes::rows(items(&volumes), items(&claims.unwrap_or_default()), items(&nodes), namespace)
                }
            };
            match rows {
                rows if format.print_rows(&rows) => {}
                rows if rows.len() == 1 => output::note("No volumes found."),
                rows => output::table(&rows),
            }
        }
        Action::Move { claim, node, no_wait, .. } => {
            let target = Target::find(&session, &claim).await?;
            target.annotate(MOVE_ANNOTATION, node.as_deref()).await?;
            match node {
                None => output::line(format!("move of claim \"{claim}\" cancelled")),
                Some(node) if no_wait => output::line(format!("claim \"{claim}\" is moving to node {node}")),
                Some(node) => {
                    target.follow_move(&node).await?;
                    output::line(format!("claim \"{claim}\" moved to node {node}"));
                }
            }
        }
        Action::Promote { claim, node, accept_data_loss } => {
            let target = Target::find(&session, &claim).await?;
            let node = NodeName::new(node);
            let (volume, nodes) = tokio::try_join!(session.client.get(&target.volume), session.client.get(NODES))?;
            volumes::promotion_loss(&volume, items(&nodes), &node, dhow_tasks::now())?.lines().for_each(output::line);
            if !accept_data_loss {
                bail!("nothing was changed: to promote the copy, repeat the command with --accept-data-loss");
            }
            target.promote(&node, volumes::replication(&volume).map_or(0, |(record, _)| record.epoch)).await?;
            output::line(format!("copy of claim \"{claim}\" on node {node} promoted"));
        }
        Action::Recover { node, copy, snapshot } => {
            let import = Import::check(&session.client, &session.namespace, &snapshot, "recovered").await?;
            let handle = SnapshotHandle { node: node.clone(), name: import.content.clone() };
            let order = Order { node, name: copy, action: aside::Action::Recover(handle.name.clone()) };
            session.client.create(aside::ROUTE, &json!(order)).await?;
            import.create(&session.client, &handle.to_string()).await?;
            output::line(format!("VolumeSnapshot \"{snapshot}\" created; use it as the dataSource of a new claim"));
        }
        Action::Remove { accept_data_loss: false, .. } => {
            bail!(
                "the copy may have data that no volume has: to delete it, repeat the command with --accept-data-loss"
            );
        }
        Action::Remove { node, copy, .. } => {
            let order = Order { node, name: copy, action: aside::Action::Delete };
            session.client.create(aside::ROUTE, &json!(order)).await?;
            output::line(format!("copy \"{}\" on node {} deleted", order.name, order.node));
        }
    }
    Ok(())
}

/// The API paths of a claim and its volume.
struct Target<'a> {
    session: &'a Session,
    claim: String,
    volume: String,
}

impl<'a> Target<'a> {
    async fn find(session: &'a Session, name: &str) -> anyhow::Result<Self> {
        let claim =
            format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", escape(&session.namespace), escape(name));
        let found = session.client.get(&claim).await?;
        if meta::text(&found, "status.phase") != "Bound" {
            bail!("claim `{name}` has no volume");
        }
        Ok(Self { session, claim, volume: format!("{VOLUMES}/{}", escape(meta::text(&found, "spec.volumeName"))) })
    }

    async fn annotate(&self, name: &str, value: Option<&str>) -> anyhow::Result<()> {
        let patch = json!({"metadata": {"annotations": {name: value}}});
        self.session.client.patch(&self.volume, PatchType::Merge, &patch).await?;
        Ok(())
    }

    /// Waits a moment, and returns the volume if the controller has removed the annotation.
    async fn handled(&self, annotation: &str) -> anyhow::Result<Option<Tree>> {
        tokio::time::sleep(POLL).await;
        let volume = self.session.client.get(&self.volume).await?;
        Ok(meta::annotation(&volume, annotation).is_none().then_some(volume))
    }

    /// Prints the progress of a move until it ends. A move that is blocked is cancelled.
    async fn follow_move(&self, node: &str) -> anyhow::Result<()> {
        let mut shown = String::new();
        let volume = loop {
            if let Some(volume) = self.handled(MOVE_ANNOTATION).await.context("the move continues in the cluster")? {
                break volume;
            }
            let claim = self.session.client.get(&self.claim).await?;
            let conditions = meta::list(&claim, "status.conditions");
            let Some(moving) = conditions.iter().find(|condition| condition["type"] == "Moving") else { continue };
            let message = meta::text(moving, "message");
            // Only the second look counts: the first may show the state before this request.
            if moving["status"] == "False" && message == shown {
                self.annotate(MOVE_ANNOTATION, None).await?;
                bail!("the move to node `{node}` is blocked, and was cancelled");
            }
            if message != shown {
                output::note(message);
                message.clone_into(&mut shown);
            }
        };
        match volumes::replication(&volume) {
            Some((record, _)) if record.primary.as_str() != node => {
                bail!("the move was cancelled, and the volume is on node `{}`", record.primary)
            }
            _ => Ok(()),
        }
    }

    /// `epoch` is that of the record before the request.
    async fn promote(&self, node: &NodeName, epoch: u64) -> anyhow::Result<()> {
        self.annotate(PROMOTE_ANNOTATION, Some(node.as_str())).await?;
        let volume = loop {
            if let Some(volume) = self.handled(PROMOTE_ANNOTATION).await? {
                break volume;
            }
        };
        match volumes::replication(&volume) {
            Some((record, _)) if record.leader() == Some(node) => Ok(()),
            // The copy has already handed the volume over to the node of its Pod.
            Some((record, _)) if record.epoch > epoch && record.in_sync.contains(node) => Ok(()),
            _ => bail!("the copy on node `{node}` does not lead: see the claim's conditions and events"),
        }
    }
}
