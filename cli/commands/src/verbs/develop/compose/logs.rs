//! `dhow compose logs`: prints the logs of a project's Pods, each line after the name of its service.

use super::stack::{PODS, Stack};
use crate::kube::name_of;
use crate::output;
use crate::verbs::debug::logs::print;
use anyhow::Context as _;
use dhow_cli_core::compose::status::{has_ended, has_run, service_of};
use dhow_client::Event;
use dhow_tasks::boxed;
use serde_json::Value as Tree;
use std::collections::BTreeMap;
use tokio::task::JoinSet;

/// The number of random characters at the end of a Pod's name.
const POD_SUFFIX_BYTES: usize = 5;

/// The logs to print.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Stream new lines, also those of Pods that start later
    #[arg(short, long)]
    follow: bool,
    /// Number of recent lines to print for each Pod [default: all]
    #[arg(long, value_name = "LINES")]
    tail: Option<u64>,
    /// Print the timestamp of each line
    #[arg(short, long)]
    timestamps: bool,
}

pub(super) async fn run(stack: &Stack, args: &Args) -> anyhow::Result<()> {
    let pods = stack.list(PODS).await?;
    let project = &stack.project;
    anyhow::ensure!(!pods.is_empty(), "the project `{project}` has no Pods\nhint: start it with `dhow compose up`");
    if let Some(name) = args.services.iter().find(|name| !pods.iter().any(|pod| service_of(pod) == *name)) {
        anyhow::bail!("the project `{project}` has no Pod of the service `{name}`\nhint: see `dhow compose ps`");
    }
    let tail = args.tail.map(|lines| format!("&tailLines={lines}")).unwrap_or_default();
    let query = format!("timestamps={}{tail}", args.timestamps);
    if args.follow {
        return follow(stack, &args.services, &query).await;
    }
    for pod in pods.iter().filter(|pod| is_selected(pod, &args.services) && has_run(pod)) {
        log(stack, pod, &query).await?;
    }
    Ok(())
}

/// Follows every run of the services' containers, until all of their Pods have ended for good or the output fails.
pub(super) async fn follow(stack: &Stack, services: &[String], query: &str) -> anyhow::Result<()> {
    output::unless_failed(follow_pods(stack, services, query)).await.unwrap_or(Ok(()))
}

async fn follow_pods(stack: &Stack, services: &[String], query: &str) -> anyhow::Result<()> {
    let mut watcher = stack.session.client.watch(&stack.selection(PODS));
    let query = format!("follow=true&{query}");
    let mut logs = JoinSet::new();
    // By Pod: whether it has ended, and the restart count of the latest run that is followed.
    let mut known: BTreeMap<String, (bool, Option<u64>)> = BTreeMap::new();
    let mut may_end = false;
    while !(may_end && logs.is_empty() && known.values().all(|(has_ended, _)| *has_ended)) {
        let pods = tokio::select! {
            event = watcher.next() => match event {
                Event::Restarted(pods) => {
                    known.retain(|name, _| pods.iter().any(|pod| name_of(pod) == name));
                    pods
                }
                Event::Applied(pod) => vec![pod],
                Event::Deleted(pod) => {
                    known.remove(name_of(&pod));
                    // A Deployment's Pod can be replaced, so its removal does not end the command.
                    may_end &= known.values().any(|(has_ended, _)| !has_ended);
                    continue;
                }
            },
            Some(ended) = logs.join_next() => {
                let ended: anyhow::Result<()> = ended.context("following a log failed")?;
                ended.unwrap_or_else(|err| output::note(format!("warning: {err:#}")));
                continue;
            }
        };
        for pod in pods.iter().filter(|pod| is_selected(pod, services)) {
            let (ended, followed) = known.entry(name_of(pod).to_owned()).or_default();
            let run = pod["status"]["containerStatuses"][0]["restartCount"].as_u64();
            *ended = has_ended(pod) && pod["metadata"]["deletionTimestamp"].is_null();
            may_end = true;
            if has_run(pod) && *followed != run {
                *followed = run;
                logs.spawn(boxed(log(stack, pod, &query)));
            }
        }
    }
    Ok(())
}

fn is_selected(pod: &Tree, services: &[String]) -> bool {
    services.is_empty() || services.iter().any(|name| name == service_of(pod))
}

fn log(stack: &Stack, pod: &Tree, query: &str) -> impl Future<Output = anyhow::Result<()>> + use<> {
    let name = name_of(pod);
    let suffix = name.get(name.len().saturating_sub(POD_SUFFIX_BYTES)..).unwrap_or_default();
    let path = format!("{}/log?{query}", stack.path(PODS, Some(name)));
    print(stack.session.client.clone(), path, format!("{}-{suffix} | ", service_of(pod)))
}
