//! Bugs that can be planted in the driver, to prove that the checks detect them.

/// A mistake to plant. Each is one that a driver could make; the parts themselves stay as they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// None.
    Sound,
    /// A write is acknowledged when it is proposed.
    EarlyAcknowledgement,
    /// A write to the log is reported as durable without a sync.
    SkippedSync,
    /// A vote that comes without entries is reported as durable without a sync.
    ForgottenVote,
    /// The log is dropped up to what is applied, not up to what is flushed.
    EarlyTruncation,
    /// A watcher misses a change now and then.
    DroppedChange,
    /// A watcher that comes back is given the last change once more.
    RepeatedChange,
    /// A member that starts again gives out the last revision once more.
    ReusedRevision,
    /// A read is answered without asking whether the state is up to date.
    StaleRead,
    /// A member answers a read with what it answered the last time, though it has asked whether its state is up to date.
    CachedRead,
    /// A rejected transaction is answered as if it had been done.
    IgnoredRejection,
    /// An image is sent with the position before its own.
    ImageAtWrongPosition,
    /// A member that starts again does not know of the last change of the members.
    ForgottenMembers,
    /// A proposal that was lost is proposed again.
    RepeatedProposal,
    /// A member that is out of service keeps its watches open.
    EndlessWatch,
    /// A member trusts its clock whatever the other members' clocks show.
    IgnoredClock,
    /// An agent installs a certificate without checking its validity.
    UncheckedCertificate,
    /// An agent does not move its timers when its clock steps.
    UnshiftedTimers,
    /// An agent does not save how a container exited.
    UnsavedExit,
    /// A member reports a Pod as missing without checking that its state is current.
    StaleRefusal,
    /// A copy acknowledges changes without a sync.
    UnsyncedCopy,
    /// A node that has lost its data reports an empty volume as intact.
    UnnoticedWipe,
    /// A change is sometimes not sent to a copy.
    SkippedVolumeChange,
    /// A new primary keeps acknowledging the stream of the old one.
    UnfencedStream,
    /// A claim that had no volume in a restored backup gets a new record without a search.
    UnmarkedClaim,
    /// A deleted node leaves the record without a replacement, and removes its copy without asking the primary.
    UncheckedRemoval,
    /// A copy catches up without comparing its position with the primary's lineage.
    UncomparedCatchUp,
    /// A primary assumes that its own network works.
    UntestedNetwork,
    /// A copy leads or repairs its primary without checking its blocks.
    UnverifiedCopy,
    /// A primary does not notice that it differs from a copy at the same position.
    UncheckedPrimary,
    /// No copy lends its data to a primary that has lost power.
    NoLending,
    /// A starter does not kill an agent that hangs.
    UnkilledAgent,
    /// A starter stores a version as the current one when its trial begins.
    ActivatedBeforeTrial,
    /// A new version writes its own format during its trial.
    EarlyFormat,
    /// A starter takes a failed write of its record for a success.
    IgnoredFullDisk,
    /// An agent reports a version as committed when its trial begins.
    TrialReportedAsDone,
    /// A new leader does not read the stored record of a rollout.
    ForgottenWaves,
    /// An agent accepts a release with any signature.
    UncheckedSignature,
    /// A new version judges its Pods by the status that the old one wrote.
    StaleReadiness,
    /// A rollout treats an offline node as online.
    AwaitedOfflineNode,
    /// A starter never lets an older version try.
    CommittedForGood,
    /// A rollout overlooks the silence of nodes that have its version.
    IgnoredSilence,
    /// Pods of all revisions read the same ConfigMap.
    SharedConfiguration,
    /// A restored rollout goes on.
    UnpausedRestore,
    /// A trial does not look at a Pod that has replaced another.
    IgnoredReplacement,
    /// A rollout takes a device that has shut down in order for a lost one.
    IgnoredShutdown,
    /// A rollout takes a lost device for one that has shut down in order.
    TrustedSilence,
    /// A rollout does not see what fails on a device before its update.
    OverlookedProblem,
    /// The settings of devices are a part of the release, as in Dhow 0.6.
    SettingsInRelease,
    /// A rollout forgets that the settings of a device have changed since its release.
    ForgottenChange,
    /// A Pod that is replaced for its settings gets the release that any new Pod would get.
    ForgottenRelease,
    /// A new Pod gets the wanted release, also outside its waves.
    UnstableNewPod,
    /// A rollout goes on as soon as its nodes are ready.
    SkippedPause,
}

impl Bug {
    /// The bugs for [`Scenario::Chain`](crate::Scenario::Chain).
    pub const OF_CHAIN: [Bug; 8] = [
        Bug::IgnoredShutdown,
        Bug::TrustedSilence,
        Bug::OverlookedProblem,
        Bug::SettingsInRelease,
        Bug::ForgottenChange,
        Bug::ForgottenRelease,
        Bug::UnstableNewPod,
        Bug::SkippedPause,
    ];

    /// The bugs for [`Scenario::Updates`](crate::Scenario::Updates).
    pub const OF_UPDATES: [Bug; 14] = [
        Bug::UnkilledAgent,
        Bug::ActivatedBeforeTrial,
        Bug::EarlyFormat,
        Bug::IgnoredFullDisk,
        Bug::TrialReportedAsDone,
        Bug::ForgottenWaves,
        Bug::UncheckedSignature,
        Bug::StaleReadiness,
        Bug::AwaitedOfflineNode,
        Bug::CommittedForGood,
        Bug::IgnoredSilence,
        Bug::SharedConfiguration,
        Bug::UnpausedRestore,
        Bug::IgnoredReplacement,
    ];

    /// The bugs for [`Scenario::Volumes`](crate::Scenario::Volumes).
    pub const OF_VOLUMES: [Bug; 11] = [
        Bug::UnsyncedCopy,
        Bug::UnnoticedWipe,
        Bug::SkippedVolumeChange,
        Bug::UnfencedStream,
        Bug::UnmarkedClaim,
        Bug::UncheckedRemoval,
        Bug::UncomparedCatchUp,
        Bug::UntestedNetwork,
        Bug::UnverifiedCopy,
        Bug::UncheckedPrimary,
        Bug::NoLending,
    ];

    /// The bugs for [`Scenario::Agents`](crate::Scenario::Agents).
    pub const OF_AGENTS: [Bug; 6] = [
        Bug::EndlessWatch,
        Bug::IgnoredClock,
        Bug::UncheckedCertificate,
        Bug::UnshiftedTimers,
        Bug::UnsavedExit,
        Bug::StaleRefusal,
    ];

    /// The bugs for [`Scenario::Store`](crate::Scenario::Store).
    pub const OF_STORE: [Bug; 13] = [
        Bug::EarlyAcknowledgement,
        Bug::SkippedSync,
        Bug::ForgottenVote,
        Bug::EarlyTruncation,
        Bug::DroppedChange,
        Bug::RepeatedChange,
        Bug::ReusedRevision,
        Bug::StaleRead,
        Bug::CachedRead,
        Bug::IgnoredRejection,
        Bug::ImageAtWrongPosition,
        Bug::ForgottenMembers,
        Bug::RepeatedProposal,
    ];
}
