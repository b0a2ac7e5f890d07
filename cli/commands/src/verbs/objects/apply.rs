//! `dhow apply`: creates and updates objects from manifests.

use crate::apply::{DryRun, apply_on_server, apply_one};
use crate::kube::{Discovery, Global, Session, escape, manifests, name_of};
use crate::output;
use crate::selection::Files;
use anyhow::bail;
use dhow_api::selector::LabelSelector;
use serde_json::Value as Tree;
use std::path::PathBuf;

/// Which manifests.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("input").arg("paths").required(true))]
pub(crate) struct Args {
    #[command(flatten)]
    files: Files,
    /// Apply only the manifests with these labels
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<String>,
    /// Let the server merge the manifests, and record who owns each field
    #[arg(long)]
    server_side: bool,
    /// Take over the fields that other managers own
    #[arg(long, requires = "server_side")]
    force_conflicts: bool,
    /// The owner of the fields [default: dhow]
    #[arg(long, value_name = "NAME", requires = "server_side")]
    field_manager: Option<String>,
    /// Only print what would be done; `server` also has the server validate the request
    #[arg(long, value_enum, default_value_t = DryRun::None)]
    dry_run: DryRun,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    if args.server_side && args.dry_run == DryRun::Client {
        bail!("--server-side needs the server: use --dry-run=server");
    }
    let selector = LabelSelector::parse(args.selector.as_deref().unwrap_or_default());
    let selector = selector.map_err(|err| anyhow::anyhow!("--selector: {}", err.message))?;
    let mut trees = args.files.read()?;
    trees.retain(|tree| selector.matches(|key| dhow_api::meta::label(tree, key)));
    let manager = escape(args.field_manager.as_deref().unwrap_or("dhow"));
    let server_side = args.server_side.then(|| format!("fieldManager={manager}&force={}", args.force_conflicts));
    apply_all(&session, &trees, args.dry_run, server_side.as_deref()).await
}

/// Applies all manifests, goes on after a refused one, and fails at the end if there was any.
pub(crate) async fn apply(session: &Session, paths: &[PathBuf], dry_run: DryRun) -> anyhow::Result<()> {
    apply_all(session, &manifests(paths)?, dry_run, None).await
}

/// `server_side` is the query of a server-side apply.
async fn apply_all(
    session: &Session,
    trees: &[Tree],
    dry_run: DryRun,
    server_side: Option<&str>,
) -> anyhow::Result<()> {
    if trees.is_empty() {
        bail!("no objects passed to apply");
    }
    let discovery = Discovery::fetch(&session.client).await?;
    let mut failed = 0;
    for tree in trees {
        let applied = match server_side {
            Some(query) => apply_on_server(session, &discovery, tree, dry_run, query).await,
            None => apply_one(session, &discovery, tree, dry_run).await,
        };
        match applied {
            Ok(line) => output::line(line),
            Err(err) => {
                failed += 1;
                output::error(&err.context(format!(
                    "applying {} `{}`",
                    tree["kind"].as_str().unwrap_or("a manifest"),
                    name_of(tree)
                )));
            }
        }
    }
    if failed > 0 {
        bail!("{failed} of {} manifests were rejected", trees.len());
    }
    Ok(())
}
