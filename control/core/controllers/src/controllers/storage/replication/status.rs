//! Reports the state of a volume's copies in the conditions of its claim.

use super::survey::{self, Survey, UNSUPPORTED};
use crate::conditions::{condition, remove_condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan, Planned};
use crate::views::{ConditionStatus, Node};
use dhow_api::{Tree, meta};
use dhow_health::phrase::Phrase;
use dhow_replication::steps::Health;
use dhow_types::NodeName;
use serde_json::json;

/// True while a replicated volume has all its copies in sync.
const REPLICATED: &str = "Replicated";
/// Present while the volume is needed on another node than its primary. False if it cannot go there.
const MOVING: &str = "Moving";
/// The last resort of each advice.
const PROMOTE: &str = "or accept the loss of data with `dhow volume promote`";

/// The content of a condition.
struct Verdict {
    is_true: bool,
    reason: &'static str,
    message: String,
}

pub(super) fn report(ctx: &Ctx<'_>, survey: &Survey<'_>, plan: &mut Plan) {
    let Some(claim) = survey.claim.filter(|claim| claim.phase == "Bound") else { return };
    let old = claim.object.tree();
    let mut tree = old.clone();
    let mut done = None;
    let copies = survey.volume.local_node.is_none().then(|| copies(ctx, survey));
    for (kind, verdict) in [(MOVING, stranded(survey).or_else(|| moving(survey))), (REPLICATED, copies)] {
        let Some(Verdict { is_true, reason, message }) = verdict else {
            remove_condition(&mut tree, kind);
            continue;
        };
        let status = if is_true { "True" } else { "False" };
        let before = condition(&old, kind).unwrap_or(&Tree::Null);
        if meta::text(before, "reason") != reason {
            let note =
                if is_true || matches!(reason, "Rebuilding" | "SiteOffline") { Note::normal } else { Note::warning };
            done = Some(note(&claim.object, reason, message.clone()));
        } else if meta::text(before, "message") == message {
            continue;
        }
        let now = ctx.now.to_rfc3339();
        let since =
            if meta::text(before, "status") == status { meta::text(before, "lastTransitionTime") } else { &now };
        let entry = json!({"type": kind, "status": status, "reason": reason, "message": message,
            "lastProbeTime": now, "lastTransitionTime": since});
        set_condition(&mut tree, entry);
    }
    if tree != old {
        plan.writes.push(Planned { write: Write::UpdateStatus { tree }, done, refused: None });
    }
}

/// Removes the conditions from a claim that has lost its volume.
pub(crate) fn remove_conditions(claim: &mut Tree) {
    remove_condition(claim, MOVING);
    remove_condition(claim, REPLICATED);
}

