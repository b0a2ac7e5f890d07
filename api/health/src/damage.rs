//! The damaged files that a node reports, as a condition of their claim.

use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The condition of a PersistentVolumeClaim. It is true or absent.
pub const CONDITION: &str = "Damaged";
/// Its reason if a database is corrupt.
pub const CORRUPT: &str = "DatabaseCorrupt";
/// Its reason if a file differs from its checksums or cannot be read, and no database is known to be corrupt.
pub const FILE_DAMAGED: &str = "FileDamaged";
/// Its reason if the databases are consistent, but a log was damaged.
pub const COMMITS_LOST: &str = "CommitsLost";

/// Maximum files that the condition names. The rest are counted.
const NAMED_MAX: usize = 3;
/// Maximum characters of a path in the condition. The rest is dropped.
const PATH_CHARS_MAX: usize = 200;

/// The damaged files of a volume, by their paths in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DamagedFiles {
    pub databases: Vec<String>,
    /// The logs that were kept.
    pub logs: Vec<String>,
    /// The files that differ from their checksums, or cannot be read.
    pub files: Vec<String>,
}

impl DamagedFiles {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Sets or removes the condition of a claim.
    pub fn record(&self, claim: &mut Tree, node: &str, now: Time) {
        let old = meta::condition(claim, CONDITION);
        let since = old.map_or_else(|| now.to_rfc3339(), |old| meta::text(old, "lastTransitionTime").to_owned());
        let new = self.describe(node).map(|(reason, message)| {
            json!({"type": CONDITION, "status": "True", "reason": reason, "message": message, "lastTransitionTime": since})
        });
        if old.map(|old| &old["message"]) != new.as_ref().map(|new| &new["message"]) {
            let others = meta::list(claim, "status.conditions").iter().filter(|it| it["type"] != CONDITION);
            let conditions: Vec<Tree> = others.cloned().chain(new).collect();
            meta::set(claim, "status.conditions", conditions);
        }
    }

    fn describe(&self, node: &str) -> Option<(&'static str, String)> {
        let kinds = [
            (CORRUPT, &self.databases, format!("SQLite on node {node} found corruption in")),
            (
                FILE_DAMAGED,
                &self.files,
                format!("Files on node {node} were damaged, or changed by a program outside Dhow:"),
            ),
            (
                COMMITS_LOST,
                &self.logs,
                format!("SQLite on node {node} could not apply all of a log. What remains of it is in"),
            ),
        ];
        let found = kinds.iter().filter(|(_, paths, _)| !paths.is_empty());
        let (reason, ..) = found.clone().next()?;
        let sentences: Vec<String> = found.map(|(_, paths, words)| format!("{words} {}.", list(paths))).collect();
        Some((reason, sentences.join(" ")))
    }
}

/// Programs choose the paths, so they are escaped.
fn list(paths: &[String]) -> String {
    let quoted = |path: &String| format!("`{}`", path.escape_debug().take(PATH_CHARS_MAX).collect::<String>());
    let named = paths.iter().take(NAMED_MAX).map(quoted).collect::<Vec<_>>().join(", ");
    match paths.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_follows_the_reports_and_keeps_its_start() {
        let sound = json!({"status": {"conditions": [{"type": "Replicated"}]}});
        let mut claim = sound.clone();
        let paths = |text: &str| text.split_terminator(' ').map(str::to_owned).collect();
        for (second, databases, logs, files, reason, end) in [
            (1, "", "a-wal.damaged", "", COMMITS_LOST, "`a-wal.damaged`."),
            (2, "a\n", "", "", CORRUPT, "`a\\n`."),
            (2, "", "", "f", FILE_DAMAGED, "a program outside Dhow: `f`."),
            (2, "a", "", "f", CORRUPT, "`f`."),
            (2, "", "a-wal.damaged", "f", FILE_DAMAGED, "`a-wal.damaged`."),
            (3, "a b c d e", "", "", CORRUPT, "`c` and 2 more."),
        ] {
            let files = DamagedFiles { databases: paths(databases), logs: paths(logs), files: paths(files) };
            files.record(&mut claim, "n", Time::from_secs(second));
            let state = meta::condition(&claim, CONDITION).unwrap();
            assert!(state["reason"] == reason && meta::text(state, "message").ends_with(end), "{state}");
            assert_eq!(state["lastTransitionTime"], Time::from_secs(1).to_rfc3339());
        }
        DamagedFiles::default().record(&mut claim, "n", Time::from_secs(4));
        assert_eq!(claim, sound);
    }
}
