//! Plans the Pods that `dhow doctor` starts in its sandbox, and turns what they did into findings and edits.

pub mod fix;
mod folders;
pub mod observation;
pub mod plan;
#[cfg(test)]
mod tests;

/// A line of the report, with its weight.
pub type Finding = (Level, String);

/// The weight of a finding. The heaviest one is the verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Ok,
    /// A fact that does not decide whether the application runs.
    Note,
    /// The sandbox cannot show whether it works.
    Unchecked,
    Change,
    Fails,
}

impl Level {
    /// The label of a finding.
    pub fn label(self) -> &'static str {
        ["ok", "note", "unknown", "change", "fails"][self as usize]
    }

    /// The verdict on a project whose heaviest finding this is.
    pub fn verdict(self) -> &'static str {
        match self {
            Self::Ok | Self::Note => "it builds and starts. Nothing beyond its start and one request was tried",
            Self::Unchecked => "it builds, but the sandbox cannot decide the parts marked `unknown`. Try `dhow dev`",
            Self::Change => "it needs the changes above",
            Self::Fails => "it fails as it is, for the reasons above",
        }
    }
}
