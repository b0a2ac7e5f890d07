//! Rollouts in waves that have stopped, agents that cannot reach their wanted version, and devices that wait to join.
//! Waiting for a pause or a window is not a problem, and waiting for an approval is a note.

use crate::findings::Findings;
use crate::fleet::{Node, Rollout, State};
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, condition};
use crate::text::{count, quoted, some};
use dhow_api::enrollment::request;
use dhow_api::{Tree, meta, site};
use dhow_fleet::waves::{KIND, Phase, RESTORED};

/// Log lines of a failed version that a problem quotes.
const LOG_LINES: usize = 5;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let waiting = cluster.all("CertificateSigningRequest").filter(|it| it["spec"]["signerName"] == request::SIGNER);
    let waiting: Vec<&Tree> = waiting.filter(|it| request::is_waiting(it)).collect();
    if let Some(first) = waiting.first() {
        let names = some(waiting.iter().map(|it| request::device_of(it)));
        let problem =
            Problem::expected("DevicesWaiting", format!("Waiting to join: {}", count(waiting.len(), "device")));
        let next = "Give each a name with `dhow node approve`, or refuse it with `kubectl certificate deny`.";
        found.add(first, problem.cause(format!("They have asked as {names}.")).next(next));
    }
    for (object, rollout) in Rollout::all(cluster) {
        for warning in &rollout.warnings {
            let (cause, next) = warning.split_once(". ").unwrap_or((warning, ""));
            let problem = Problem::warning("ConfigurationDiffers", "Its configuration is not that of its revision");
            found.add(object, problem.cause(cause).next(next).view(View::Yaml));
        }
        if let Some(problem) = lost_agents(cluster, &rollout) {
            found.add(object, problem);
        }
        // A Pod that fails long after its rollout is one problem.
        if rollout.is_stable
            && rollout.phase == Phase::Halted
            && found.explaining(&Ref::of(object)).is_some_and(|it| !it.pods.is_empty())
        {
            continue;
        }
        let problem = match rollout.phase {
            Phase::AwaitingApproval => Some(unapproved(&rollout)),
            _ if rollout.settings => stopped_settings(&rollout),
            _ => stopped(&rollout, meta::annotation(object, RESTORED).is_some()),
        };
        if let Some(problem) = problem {
            // The message can start with a name, which must not get a capital letter.
            let cause = format!("{} of {} nodes are updated; {}", rollout.updated, rollout.nodes, rollout.message);
            found.add(object, problem.cause(cause).view(View::Events));
        }
    }
}

/// An offline Site is normally only a note, but an agent that loses its link looks the same.
fn lost_agents(cluster: &Snapshot, rollout: &Rollout) -> Option<Problem> {
    let silent = rollout.silent.iter().filter(|_| rollout.kind == KIND).filter_map(|it| cluster.get("Node", "", it));
    let lost: Vec<&Tree> = silent.filter(|node| condition(node, "Ready", "Unknown").is_some()).collect();
    let name = &rollout.name;
    let names = some(lost.iter().map(|node| meta::name(node)));
    let undo = rollout
        .operations
        .contains(&"undo")
        .then(|| format!(" If the version is at fault, run `dhow fleet undo {name}`."));
    let resume =
        (rollout.phase != Phase::Paused).then(|| format!(" To stop waiting for them, run `dhow fleet resume {name}`."));
    let problem = Problem::error("RolloutBlocked", "Nodes went offline during the update")
        .stated_in(condition(lost.first()?, "Ready", "Unknown")?)
        .cause(format!("The rollout waits for {names}. The agent version that they got may be the cause."))
        .next(format!(
            "Check their power and uplink. A device with an installed binary of 0.5 or later leaves a version without \
             contact by itself.{}{}",
            undo.unwrap_or_default(),
            resume.unwrap_or_default()
        ));
    let sites = lost.iter().filter_map(|node| site::of_node(node)).map(str::to_owned).collect();
    Some(Problem { affects: lost.into_iter().map(Ref::of).collect(), sites, ..problem.view(View::Events) })
}

