//! `dhow set`: updates individual fields of objects.

use crate::kube::{Discovery, Global, targets};
use crate::output;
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
        #[arg(required = true, num_args = 2.., value_name = "WORD")]
        words: Vec<String>,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let What::Image { words } = args.what;
    let (changes, objects): (Vec<String>, Vec<String>) = words.into_iter().partition(|word| word.contains('='));
    if changes.is_empty() {
        bail!("specify the container and its new image: CONTAINER=IMAGE");
    }
    let changes = changes.iter().map(|word| word.parse()).collect::<Result<Vec<Change>, _>>()?;
    let session = global.session()?;
    let discovery = Discovery::fetch(&session.client).await?;
    for (word, name) in targets(&objects)? {
        let resource = discovery.find(&word)?;
        let name = name.with_context(|| format!("specify the {} to update", resource.plural))?;
        let path = resource.path(Some(&session.namespace), Some(&name));
        let current = session.client.get(&path).await?;
        let label = resource.label(&name);
        // Nothing is sent if the images are those already, as by `kubectl`.
        if let Some(patch) = patch(&current, &changes).with_context(|| label.clone())? {
            session.client.patch(&path, PatchType::Strategic, &patch).await?;
            output::line(format!("{label} image updated"));
        }
    }
    Ok(())
}
