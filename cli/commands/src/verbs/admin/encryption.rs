//! `dhow encryption`: rotates the key that encrypts the control nodes' data at rest.

use crate::kube::Global;
use crate::output;
use anyhow::bail;
use clap::Subcommand;
use http::Method;
use serde_json::Value as Tree;
use std::time::{Duration, Instant};

const PATH: &str = "/dhow/v1/encryption";

/// How long control nodes may take that are reached; a million objects take a minute.
const PATIENCE: Duration = Duration::from_secs(300);

/// Delay before the command names the members that it is waiting for.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// The rest between two looks at them.
const LOOK: Duration = Duration::from_millis(300);

/// What to do with the key.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Generate a new key and re-encrypt all data on every control node
    Rotate,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let Action::Rotate = args.action;
    let client = global.session()?.client;
    let mut status = client.json(Method::POST, PATH, None).await?;
    let key = status["key"].as_str().unwrap_or_default().to_owned();
    let end = Instant::now() + PATIENCE;
    let mut explain_at = Instant::now() + EXPLAIN_AFTER;
    while !lagging(&status).is_empty() && Instant::now() < end {
        if Instant::now() >= explain_at {
            explain_at = end;
            output::note(format!("waiting for these control nodes: {}", lagging(&status).join(", ")));
            let members = client.get("/dhow/v1/status").await.unwrap_or_default();
            dhow_diagnosis::control_problems(&members).iter().for_each(|problem| output::note(problem.to_string()));
        }
        tokio::time::sleep(LOOK).await;
        status = client.get(PATH).await?;
        if status["key"] != *key {
            bail!("the key was rotated concurrently: it is now {}", status["key"]);
        }
    }
    let lagging = lagging(&status);
    if !lagging.is_empty() {
        bail!(
            "these control nodes have not re-encrypted all data yet, and will continue as soon as they can: {}",
            lagging.join(", ")
        );
    }
    output::line(format!("all data is encrypted with the new key {key}"));
    Ok(())
}

/// The control nodes that still need a former key.
fn lagging(status: &Tree) -> Vec<&str> {
    let members = status["members"].as_array().into_iter().flatten();
    members.filter(|member| member["key"] != status["key"]).filter_map(|member| member["name"].as_str()).collect()
}
