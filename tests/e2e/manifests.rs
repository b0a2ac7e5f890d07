//! Checks that a cluster accepts the manifests in the documentation and the samples, and that every kind has one.

use crate::harness::Cluster;
use std::fs;
use std::path::{Path, PathBuf};

/// The groups whose kinds people write themselves.
const GROUPS: [&str; 8] = [
    "admissionregistration.k8s.io",
    "apps",
    "autoscaling",
    "batch",
    "gateway.networking.k8s.io",
    "networking.k8s.io",
    "policy",
    "scheduling.k8s.io",
];
/// The same of the core group.
const CORE: [&str; 5] = ["LimitRange", "Pod", "ReplicationController", "ResourceQuota", "Service"];
/// Kinds that the cluster writes.
const INTERNAL: [&str; 2] = ["ControllerRevision", "GatewayClass"];
/// Files for flags look like objects, too.
const SETTINGS: [&str; 2] = ["apiserver.config.k8s.io/", "audit.k8s.io/"];
/// The objects of Flux and Argo CD are applied to an outer Kubernetes cluster.
const OUTER: [&str; 2] = ["argoproj.io/", "kustomize.toolkit.fluxcd.io/"];

/// The files below a folder of the repository with this ending.
fn files(folder: &str, ending: &str) -> Vec<PathBuf> {
    let mut folders = vec![Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(folder)];
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|it| it == ending) {
                files.push(path);
            }
        }
    }
    files
}

/// The whole objects among the YAML blocks of the manual, with the page that each is from.
fn shown() -> Vec<(PathBuf, String)> {
    let mut shown = Vec::new();
    for page in files("docs", "md") {
        let text = fs::read_to_string(&page).unwrap();
        for block in text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()) {
            let version = block.strip_prefix("apiVersion: ").filter(|_| !block.contains('…'));
            if version.is_some_and(|version| !SETTINGS.iter().chain(&OUTER).any(|group| version.starts_with(group))) {
                shown.push((page.clone(), block.to_owned()));
            }
        }
    }
    shown
}

#[test]
fn each_kind_has_an_example() {
    let page = files("docs", "md").into_iter().find(|page| page.ends_with("kubernetes-compatibility.md")).unwrap();
    let page = fs::read_to_string(page).unwrap();
    let rows = page.lines().filter_map(|line| {
        let mut cells = line.split('|').skip(1);
        Some((cells.next()?.trim().trim_matches('`'), cells.next()?))
    });
    let works = rows.filter(|(group, _)| GROUPS.contains(group)).flat_map(|(_, kinds)| kinds.split([' ', ',']));
    let wanted: Vec<&str> = works.filter(|word| word.starts_with(char::is_uppercase)).chain(CORE).collect();
    assert!(wanted.len() > CORE.len() + GROUPS.len(), "{wanted:?}");
    let samples = files("samples", "yaml").into_iter().map(|file| fs::read_to_string(file).unwrap());
    let texts: Vec<String> = samples.chain(shown().into_iter().map(|(_, text)| text)).collect();
    let has_example = |kind: &str| {
        let line = format!("kind: {kind}");
        texts.iter().flat_map(|text| text.lines()).any(|it| it == line)
    };
    let missing: Vec<&&str> = wanted.iter().filter(|kind| !INTERNAL.contains(kind) && !has_example(kind)).collect();
    assert!(missing.is_empty(), "no sample and no page of the manual shows {missing:?}");
}

#[test]
fn a_cluster_takes_what_the_manual_shows() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    // What the examples need.
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n";
    cluster.dhow(&["apply", "-f", &cluster.manifest("shop.yaml", namespace)]);
    cluster.dhow(&["apply", "-f", "samples/node-pool/kind.yaml"]);
    let shown = shown();
    assert!(shown.len() > 5, "only {} were found", shown.len());
    for (page, text) in shown {
        println!("{}", page.display());
        cluster.dhow(&["apply", "--dry-run=server", "-f", &cluster.manifest("shown.yaml", &text)]);
    }
}
