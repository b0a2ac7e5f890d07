//! `dhow status`: shows the state of the control nodes, and what is wrong with the cluster or a namespace.

use crate::kube::{Discovery, Global, Session, items};
use crate::listing::Format;
use crate::{hardening, output};
use dhow_cli_core::members;
use dhow_cli_core::words::{self, Scope};
use dhow_client::{Client, ClientError};
use dhow_diagnosis::{CONTROL_STATUS, Report, Verdict, examine_with};
use serde_json::Value as Tree;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Show only what concerns this object
    #[arg(value_name = "TYPE/NAME", num_args = 0..=2)]
    object: Vec<String>,
    /// Set the exit code: 3 if something could not be checked, 4 for warnings, 5 for errors
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    format: Format,
}

/// The exit code of `--check`. The report has been printed.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is not healthy")]
pub(crate) struct Unhealthy(pub(crate) u8);

pub(crate) async fn run(Args { object, check, format }: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    let object = if object.is_empty() { None } else { Some(get(&session, &object).await?) };
    let control = match from_majority(&session.client, CONTROL_STATUS).await {
        Err(error) if !error.is(403) => return Err(error.into()),
        control => control,
    };
    let status = control.as_ref().ok().cloned();
    let is_confined = match &object {
        Some(object) => object["metadata"]["namespace"].is_string(),
        None => matches!(session.scope, Scope::Given(_)) || (status.is_none() && is_tenant(&session).await),
    };
    let mut report = examine_with(&session.client, is_confined.then_some(session.namespace.as_str()), control).await;
    object.iter().for_each(|object| report.narrow(object));
    let mut document = serde_json::to_value(&report)?;
    document["controlPlane"] = status.clone().unwrap_or_default();
    if !format.print(&document) {
        report.lines().iter().for_each(output::line);
        if object.is_none() {
            print_totals(&report);
            if let Some(status) = &status {
                print_control_plane(&session.client, status).await;
            }
        }
    }
    match report.verdict {
        Verdict::Incomplete if check => Err(Unhealthy(3).into()),
        Verdict::Warning if check => Err(Unhealthy(4).into()),
        Verdict::Error if check => Err(Unhealthy(5).into()),
        _ => Ok(()),
    }
}

async fn get(session: &Session, words: &[String]) -> anyhow::Result<Tree> {
    let Ok([(kind, Some(name))]) = <[_; 1]>::try_from(words::targets(words)?) else {
        anyhow::bail!("name one object, such as `deployment/web`");
    };
    let discovery = Discovery::fetch(&session.client).await?;
    let resource = discovery.find(&kind)?;
    Ok(resource.typed(session.client.get(&resource.path(Some(&session.namespace), Some(&name))).await?))
}

/// Checks for a user who may not read the Pods of all namespaces.
async fn is_tenant(session: &Session) -> bool {
    session.client.get("/api/v1/pods?limit=1").await.is_err_and(|error| error.is(403))
}

async fn print_control_plane(client: &Client, status: &Tree) {
    let (lines, rows) = members::status_lines(status, dhow_tasks::now());
    lines.iter().for_each(output::line);
    output::line("members:");
    output::table(&rows.into_iter().map(indented).collect::<Vec<_>>());
    if status["leader"].is_null() {
        return;
    }
    if let Ok(Some(version)) = hardening::defaults(client).await {
        output::line(format!("defaults: {version}"));
    }
    match hardening::is_on(client).await {
        Ok(true) => output::line("hardened: yes"),
        Ok(false) if has_sites(client).await => output::line(
            "hardened: no; the devices of Sites are trusted like all other nodes: see `--hardened` in `dhow server --help`",
        ),
        Ok(false) => {}
        Err(error) => output::note(format!("hardening was not checked: {error}")),
    }
}

fn print_totals(report: &Report) {
    if let Some(namespace) = &report.namespace {
        output::line(format!("namespace: {namespace} (select another with `-n`)"));
    }
    let totals = report.totals;
    for (what, tally) in [("nodes", totals.nodes), ("workloads", totals.workloads), ("pods", totals.pods)] {
        if tally.total > 0 {
            output::line(format!("{what}: {} of {} ready", tally.ready, tally.total));
        }
    }
}

async fn has_sites(client: &Client) -> bool {
    client.get(&format!("{}?limit=1", dhow_api::site::PATH)).await.is_ok_and(|sites| !items(&sites).is_empty())
}

/// Reads a list of members from a control node that has a leader, if there is one: one that is cut off knows little.
pub(super) async fn from_majority(client: &Client, path: &str) -> Result<Tree, ClientError> {
    let first = client.get(path).await?;
    let mut asked = vec![client.current_server()];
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
