//! `dhow scheduling`: shows which nodes can run a Pod and how they score, per rule and per node.
//!
//! Applies the scheduler's own rules to the current objects.

use crate::kube::{Discovery, Global, items, targets};
use crate::listing::Format;
use crate::output;
use anyhow::{Context as _, bail};
use dhow_controllers::{Config, EXPLAINED_BY, Explanation, NodeVerdict, explain};
use serde_json::{Value as Tree, json};

/// Which pod.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A Pod's name, pod NAME, or pod/NAME
    #[arg(required = true)]
    what: Vec<String>,
    #[command(flatten)]
    format: Format,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    let discovery = Discovery::fetch(&session.client).await?;
    let mut names = Vec::new();
    for (word, name) in targets(&args.what)? {
        if name.is_none() && discovery.find(word.split('.').next().unwrap_or_default()).is_err() {
            names.push(word);
            continue;
        }
        let resource = discovery.find(word.split('.').next().unwrap_or_default())?;
        if resource.plural != "pods" || !resource.group.is_empty() {
            bail!("only pods are scheduled, not {}; use `kubectl explain` for field documentation", resource.plural);
        }
        names.push(name.context("specify the pod to explain; use `kubectl explain` for field documentation")?);
    }
    let mut objects = Vec::new();
    for resource in EXPLAINED_BY {
        let list = session.client.get(&discovery.find(resource)?.path(None, None)).await?;
        objects.extend(items(&list).iter().map(|object| (resource, object.clone())));
    }
    for (index, name) in names.iter().enumerate() {
        if index > 0 && !args.format.is_set() {
            output::line("");
        }
        let pod = (session.namespace.as_str(), name.as_str());
        let explanation = explain(&Config::default(), dhow_tasks::now(), &objects, pod);
        let explanation = explanation.with_context(|| format!("pods \"{name}\" not found"))?;
        if args.format.print_record(&document(pod, &explanation)) {
            continue;
        }
        heading(&session.namespace, name, &explanation).iter().for_each(output::line);
        output::table(&rows(&explanation));
    }
    Ok(())
}

fn document((namespace, name): (&str, &str), explanation: &Explanation) -> Tree {
    let nodes = explanation.nodes.iter().map(|NodeVerdict { node, refusals, scores }| {
        let refusals: Tree = refusals.iter().map(|(rule, reason)| json!({"rule": rule, "reason": reason})).collect();
        let scores: Tree = scores.iter().map(|(rule, points)| json!({"rule": rule, "points": points})).collect();
        json!({"name": node, "refusals": refusals, "scores": scores})
    });
    let nodes: Tree = nodes.collect();
    json!({"namespace": namespace, "pod": name, "node": explanation.node, "refusal": explanation.refusal, "nodes": nodes})
}

fn heading(namespace: &str, name: &str, explanation: &Explanation) -> Vec<String> {
    let mut lines = vec![format!("Pod:     {namespace}/{name}")];
    match (&explanation.node, &explanation.refusal) {
        (Some(node), _) => lines.push(format!("Node:    {node}")),
        (None, Some(why)) => lines.push(format!("Waits:   {why}")),
        (None, None) => lines.push("Node:    none yet".to_owned()),
    }
    lines.push(String::new());
    lines
}

fn rows(explanation: &Explanation) -> Vec<Vec<String>> {
    let mut rows = vec![["NODE", "FITS", "POINTS", "WHY"].map(str::to_owned).to_vec()];
    rows.extend(explanation.nodes.iter().map(|verdict| {
        let NodeVerdict { node, refusals, scores } = verdict;
        let mark = if explanation.node.as_ref() == Some(node) { " *" } else { "" };
        let (fits, points, why) = if refusals.is_empty() {
            let points: i64 = scores.iter().map(|(_, points)| points).sum();
            let each =
                scores.iter().filter(|(_, points)| *points != 0).map(|(rule, points)| format!("{rule} {points}"));
            ("yes", points.to_string(), each.collect::<Vec<_>>().join(", "))
        } else {
            let each = refusals.iter().map(|(rule, reason)| format!("{rule}: {reason}"));
            ("no", "-".to_owned(), each.collect::<Vec<_>>().join("; "))
        };
        vec![format!("{node}{mark}"), fits.to_owned(), points, why]
    }));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_says_why() {
        let verdict = |node: &str, refusals: Vec<(&'static str, String)>, scores| NodeVerdict {
            node: node.to_owned(),
            refusals,
            scores,
        };
        let explanation = Explanation {
            node: Some("n1".to_owned()),
            refusal: None,
            nodes: vec![
                verdict("n1", Vec::new(), vec![("NodeResourcesFit", 80), ("NodeAffinity", 0), ("ImageLocality", 5)]),
                verdict("n2", vec![("NodeResourcesFit", "Insufficient cpu".to_owned())], Vec::new()),
            ],
        };
        assert_eq!(heading("shop", "web", &explanation), ["Pod:     shop/web", "Node:    n1", ""]);
        assert_eq!(
            rows(&explanation)[1..],
            [
                ["n1 *", "yes", "85", "NodeResourcesFit 80, ImageLocality 5"],
                ["n2", "no", "-", "NodeResourcesFit: Insufficient cpu"],
            ]
        );
    }
}
