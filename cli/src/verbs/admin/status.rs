//! `dhow status`: shows the state of the control nodes, and what is wrong with the cluster.

use crate::kube::{Global, items};
use crate::{hardening, output};
use dhow_cli_core::{members, problems};
use dhow_client::{Client, ClientError};
use serde_json::Value as Tree;

/// Takes no more than the options of every verb.
#[derive(clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(Args {}: Args, global: &Global) -> anyhow::Result<()> {
    let client = global.session()?.client;
    let answer = from_majority(&client, "/dhow/v1/status").await?;
    let (lines, rows) = members::status_lines(&answer, dhow_tasks::now());
    lines.iter().for_each(output::line);
    output::line("members:");
    output::table(&rows.into_iter().map(indented).collect::<Vec<_>>());
    let mut found = problems::of_members(&answer);
    if !answer["leader"].is_null() {
        match client.get("/api/v1/nodes").await {
            Ok(nodes) => found.extend(problems::of_nodes(&nodes)),
            Err(error) => output::note(format!("the nodes were not checked: {error}")),
        }
        match hardening::is_on(&client).await {
            Ok(true) => {
                output::line("hardened: yes");
                found.extend(problems::of_hardening(&answer));
            }
            Ok(false) if has_sites(&client).await => output::line(
                "hardened: no; the devices of Sites are trusted like all other nodes: see `--hardened` in `dhow server --help`",
            ),
            Ok(false) => {}
            Err(error) => output::note(format!("hardening was not checked: {error}")),
        }
    }
    output::line(if found.is_empty() { "problems: none" } else { "problems:" });
    found.iter().for_each(|problem| output::line(format!("  - {problem}")));
    Ok(())
}

async fn has_sites(client: &Client) -> bool {
    client.get(&format!("{}?limit=1", dhow_api::site::PATH)).await.is_ok_and(|sites| !items(&sites).is_empty())
}

/// Reads a list of members from a control node that has a leader, if there is one: one that is cut off knows little.
pub(super) async fn from_majority(client: &Client, path: &str) -> Result<Tree, ClientError> {
    let (first, mut asked) = (client.get(path).await?, vec![client.current_server()]);
    while first["leader"].is_null() && asked.len() < client.server_count() {
        client.fail_over();
        match client.get(path).await {
            Ok(answer) if !answer["leader"].is_null() => return Ok(answer),
            Ok(_) if !asked.contains(&client.current_server()) => asked.push(client.current_server()),
            _ => break,
        }
    }
    Ok(first)
}

fn indented(mut row: Vec<String>) -> Vec<String> {
    if let Some(first) = row.first_mut() {
        first.insert_str(0, "  ");
    }
    row
}
