//! `dhow deploy`: builds a project, and applies it to the current cluster with images pinned by digest.

use crate::kube::{Global, Session};
use crate::project::rollout::{self, Rollout};
use crate::project::{self, Project, build, host_ports};
use crate::verbs::develop::run::SETTLE_TIME;
use crate::{output, signals};
use anyhow::anyhow;
use dhow_cli_core::project::endpoint;
use dhow_cli_core::project::objects::{Images, is_before_rollout};
use dhow_languages::recipe::Profile;
use dhow_runtime_contract::EntryPoint;
use futures_util::future::join;
use serde_json::Value as Tree;
use std::time::Duration;

/// The project, and the options of its rollout.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    project: project::Args,
    /// Push the images as PREFIX/NAME [default: the namespace, if it is strictly isolated]
    #[arg(long, value_name = "PREFIX")]
    image_prefix: Option<String>,
    /// Do not wait for the rollout
    #[arg(long)]
    no_wait: bool,
    /// The time to wait for the rollout
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let project = Project::find(&args.project.directory, Profile::Release)?;
    let manifests = project.manifests()?;
    let session = global.session()?;
    // Mistakes that need no build are reported first.
    session.client.get("/version").await?;
    signals::unless_stopped(deploy(&args, global, &session, &project, manifests)).await?
}

async fn deploy(
    args: &Args,
    global: &Global,
    session: &Session,
    project: &Project,
    manifests: Vec<Tree>,
) -> anyhow::Result<()> {
    let mut built = Vec::new();
    for component in &project.components {
        built.push((&component.name, build::build(component).await?));
    }
    let has_command = built.iter().any(|(_, image)| image.entry == Some(EntryPoint::Command));
    let namespace = project::image::only_namespace(session, &manifests);
    let mut images = Images::new();
    for (name, image) in built {
        let repository = match (&args.image_prefix, &namespace) {
            (Some(prefix), _) => format!("{}/{name}", prefix.trim_end_matches('/')),
            (None, Some(namespace)) => project::image::repository(session, namespace, name).await?,
            (None, None) => name.clone(),
        };
        let pushed = image.push(session, &repository).await?;
        output::line(format!("pushed {pushed}"));
        images.insert(name.clone(), pushed);
    }
    let mut rollout = Rollout::begin(session).await?;
    let mut entrances = Vec::new();
    let timeout = args.timeout;
    let objects = rollout::plan(manifests, &images);
    for object in &objects {
        let at = rollout.locate(object).await?;
        if is_before_rollout(object) {
            tokio::time::timeout(Duration::from_secs(timeout.into()), rollout.run_job(&at, object)).await.map_err(
                |_| {
                    anyhow!(
                        "{} did not end within {timeout} s, so no workload was changed\nhint: `dhow status` shows why",
                        at.label()
                    )
                },
            )??;
            continue;
        }
        output::line(rollout.apply(&at, object).await?);
        if object["kind"] == "Service" || object["kind"] == "Ingress" {
            entrances.push(at);
        }
    }
    host_ports::warn_if_closed(global, session, &objects).await;
    if args.no_wait {
        return Ok(());
    }
    let deadline = tokio::time::Instant::now() + Duration::from_secs(timeout.into());
    tokio::time::timeout_at(deadline, rollout.wait()).await.map_err(|_| {
        anyhow!("the rollout did not complete within {timeout} s\nhint: `dhow get pods` and `dhow describe pod NAME` show why")
    })??;
    // A command counts as available while it runs, even if it fails at once.
    if has_command {
        let loaded = tokio::time::timeout_at(deadline, rollout.wait_for_loading());
        tokio::select! {
            failure = rollout.failure() => return Err(failure),
            (loaded, ()) = join(loaded, tokio::time::sleep(SETTLE_TIME)) => if loaded.is_err() {
                output::note(format!("warning: a new Pod may still be loading after {timeout} s"));
            },
        }
    }
    output::line(format!("deployed to {}, namespace {}", session.client.server(), session.namespace));
    for at in entrances {
        // The deployment has succeeded even if an object cannot be read.
        if let Ok(object) = session.client.get(&at.path()).await {
            endpoint::directions(&object).iter().for_each(output::line);
        }
    }
    Ok(())
}
