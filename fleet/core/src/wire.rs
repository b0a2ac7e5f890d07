//! The annotations of a Node through which its agent is updated and restarted.

use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde::{Deserialize, Serialize};

use crate::Version;
use crate::compat::predates_reports;

/// Holds a [`Request`] as JSON. Removing it cancels a download and keeps the running version.
pub const REQUEST_ANNOTATION: &str = "dhow.dev/agent-update";
/// Holds any text. The agent restarts once when it changes, and then repeats it in [`Report::restarted`].
pub const RESTART_ANNOTATION: &str = "dhow.dev/agent-restart";
/// Holds a [`Report`] as JSON. The agent writes it only when it changes.
pub const REPORT_ANNOTATION: &str = "dhow.dev/agent-status";

/// The label of a Node whose versions are those of an embedder's firmware, with that firmware's name.
pub const FIRMWARE_LABEL: &str = "dhow.dev/firmware";

/// Maximum log lines of a [`Failure`]. The last ones are kept.
pub const LOG_LINES_MAX: usize = 12;
/// Longer log lines are cut, so that a report stays at about 4 KiB.
pub const LOG_LINE_BYTES_MAX: usize = 256;
const MESSAGE_BYTES_MAX: usize = 512;

/// The version that a node should run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    pub version: Version,
    /// A node tries a failed version again only when this number changes.
    #[serde(default)]
    pub attempt: u64,
    /// If false, the node only downloads. It reads this again from a control node just before it switches.
    #[serde(default)]
    pub may_switch: bool,
    /// The end of the permission, by the control node's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch_until: Option<Time>,
    /// The time in which the new version must prove itself: 90 s by default, and from 5 s to one hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_seconds: Option<u64>,
    /// The namespaces whose Pods can fail the trial; all by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
    /// True if the version may write formats that rule out going back.
    #[serde(default, rename = "final", skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

impl Request {
    /// Returns a request to switch to `version` as soon as possible.
    pub fn new(version: Version, attempt: u64) -> Self {
        Self {
            version,
            attempt,
            may_switch: true,
            switch_until: None,
            trial_seconds: None,
            namespaces: None,
            is_final: false,
        }
    }

    /// Returns the length of the trial.
    pub fn trial_ms(&self) -> u64 {
        self.trial_seconds.unwrap_or(90).clamp(5, 3_600) * 1_000
    }

    /// Returns whether the node may switch at `now`.
    pub fn permits(&self, now: Time) -> bool {
        self.may_switch && self.switch_until.is_none_or(|until| now < until)
    }
}

/// The state of a node's agent. Agents before 0.4 write none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The committed version. During a trial, this is still the old one.
    pub version: Version,
    /// The version of the installed binary. The node runs nothing older.
    pub installed: Version,
    /// The version before the last update, if the node can return to it without a download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Version>,
    /// Why the node neither updates nor restarts on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unable: Option<Unable>,
    #[serde(default)]
    pub phase: Phase,
    /// The version that `phase` is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Version>,
    /// The last failure. It stays until an update succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The last value of [`RESTART_ANNOTATION`] that the node has followed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub restarted: String,
    /// The fingerprints of the keys that may sign its releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
}

impl Report {
    /// Maximum size of the annotation. A report with a full log has about 4 KiB.
    pub const BYTES_MAX: usize = 32 << 10;

    /// Decodes the value of [`REPORT_ANNOTATION`], unless it exceeds the limits that every agent keeps.
    pub fn parse(json: &str) -> Result<Self, String> {
        if json.len() > Self::BYTES_MAX {
            return Err(format!("may have at most {} bytes", Self::BYTES_MAX));
        }
        let report: Self = serde_json::from_str(json).map_err(|error| printable(&error.to_string(), 200))?;
        let Some(Failure { message, log, .. }) = &report.failure else { return Ok(report) };
        if *message != printable(message, MESSAGE_BYTES_MAX) {
            return Err(format!("`failure.message` may have at most {MESSAGE_BYTES_MAX} printable bytes"));
        }
        if log.len() > LOG_LINES_MAX || log.iter().any(|line| *line != printable(line, LOG_LINE_BYTES_MAX)) {
            return Err(format!(
                "`failure.log` may have at most {LOG_LINES_MAX} lines of {LOG_LINE_BYTES_MAX} printable bytes"
            ));
        }
        Ok(report)
    }

