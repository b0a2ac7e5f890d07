//! `dhow scale`: sets the number of replicas.

use crate::apply::DryRun;
use crate::kube::{Discovery, Global};
use crate::output;
use crate::selection::Selection;
use anyhow::ensure;
use dhow_client::PatchType;
use serde_json::json;

/// What to scale, and to how many.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// TYPE NAME…, or TYPE/NAME…
    #[arg(required_unless_present = "paths")]
    what: Vec<String>,
    /// The number of replicas
    #[arg(long)]
    replicas: u32,
    /// Fail unless the object has this many replicas now
    #[arg(long, value_name = "REPLICAS")]
    current_replicas: Option<u64>,
    #[command(flatten)]
    selection: Selection,
    /// Only print what would be done; `server` also has the server validate the request
    #[arg(long, value_enum, default_value_t = DryRun::None)]
    dry_run: DryRun,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    let discovery = Discovery::fetch(&session.client).await?;
    for target in args.selection.find(&args.what, "scale", &session, &discovery).await? {
        let path = format!("{}/scale", target.path());
        let label = target.label();
        let mut patch = json!({"spec": {"replicas": args.replicas}});
        if let Some(expected) = args.current_replicas {
            let scale = session.client.get(&path).await?;
            let current = scale["spec"]["replicas"].as_u64().unwrap_or(0);
            ensure!(current == expected, "{label} has {current} replicas, not {expected}");
            patch["metadata"] = json!({"resourceVersion": scale["metadata"]["resourceVersion"]});
        }
        args.dry_run.patch(&session, &path, PatchType::Merge, &patch).await?;
        output::line(format!("{label} scaled{}", args.dry_run.suffix()));
    }
    Ok(())
}
