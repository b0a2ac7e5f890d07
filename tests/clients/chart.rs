//! Renders Dhow's own chart, and runs its Pods as processes. A second control node serves as the outer cluster's API.

mod release;
mod values;

use crate::harness::{eventually, launcher, text};
use dhow_testing::{CommandExt as _, skip};
use release::Release;
use std::fs;
use std::process::Command;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/chart");

#[track_caller]
fn helm(major: u32) -> Option<String> {
    let program = crate::helm::find_helm(major);
    if program.is_none() {
        skip(format!("Helm {major} is not installed: run `.ci/install helm3 helm4`"));
    }
    program
}

/// Returns the standard output of a success, or the standard error of a failure.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output_in_time().unwrap();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[track_caller]
fn assert_refused(result: Result<String, String>, expected: &str) {
    let error = result.expect_err(expected);
    assert!(error.contains(expected), "expected `{expected}`: {error}");
}

#[test]
fn a_release_stays_one_cluster_through_a_lost_claim_and_a_restore() {
    let Some(helm) = helm(3) else { return };
    let mut release = Release::install(helm, "control.replicas=3");
    let first = release.start("control-0");
    release.service = first.ready();
    let cluster = release.secret("control", "cluster");
    release.until("control-0", "push samples/hello-http/hello-http.wasm kept:1", "kept");
    let others = ["control-1", "control-2"].map(|pod| release.start(pod));
    release.service = others[0].ready();
    release.until_voters("control-0", 3);
    release.until_secret("control", "members", |members| members == "3");
    assert_refused(release.upgrade("control.replicas=1"), "dhow member remove");

    drop(first);
    fs::remove_dir_all(release.path("control-0")).unwrap();
    let first = release.start("control-0");
    first.ready();
    release.until_voters("control-0", 3);
    release.until("control-0", "image list", "kept");
    assert_eq!(release.secret("control", "cluster"), cluster);

    drop((first, others));
    fs::remove_dir_all(release.path("control-0")).unwrap();
    release.start("control-0").log.line_with("will not create a second cluster");

    // The outer cluster has other address ranges.
    release.until(".", &format!("backup {}", release.path("foreign").display()), "backup");
    release.upgrade("control.replicas=1,restore.from=/restore,restore.number=1,restore.claim=foreign").unwrap();
    release.start("control-0").log.line_with("Nothing was replaced");

    release.upgrade("control.replicas=1,restore.from=/restore,restore.number=1,restore.claim=control-1").unwrap();
    let first = release.start("control-0");
    release.service = first.ready();
    release.until_secret("control", "cluster", |restored| restored != cluster);
    release.until("control-0", "image list", "kept");
    // This claim still holds a member of the replaced cluster.
    let _stale = release.start("control-2");
    release.until_voters("control-0", 2);
}

#[test]
fn a_release_admits_its_agents_and_publishes_working_credentials() {
    let Some(helm) = helm(4) else { return };
    let mut release = Release::install(
        helm,
        "gitops.argocd.enabled=true,gitops.argocd.namespace=kube-public,gitops.clusterRole=view",
    );
    let control = release.start("control-0");
    release.service = control.ready();
    let argocd: serde_json::Value = serde_json::from_str(&release.secret("argocd", "config")).unwrap();
    let flux = release.secret("flux", "value");
    for value in [&argocd["bearerToken"], &argocd["tlsClientConfig"]["caData"]] {
        assert!(flux.contains(value.as_str().unwrap()), "{argocd}");
    }
    eventually(|| release.with_kubeconfig("flux", "get pods"));
    assert_refused(release.with_kubeconfig("flux", "get secrets"), "dhow-gitops");
    release.with_kubeconfig("admin", "get secrets").unwrap();

    let (token, file) = (release.secret("agent", "token"), release.path("token"));
    fs::write(&file, "x".repeat(32)).unwrap();
    let agent = release.start("agent-0");
    agent.log.line_with("does not know this preset token");
    dhow_files::write(&file, token.as_bytes(), dhow_files::Access::Private).unwrap();
    agent.ready();
    let trusted = "node-restriction.kubernetes.io/ingress=true,node-restriction.kubernetes.io/storage=true";
    release.until("control-0", &format!("get nodes -l {trusted}"), "dhow-agent-0");

    let mut server = launcher().server(release.path("other"), "127.0.0.1:0").flag("--join", &release.service).command;
    assert_refused(run(server.arg("--control-token-file").arg(&file)), "the token is for agents");
    assert_refused(run(server.arg("--agent-token-file").arg(&file)), "are equal");

    for (values, expected) in [
        ("network.serviceCIDR=192.0.2.0/24", "cannot change: keep 198.19.128.0/17"),
        ("network.podCIDRs={198.18.0.0/16}", "can only grow"),
        ("agent.storage.size=1Ti", "agent.storage cannot change"),
        ("fullnameOverride=other", "keep the prefix dhow"),
        ("nameOverride=dho", "selector of dhow-agent is immutable"),
        ("hardened=false", "does not undo hardening"),
    ] {
        assert_refused(release.upgrade(values), expected);
    }
    drop((agent, control));
    release.upgrade("backups.hours=1").unwrap();
    assert_eq!((release.secret("agent", "token"), release.secret("flux", "value")), (token, flux));
}