    /// Returns the report of an idle agent that runs its installed binary.
    pub fn new(version: Version, unable: Option<Unable>) -> Self {
        Self {
            installed: version.clone(),
            version,
            previous: None,
            unable,
            phase: Phase::Idle,
            target: None,
            failure: None,
            restarted: String::new(),
            keys: Vec::new(),
        }
    }

    /// Reads the report of a Node. An agent that was rolled back to before 0.4 leaves its successor's, which is ignored.
    pub fn of(node: &Tree) -> Option<Self> {
        Self::parse(meta::annotation(node, REPORT_ANNOTATION).filter(|_| !predates_reports(node))?).ok()
    }

    /// Returns how far the node has followed the request for `version` with the number `attempt`.
    pub fn progress(&self, version: &Version, attempt: u64) -> Progress {
        if self.version == *version && self.phase != Phase::Trial {
            Progress::Done
        } else if self.unable.is_some() || *version < self.installed {
            Progress::Unable
        } else if self.failure.as_ref().is_some_and(|failure| failure.ends(version, attempt)) {
            Progress::Failed
        } else {
            Progress::Pending
        }
    }
}

/// The result of [`Report::progress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Pending,
    Done,
    Failed,
    /// The node does not update itself, or its installed binary is newer than the request.
    Unable,
}

/// Why a node only reports its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unable {
    NoKey,
    Embedded,
    ControlNode,
    Emulated,
    #[serde(other)]
    Unknown,
}

impl Unable {
    /// Returns the cause as a clause.
    pub fn explain(self) -> &'static str {
        match self {
            Self::NoKey => "its agent runs without --update-key",
            Self::Embedded => "it is embedded in another program",
            Self::ControlNode => "it runs in the process of a control node",
            Self::Emulated => "it runs in an emulator that cannot start other programs",
            Self::Unknown => "its agent does not update itself",
        }
    }
}

/// The step of an update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Idle,
    /// The node fetches the release and its Pods' compiled code.
    Downloading,
    /// The node has the release, and waits for permission to switch.
    Staged,
    /// The node switches to the new version, or runs it without having committed it.
    Trial,
    #[serde(other)]
    Unknown,
}

/// Why a node does not run a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    pub version: Version,
    pub attempt: u64,
    pub reason: Reason,
    pub message: String,
    /// True if the node will try again by itself.
    #[serde(default)]
    pub retrying: bool,
    /// The last lines that the failed version logged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
}

impl Failure {
    /// Returns a final failure. Cuts `message` and `log` to their limits, and removes control characters.
    pub fn new(version: Version, attempt: u64, reason: Reason, message: &str, log: &str) -> Self {
        let lines = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_MAX));
        let log = lines.map(|line| printable(line, LOG_LINE_BYTES_MAX)).collect();
        Self { version, attempt, reason, message: printable(message, MESSAGE_BYTES_MAX), retrying: false, log }
    }

    /// Returns whether the node has given up this attempt.
    pub fn ends(&self, version: &Version, attempt: u64) -> bool {
        !self.retrying && self.version == *version && self.attempt == attempt
    }
}

pub(crate) fn printable(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}

/// The kind of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The download failed.
    Download,
    /// No key of the node signed the release.
    Signature,
    /// The release has no intact binary that runs on this machine, with its starter and its data.
    Incompatible,
    /// The version is older than the installed binary.
    Downgrade,
    /// The disk is full or cannot be written.
    Disk,
    /// The Pods' compiled code for the new version is not available.
    Code,
    /// The new version exited during its trial.
    Exited,
    /// The version stopped responding to its starter.
    Hung,
    /// The new version reached no control node.
    NoContact,
    /// Pods that were ready did not become ready again.
    PodsNotReady,
    /// The machine or the starter stopped during the trial.
    Interrupted,
    /// The stored binary is missing or has changed.
    Corrupt,
    /// A committed version exited at several starts in a row.
    CrashLoop,
    /// A committed version reached no control node, but an older one did.
    LostContact,
    /// A step of an embedder's firmware failed.
    Install,
    #[serde(other)]
    Unknown,
}
