//! Control nodes: the leader, their own reports (disks, clocks, backups), versions, hardening and the cluster's CA.

use crate::compat;
use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::{Gap, Snapshot};
use crate::text::{quoted, some};
use dhow_api::{Tree, meta};
use dhow_net_types::{HARDENED_LABEL, HARDENED_NAMESPACE};
use std::collections::BTreeSet;

/// The remaining life of the CA below which it is reported.
const AUTHORITY_LEFT_MS: u64 = 30 * 86_400_000;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    check_members(cluster, found);
    let system = cluster.get("Namespace", "", HARDENED_NAMESPACE);
    if let Ok(status) = &cluster.control
        && system.is_some_and(|system| meta::label(system, HARDENED_LABEL) == Some("true"))
    {
        hardening(status).into_iter().for_each(|problem| found.add_to(Ref::cluster(), problem));
    }
    let certificates = readable(cluster, found, "the cluster's certificates", &cluster.cluster_certificates);
    if let Some(end) = certificates.and_then(|list| meta::time(&list["certificates"][0], "notAfter"))
        && end.ms_since(cluster.now) < AUTHORITY_LEFT_MS
    {
        let problem = Problem::warning("CertificateExpiring", "The cluster's CA expires soon")
            .cause(format!("It is valid until {}. After that, no node or client can connect.", end.to_rfc3339()))
            .next("Renew or rotate it; see `dhow certificate --help`.");
        found.add_to(Ref::cluster(), problem);
    }
}

pub(super) fn check_members(cluster: &Snapshot, found: &mut Findings) {
    for problem in readable(cluster, found, "control nodes", &cluster.control).into_iter().flat_map(control_problems) {
        found.add_to(problem.object.clone(), problem);
    }
}

/// The control plane is outside the scope of a user who may read only a namespace.
fn readable<'a>(cluster: &Snapshot, found: &mut Findings, what: &str, read: &'a Result<Tree, Gap>) -> Option<&'a Tree> {
    match read {
        Ok(document) => return Some(document),
        Err(Gap::Forbidden) if cluster.namespace.is_some() => {}
        Err(gap) => found.skip(what, gap),
    }
    None
}

/// Returns the problems in a response of `/dhow/v1/status`.
pub fn control_problems(status: &Tree) -> Vec<Problem> {
    let mut problems = Vec::new();
    let members = meta::list(status, "members");
    let has_leader = !status["leader"].is_null();
    if !has_leader && status.is_object() {
        let problem = Problem::error("NoLeader", "The cluster has no leader")
            .cause(
                "Fewer than a majority of the control nodes can reach each other, so there is no leader and writes \
                 fail. Running Pods are not affected.",
            )
            .next(
                "Start the stopped control nodes. If most are lost for good, stop a survivor and run \
                 `dhow recover --data-dir DIR` on it.",
            );
        problems.push(Problem { object: Ref::cluster(), ..problem });
    }
    for member in members {
        let name = meta::text(member, "name");
        let reported = meta::list(member, "problems");
        let object = Ref { kind: "ControlNode".into(), name: name.into(), ..Ref::default() };
        for text in reported.iter().filter_map(Tree::as_str) {
            let code = if is_of_backups(member, text) { "BackupFailed" } else { "ControlNodeProblem" };
            let problem = Problem::warning(code, format!("Control node {name} has a problem"))
                .cause(format!("On control node {name}: {text}"))
                .next("Correct that on the control node. Its log has the details.");
            problems.push(Problem { object: object.clone(), ..problem });
        }
        if member["reachable"] == false && reported.is_empty() {
            let replace =
                has_leader.then(|| format!(" If it is lost, replace it with `dhow member add {}`.", quoted(name)));
            let problem = Problem::warning("ControlNodeUnreachable", format!("Control node {name} is unreachable"))
                .cause(format!("While control node {name} is unreachable, it does not count towards a majority."))
                .next(format!("Start it, or check its network.{}", replace.unwrap_or_default()));
            problems.push(Problem { object, ..problem });
        }
    }
    if releases(status).len() > 1 {
        let version = |member| format!("{} runs {}", meta::text(member, "name"), meta::text(member, "version"));
        let problem = Problem::warning("VersionSkew", "The control nodes run different releases")
            .cause(format!("Control node {}", some(members.iter().map(version))))
            .next("Finish the upgrade, one control node at a time.");
        problems.push(Problem { object: Ref::cluster(), ..problem });
    }
    problems
}

/// A leader of an earlier release has no list of problems.
fn hardening(status: &Tree) -> Vec<Problem> {
    let problem = |cause: &str| {
        Problem::warning("HardeningIncomplete", "Hardening is not fully in effect")
            .cause(cause)
            .next("Correct each of these; see `--hardened` in `dhow server --help`.")
    };
    let leader = meta::text(status, "leader.name");
    match status["hardeningProblems"].as_array() {
        Some(problems) => problems.iter().filter_map(Tree::as_str).map(problem).collect(),
        None => vec![problem(&format!("control node {leader} cannot enforce hardening: upgrade it"))],
    }
}

pub(super) fn releases(status: &Tree) -> BTreeSet<(u32, u32)> {
    meta::list(status, "members").iter().filter_map(|member| release(meta::text(member, "version"))).collect()
}

/// Returns the major and the minor number of a version.
pub(super) fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

fn is_of_backups(member: &Tree, problem: &str) -> bool {
    match member["backupProblems"].as_array() {
        Some(listed) => listed.iter().any(|it| it == problem),
        None => compat::problems::is_of_backups(problem),
    }
}
