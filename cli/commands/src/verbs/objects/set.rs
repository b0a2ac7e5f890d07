//! `dhow set`: updates individual fields of objects.

use crate::apply::DryRun;
use crate::kube::{Discovery, Global};
use crate::output;
use crate::selection::Selection;
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_cli_core::images::{Change, patch};
use dhow_client::PatchType;

/// What to set.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Update container images
    Image {
        /// TYPE/NAME, or TYPE NAME, then CONTAINER=IMAGE…; `*` means all containers
        #[arg(required = true, value_name = "WORD")]
        words: Vec<String>,
        #[command(flatten)]
        selection: Selection,
        /// Only print what would be done; `server` also has the server validate the request
        #[arg(long, value_enum, default_value_t = DryRun::None)]
        dry_run: DryRun,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let What::Image { words, selection, dry_run } = args.what;
    let (changes, objects): (Vec<String>, Vec<String>) = words.into_iter().partition(|word| word.contains('='));
    if changes.is_empty() {
        bail!("specify the container and its new image: CONTAINER=IMAGE");
    }
    let changes = changes.iter().map(|word| word.parse()).collect::<Result<Vec<Change>, _>>()?;
    let session = global.session()?;
    let discovery = Discovery::fetch(&session.client).await?;
    for target in selection.find(&objects, "update", &session, &discovery).await? {
        let path = target.path();
        let label = target.label();
        let current = session.client.get(&path).await?;
        // Nothing is sent if the images are those already, as by `kubectl`.
        if let Some(patch) = patch(&current, &changes).with_context(|| label.clone())? {
            dry_run.patch(&session, &path, PatchType::Strategic, &patch).await?;
            output::line(format!("{label} image updated{}", dry_run.suffix()));
        }
    }
    Ok(())
}
