//! Shows the recent Warning events that no other rule accounts for.

use crate::findings::Findings;
use crate::kinds::KINDS;
use crate::report::{Problem, Ref, Severity, View};
use crate::snapshot::{Snapshot, event_time, is_about, message};
use dhow_api::meta;

/// Nothing tells whether the cause of such an event persists, so it is shown for this long after it last occurred.
const SHOWN_MS: u64 = 15 * 60_000;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for (about, events) in &cluster.warnings {
        let group = about.api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let is_listed = KINDS.iter().any(|kind| kind.name == about.kind && kind.group == group)
            && cluster.gap(&about.kind).is_none();
        let pod = cluster.observed.pod(&about.namespace, &about.name).filter(|_| about.kind == "Pod");
        let (uid, subject) = match (pod, cluster.find(about)) {
            _ if !is_listed => (None, about.clone()),
            (Some(pod), _) => (Some(pod.object().index.uid.as_str()), cluster.subject_of(pod)),
            (None, Some(object)) => (Some(meta::uid(object)), Ref::of(object)),
            (None, None) => continue,
        };
        for event in events.iter().take_while(|event| cluster.now.ms_since(event_time(event)) < SHOWN_MS) {
            let reason = meta::text(event, "reason");
            let is_settled = uid.is_some_and(|uid| !is_about(event, uid) || has_rule(cluster, &about.kind, reason))
                || (reason == "ControlNodeLost" && cluster.control.is_ok());
            if is_settled || found.of(&subject).iter().any(|problem| problem.mentions(message(event))) {
                continue;
            }
            let name = &about.name;
            if let Some(own) =
                found.of(&subject).iter_mut().find(|it| it.severity == Severity::Error && it.pods.contains(name))
            {
                own.note(message(event));
                continue;
            }
            let problem = match reason {
                "ToolboxStandsIn" => Problem::expected("ToolboxStandsIn", "The toolbox replaces an image"),
                // The client may be a stray one, and the event outlasts a repair.
                "PortNotServed" => Problem::expected("PortNotServed", "A client tried a port that is not served"),
                _ => Problem::warning("WarningEvent", format!("Warning event {reason}")),
            };
            let step = match reason {
                "PortNotServed" => {
                    "Make the Service's `targetPort` match the program's port, or a handler's `containerPort`."
                }
                _ => "Read the object's events.",
            };
            let problem = problem
                .stated_in(event)
                .evidence([format!("Last seen at {}.", event_time(event).to_rfc3339())])
                .next(format!("{step} This entry disappears 15 minutes after the last one."))
                .view(View::Events);
            found.add_to(subject.clone(), Problem { pods: Vec::from_iter(pod.map(|_| about.name.clone())), ..problem });
        }
    }
}

/// Whether a rule reads from the current state what such an event reported.
fn has_rule(cluster: &Snapshot, kind: &str, reason: &str) -> bool {
    let reasons = match (kind, reason) {
        ("Ingress", "MissingCertificate" | "InvalidCertificate" | "MissingPasswords") => {
            return cluster.gap("Secret").is_none();
        }
        ("Ingress", "GlobalGuard") => return cluster.gap("IngressClass").is_none(),
        // The other party can be in another namespace.
        ("Ingress", "HostTaken" | "PathTaken" | "HostClosed" | "ForeignCanary") => return cluster.namespace.is_none(),
        ("Ingress", _) => {
            "MissingService InvalidAnnotation UnsupportedAnnotation InvalidBackend InvalidPath IncompleteTls"
        }
        ("Pod", _) => {
            "FailedScheduling Failed BackOff InspectFailed ErrImageNeverPull FailedMount Unhealthy OOMKilled \
             FailedPostStartHook NodeNotReady RequestsFailing SubscriptionLost CPUThrottled ResizeDeferred \
             MessagesSetAside ResizeInfeasible Stuck Evicted VolumeConditionAbnormal VolumeFailover"
        }
        ("AgentUpdate" | "DaemonSet", "RolloutHalted" | "RolloutBlocked" | "SettingsHalted") => return true,
        ("Deployment", _) => "RolloutAborted",
        ("ReplicaSet" | "ReplicationController" | "StatefulSet" | "DaemonSet", _) => "FailedCreate UpdateBlocked",
        ("Job", _) => "FailedCreate BackoffLimitExceeded DeadlineExceeded PodFailurePolicy FailedIndexes",
        ("HorizontalPodAutoscaler", _) => return reason.starts_with("Failed") || reason.contains("Selector"),
        ("Service", _) => "AllocationFailed PortTaken PortReserved PortNotAllowed",
        ("PersistentVolumeClaim", _) => {
            "ProvisioningFailed FailedBinding VolumeMismatch ClaimLost ClaimMisbound CopiesSetAside MoveBlocked Degraded \
             TooFewNodes Misplaced CopyBlocked BelowMinimum NoCurrentCopy PrimaryLost PrimaryFailed Restoring Diverged \
             SiteOffline FailedOver"
        }
        ("VolumeSnapshot", _) => return reason.contains("Snapshot"),
        ("Node", _) => {
            "NodeNotReady CIDRNotAvailable KeyInUseTwice AddressMissing ServingOnModem UDPBlocked PacketLoss \
             FrequentReconnects NoPodForMessages ImageRepairFailed DutyFailed"
        }
        _ => "",
    };
    reasons.split_whitespace().any(|known| known == reason)
}