fn copies(ctx: &Ctx<'_>, survey: &Survey<'_>) -> Verdict {
    let Survey { volume, record, situation, .. } = survey;
    let is_up = |node: &&NodeName| is_running(survey, node);
    // A copy stays in sync without responding if `minCopies` forbids dropping it.
    let silent = volume.reports.of(&record.primary).filter(|_| record.leader().filter(is_up).is_some());
    let responds = |node: &&NodeName| silent.is_none_or(|report| !report.silent.contains(*node));
    let current = record.in_sync.iter().filter(is_up).filter(responds).filter(|node| !record.awaits(node)).count();
    let is_sound = |node: &&NodeName| responds(node) && survey.fault(node).is_none();
    let sound = record.in_sync.iter().filter(is_up).filter(is_sound).count();
    let is_stale = |node: &&NodeName| !record.in_sync.contains(*node) && volume.reports.fault(node).is_none();
    let stale = || record.members.iter().filter(is_up).filter(is_stale);
    let pinned = || {
        let mut on_primary = survey.users.iter().filter(|user| *user.node == record.primary);
        let (pod, why) = on_primary.find_map(|user| Some((&user.pod.object.key.name, survey::pin(ctx, user)?)))?;
        Some(format!("Pod {pod} {why}. Delete it by force to fail over."))
    };
    let (reason, advice) = if let Some(doubt) = doubt(survey) {
        doubt
    } else if record.in_sync.is_empty() {
        ("NoCurrentCopy", "No copy is known to have all data. Choose one with `dhow volume promote`.".to_owned())
    } else if let Some(site) = (current == 0).then(|| offline_site(ctx, survey)).flatten() {
        ("SiteOffline", format!("No node of Site {site} reports. The volume may be in use there."))
    } else if current == 0 {
        let nodes = list(&record.in_sync);
        let primary = &record.primary;
        let after_cut = match record.leader().is_none() && is_up(&primary) {
            true => format!(" If node {primary} has only lost power, it has every file that was synced."),
            false => String::new(),
        };
        ("NoCurrentCopy", format!("Only these nodes have all data: {nodes}. Start one of them, {PROMOTE}.{after_cut}"))
    } else if record.leader().filter(is_up).is_none() {
        ("PrimaryLost", pinned().unwrap_or_else(|| "No node with a current copy is ready.".to_owned()))
    } else if survey.fault(&record.primary).is_some() {
        let stranded = survey.stranded(ctx).map(|pod| {
            format!(
                "Pod {} stays, because the other nodes are cordoned or tainted, or it does not select them. Free space on \
                 node {}, or let another node accept the Pod.",
                pod.object.key.name, record.primary
            )
        });
        let advice = stranded.or_else(pinned).filter(|_| sound > 0);
        ("PrimaryFailed", advice.unwrap_or_else(|| "No other copy can take over yet. Repair the primary.".to_owned()))
    } else if sound >= situation.copies {
        survey.misplaced(ctx).map_or(("InSync", String::new()), |advice| ("Misplaced", advice))
    } else if let Some(why) = copy_obstacle(survey) {
        ("CopyBlocked", format!("The primary cannot copy the volume: {why}."))
    } else if current < record.min_copies {
        ("BelowMinimum", format!("No write is confirmed until {} copies are in sync.", record.min_copies))
    } else if stale().any(|node| !volume.reports.is_unreachable(record, node)) {
        ("Rebuilding", String::new())
    } else if stale().next().is_some() {
        ("Degraded", format!("The primary cannot reach these nodes: {}. Check that UDP passes.", list(stale())))
    } else if record.in_sync.iter().filter(is_up).count() > sound {
        ("Degraded", "A copy in sync has a fault, or does not respond to the primary.".to_owned())
    } else if survey.next_overdue_ms.is_some() {
        ("Degraded", "The copy of a node that does not return is rebuilt on another node.".to_owned())
    } else {
        ("TooFewNodes", format!("No other node can hold a copy: {}.", survey.scope.spare_needs()))
    };
    let members: Vec<String> = record.members.iter().map(|node| describe(survey, node)).collect();
    let message = format!("{current} of {} copies in sync. {}. {advice}", situation.copies, members.join("; "));
    Verdict { is_true: reason == "InSync", reason, message: message.trim_end().to_owned() }
}

/// Returns the Site that has all copies and a primary, if none of its nodes reports.
fn offline_site<'a>(ctx: &Ctx<'a>, survey: &Survey<'_>) -> Option<&'a str> {
    let site_of = |name: &NodeName| ctx.cache.named::<Node>(name.as_str())?.site();
    let site = site_of(survey.record.leader()?)?;
    let mut nodes = ctx.cache.all::<Node>("").filter(|node| node.site() == Some(site));
    let has_all = survey.record.members.iter().all(|name| site_of(name) == Some(site));
    (has_all && nodes.all(|node| node.ready == Some(ConditionStatus::Unknown))).then_some(site)
}

/// Returns the reason and the advice while a restore leaves it open which copy is current.
fn doubt(survey: &Survey<'_>) -> Option<(&'static str, String)> {
    if let Some(restore) = &survey.record.restore {
        let nodes = list(&restore.awaited);
        let survivors = list(restore.heard.intersection(&survey.record.in_sync));
        let advice = if survivors.is_empty() {
            format!("Start them, {PROMOTE}")
        } else {
            format!("Start them. If they have lost their data, use `dhow volume promote` on one of: {survivors}")
        };
        return Some(("Restoring", format!("The cluster was restored, and waits for these nodes: {nodes}. {advice}.")));
    }
    let advice = "The copies differ since a restore. Choose one with `dhow volume promote`.";
    (!survey.situation.diverged.is_empty()).then(|| ("Diverged", advice.to_owned()))
}