fn unapproved(rollout: &Rollout) -> Problem {
    let problem =
        Problem::expected("RolloutAwaitingApproval", format!("The rollout of {} needs an approval", rollout.target));
    let order = if rollout.commands.contains(&"approve") { "" } else { " once for the release, and then again" };
    problem.next(format!("Check the first wave, and run `dhow fleet approve {}`{order}.", rollout.name))
}

fn stopped_settings(rollout: &Rollout) -> Option<Problem> {
    let Rollout { name, target, .. } = rollout;
    let problem = match rollout.phase {
        Phase::Halted => Problem::error("SettingsHalted", format!("The change of {target} has failed")),
        Phase::Blocked => Problem::warning("SettingsBlocked", format!("The change of {target} cannot continue")),
        _ => return None,
    };
    let remedy = if rollout.phase == Phase::Halted { "Correct the settings" } else { "Remove the cause" };
    let mut next = format!("{remedy}. The release is not affected.");
    for (command, purpose) in [("undo", "bring the earlier settings back"), ("resume", "continue anyway")] {
        if rollout.commands.contains(&command) {
            next += &format!(" To {purpose}, run `dhow fleet {command} {name}`.");
        }
    }
    let causes = rollout.failures.iter().filter(|(_, why)| !rollout.message.contains(why.as_str()));
    Some(problem.evidence(causes.map(|(node, why)| format!("{node}: {why}"))).next(next))
}

fn stopped(rollout: &Rollout, is_restored: bool) -> Option<Problem> {
    let name = &rollout.name;
    let undo = format!("go back with `dhow fleet undo {name}`");
    let back = if rollout.operations.contains(&"undo") { undo.as_str() } else { "roll out a working version" };
    let next = format!("Repair the cause and run `dhow fleet resume {name}`, or {back}.");
    let causes = rollout.failures.iter().filter(|(_, why)| !rollout.message.contains(why.as_str()));
    Some(match rollout.phase {
        Phase::Halted => Problem::error("RolloutHalted", format!("The rollout of {} has halted", rollout.target))
            .evidence(causes.map(|(node, why)| format!("{node}: {why}")))
            .next(next),
        Phase::Blocked => Problem::warning("RolloutBlocked", "The rollout cannot continue").next(next),
        Phase::Paused if is_restored => Problem::warning("RolloutPaused", "The rollout is paused after a restore")
            .next(format!(
                "Check that revision {} is still wanted, or set what is. Then run `dhow fleet resume {name}`.",
                rollout.revision
            )),
        Phase::Paused => Problem::warning("RolloutPaused", "The rollout is paused")
            .next(format!("Resume it with `dhow fleet resume {name}`.")),
        _ => return None,
    })
}

/// Returns the problem of a node's update, after the words by which nodes with the same fault are grouped.
pub(super) fn update_fault(node: &Node) -> Option<(String, Problem)> {
    let version = &node.version;
    let wanted = node.wanted.as_ref()?;
    if node.state == State::OutOfDate {
        let why = node.unable?;
        let problem = Problem::warning("AgentOutOfDate", "The agent is out of date")
            .cause(format!("It runs {version} instead of {wanted}, because {why}."))
            .next("Upgrade it on the machine, or leave it out of the AgentUpdate's `nodeSelector`.");
        return Some((format!("out of date: {why}"), problem));
    }
    let failure = node.current_failure()?;
    let outlook = if failure.retrying { "and will try again" } else { "and will not try again by itself" };
    let what = if node.state == State::Crashed { "crashed after the update" } else { "failed to update" };
    let problem = Problem::warning("AgentUpdateFailed", format!("The agent {what} to {wanted}"))
        .cause(&failure.message)
        .evidence(&failure.log[failure.log.len().saturating_sub(LOG_LINES)..])
        .next(format!("The node runs {version}, {outlook}. See `dhow fleet status --node {}`.", quoted(&node.name)));
    Some((format!("{what} to {wanted}: {:?}", failure.reason), problem))
}
