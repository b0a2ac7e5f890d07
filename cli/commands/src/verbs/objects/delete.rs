//! `dhow delete`: removes objects and waits until they are gone.

use crate::apply::DryRun;
use crate::kube::{Discovery, Global, escape};
use crate::output;
use crate::selection::Selection;
use crate::waiting::Timeout;
use dhow_client::{ClientError, Event};
use serde_json::{Value as Tree, json};

/// What to delete.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// TYPE NAME…, or TYPE/NAME…
    #[arg(conflicts_with = "paths")]
    what: Vec<String>,
    #[command(flatten)]
    selection: Selection,
    /// Ignore objects that do not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Seconds that containers are given to terminate; 0 does not wait for them
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    grace_period: Option<i64>,
    /// Use a grace period of 1 second
    #[arg(long, conflicts_with = "grace_period")]
    now: bool,
    /// Use a grace period of 0: Pods are deleted even if their containers may still run
    #[arg(long)]
    force: bool,
    /// When to delete the objects that these own; `orphan` keeps them
    #[arg(long, value_enum, default_value_t = Cascade::Background)]
    cascade: Cascade,
    /// Do not wait for the objects to be deleted; the same as --wait=false
    #[arg(long)]
    no_wait: bool,
    #[arg(hide = true, long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wait: bool,
    #[command(flatten)]
    timeout: Timeout,
    /// Only print what would be done; `server` also has the server validate the request
    #[arg(long, value_enum, default_value_t = DryRun::None)]
    dry_run: DryRun,
}

/// The variants have the names of the API's propagation policies.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Cascade {
    Background,
    Foreground,
    Orphan,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    let discovery = Discovery::fetch(&session.client).await?;
    let doomed = args.selection.find(&args.what, "delete", &session, &discovery).await?;
    let policy = format!("{:?}", args.cascade);
    let mut options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy});
    let given = args.grace_period.filter(|seconds| *seconds >= 0);
    if let Some(seconds) = given.or(args.now.then_some(1)).or(args.force.then_some(0)) {
        options["gracePeriodSeconds"] = json!(seconds);
    }
    if args.dry_run == DryRun::Server {
        options["dryRun"] = json!(["All"]);
    }
    let mut refused: Option<ClientError> = None;
    let mut pending = Vec::new();
    for target in &doomed {
        let path = target.path();
        let name = &target.name;
        let answer = match args.dry_run {
            DryRun::Client => session.client.get(&path).await,
            _ => session.client.delete(&path, Some(&options)).await,
        };
        match answer {
            Ok(answer) => {
                output::line(format!("{} \"{name}\" deleted{}", target.resource.singular(), args.dry_run.suffix()));
                if path.starts_with("/api/v1/nodes/") {
                    crate::verbs::admin::node::warn_of_last_copies(&session.client, name).await;
                }
                pending.push((target, deleted_uid(&answer)));
            }
            Err(err) if err.is(404) && (args.ignore_not_found || target.is_listed) => {}
            Err(err) => {
                if let Some(earlier) = refused.replace(err) {
                    output::error(&earlier.into());
                }
            }
        }
    }
    if args.wait && !args.no_wait && args.dry_run == DryRun::None {
        let all_gone = async {
            for (target, uid) in pending {
                gone(&session.client, &target.collection(), &target.name, &uid).await;
            }
            Ok(())
        };
        args.timeout.limit("the deletion", all_gone).await?;
    }
    refused.map_or(Ok(()), |err| Err(err.into()))
}

/// Which object a deletion was about: its answer is the object, or a `Status` about it.
fn deleted_uid(answer: &Tree) -> String {
    let uid = answer["metadata"]["uid"].as_str().or_else(|| answer["details"]["uid"].as_str());
    uid.unwrap_or_default().to_owned()
}

/// Waits until the object is gone. Its controller may have made another one of that name already.
async fn gone(client: &dhow_client::Client, collection: &str, name: &str, uid: &str) {
    let path = format!("{collection}?fieldSelector=metadata.name%3D{}", escape(name));
    let mut watcher = client.watch(&path);
    let is_it = |object: &Tree| uid.is_empty() || object["metadata"]["uid"] == uid;
    loop {
        match watcher.next().await {
            Event::Restarted(objects) if !objects.iter().any(is_it) => return,
            Event::Applied(object) if !is_it(&object) => return,
            Event::Deleted(_) => return,
            Event::Restarted(_) | Event::Applied(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_says_which_object_it_was_about() {
        for (answer, uid) in [
            (json!({"kind": "Status", "details": {"name": "a", "uid": "1"}}), "1"),
            (json!({"kind": "Pod", "metadata": {"name": "a", "uid": "2"}}), "2"),
            (json!({"kind": "Status"}), ""),
        ] {
            assert_eq!(deleted_uid(&answer), uid, "{answer}");
        }
    }
}