/// Explains why a local volume with a record cannot be used or moved. It has no other condition that would say so.
fn stranded(survey: &Survey<'_>) -> Option<Verdict> {
    let Survey { volume, record, .. } = survey;
    volume.local_node.as_ref().and(volume.record.as_ref())?;
    if let Some((reason, message)) = doubt(survey) {
        // A search whose nodes are running ends by itself.
        let is_brief = record.restore.as_ref().is_some_and(|it| it.awaited.iter().all(|node| is_running(survey, node)));
        return Some(Verdict { is_true: is_brief, reason, message });
    }
    let node = &record.primary;
    let message = if record.leader().is_none() {
        format!("The data on node {node} {}. Choose a copy with `dhow volume promote`.", Phrase::OnlyCopyLost)
    } else if !is_running(survey, node) && record.members.len() > 1 {
        format!("Node {node} is lost, and has to hand the volume over. Start it, {PROMOTE}.")
    } else {
        return None;
    };
    Some(Verdict { is_true: false, reason: "MoveBlocked", message })
}

fn moving(survey: &Survey<'_>) -> Option<Verdict> {
    let Survey { record, situation, .. } = survey;
    let blocked = |message| Some(Verdict { is_true: false, reason: "MoveBlocked", message });
    if let Some(why) = &survey.obstacle {
        return blocked(format!("The volume cannot be moved: {why}."));
    }
    let Some(to) = situation.wanted.as_ref().filter(|node| **node != record.primary) else {
        let mut waiting = survey.users.iter().filter(|user| !user.pod.deleting() && user.health == Health::Ready);
        let user = waiting.find(|user| *user.node != record.primary)?;
        let pod = &user.pod.object.key.name;
        let node = user.node;
        let primary = &record.primary;
        return blocked(format!("Pod {pod} is on node {node}, but the volume stays on node {primary}."));
    };
    if !record.created && !is_running(survey, &record.primary) {
        let advice = "Start it, or create the claim again";
        return blocked(format!("Node {} is lost, and has to create the volume first. {advice}.", record.primary));
    }
    if let Some(why) = copy_obstacle(survey).filter(|_| !record.in_sync.contains(to)) {
        return blocked(format!("The volume cannot be copied to node {to}: {why}."));
    }
    if record.members.contains(to) && !is_running(survey, to) || survey.volume.reports.is_unreachable(record, to) {
        return blocked(format!("The volume cannot be copied to node {to}: the node is unreachable."));
    }
    let holder = survey.users.iter().find(|user| *user.node == record.primary);
    let (reason, state) = match holder {
        _ if !record.in_sync.contains(to) => ("Copying", describe(survey, to)),
        Some(user) => ("WaitingForPod", format!("Pod {} has to end first", user.pod.object.key.name)),
        None => ("WaitingForHandover", format!("Node {} has to hand it over", record.primary)),
    };
    Some(Verdict { is_true: true, reason, message: format!("The volume moves to node {to}. {state}.") })
}

/// Returns whether a member's agent is there to take part.
fn is_running(survey: &Survey<'_>, node: &NodeName) -> bool {
    matches!(survey.health(node), Health::Ready | Health::NotReady) && !survey.is_unsupported(node)
}

fn copy_obstacle<'a>(survey: &Survey<'a>) -> Option<&'a str> {
    survey.volume.reports.of(&survey.record.primary)?.blocked.as_deref()
}

fn describe(survey: &Survey<'_>, node: &NodeName) -> String {
    let health = match survey.health(node) {
        Health::Ready | Health::NotReady if survey.is_unsupported(node) => &format!(", but {UNSUPPORTED}"),
        Health::Ready => "",
        Health::NotReady => ", node not ready",
        Health::Lost => ", node unreachable",
        Health::Deleted => ", node deleted",
    };
    format!("{node}: {}{health}", survey.volume.reports.describe(survey.record, node))
}

fn list<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> String {
    nodes.into_iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}
