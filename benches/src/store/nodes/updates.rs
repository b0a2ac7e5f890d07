//! Runs the real starter and updater of a simulated node. Downloads, disk writes and restarts take no time.

use dhow_client::{Client, PatchType};
use dhow_fleet::update::starter::{self, Starter};
use dhow_fleet::update::updater::{Asked, Contact, In, Out, Updater};
use dhow_fleet::update::{Binary, Message, Record};
use dhow_fleet::{REPORT_ANNOTATION, REQUEST_ANNOTATION, Report, Version};
use dhow_tasks::now;
use dhow_types::Machine as _;
use serde_json::{Value as Tree, json};
use std::time::Duration;
use tokio::sync::watch;

/// Only a node with this label takes part, so that other benchmarks have no reports.
pub(crate) const LABEL: &str = "updates";

/// Follows the node's own Node object.
pub(super) async fn follow(client: Client, name: String, mut own: watch::Receiver<Tree>) -> anyhow::Result<()> {
    own.wait_for(|node| node["metadata"]["labels"][LABEL].is_string()).await.map(drop)?;
    let mut starter = Starter::new(now(), binary("1.0.0".parse()?, 0), Record::default(), 0);
    let (mut agent, mut orders, mut actions): (Option<Updater>, Vec<starter::Out>, Vec<Out>) = Default::default();
    loop {
        starter.handle(now(), starter::In::Message(Message::Alive), &mut orders);
        starter.handle(now(), starter::In::Message(Message::Contact), &mut orders);
        starter.wake(now(), &mut orders);
        while !orders.is_empty() {
            match (orders.remove(0), &mut agent) {
                (starter::Out::Save(_), _) => starter.handle(now(), starter::In::Saved(Ok(())), &mut orders),
                (starter::Out::Start(_, status), _) => {
                    actions.clear();
                    agent = Some(Updater::new(now(), status, &mut actions));
                    own.mark_changed();
                }
                (starter::Out::Send(status), _) if status.stop => {
                    starter.handle(now(), starter::In::Exited { code: 0, log: String::new() }, &mut orders);
                }
                (starter::Out::Send(status), Some(updater)) => updater.handle(now(), In::Starter(status), &mut actions),
                (order, _) => anyhow::bail!("the update of {name} failed: {order:?}"),
            }
        }
        let updater = agent.as_mut().expect("a starter's first wake starts an agent");
        if actions.is_empty() {
            let wait = updater.next_wake().map_or(Duration::MAX, |at| Duration::from_millis(at.ms_since(now())));
            match tokio::time::timeout(wait, own.changed()).await {
                Ok(changed) => updater.handle(now(), In::Asked(changed.map(|()| asked(&own.borrow()))?), &mut actions),
                Err(_) => updater.wake(now(), &mut actions),
            }
            continue;
        }
        let input = match actions.remove(0) {
            Out::Keep(_) => continue,
            Out::Prepare(request) => In::Prepared(Ok(binary(request.version, request.attempt))),
            Out::Sync(report) => In::Synced(sync(&client, &name, &report).await),
            Out::Send(message) => {
                starter.handle(now(), starter::In::Message(message), &mut orders);
                continue;
            }
        };
        updater.handle(now(), input, &mut actions);
    }
}

async fn sync(client: &Client, name: &str, report: &Report) -> Option<Contact> {
    let patch = json!({"metadata": {"annotations": {REPORT_ANNOTATION: json!(report).to_string()}}});
    let node = client.patch(&format!("/api/v1/nodes/{name}"), PatchType::Merge, &patch).await.ok()?;
    Some(Contact { asked: asked(&node), time: now(), pods: Some(Vec::new()) })
}

fn asked(node: &Tree) -> Asked {
    let request = node["metadata"]["annotations"][REQUEST_ANNOTATION].as_str();
    Asked { request: request.and_then(|text| serde_json::from_str(text).ok()), restart: String::new() }
}

fn binary(version: Version, attempt: u64) -> Binary {
    Binary { version, sha256: String::new(), data_level: 1, attempt }
}
