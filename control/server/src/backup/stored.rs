//! The names of automatic backups, which are their only index: a restore needs nothing but the store.
//!
//! ```text
//! NAME-ID/TIME.dhow-backup                    a backup by the control node NAME of the cluster ID
//! NAME-ID/volumes/VOLUME/TIME.dhow-volume     a late copy: a volume that the backup before it has skipped
//! ```

use dhow_types::{ColdSort as _, Time};

pub(super) const SUFFIX: &str = ".dhow-backup";
const LATE_PREFIX: &str = "volumes/";
const LATE_SUFFIX: &str = ".dhow-volume";

/// An automatic backup or a late copy. They sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredBackup {
    /// None of its data is older.
    pub time: Time,
    /// The PersistentVolume of a late copy.
    pub volume: Option<String>,
    pub key: String,
}

impl StoredBackup {
    /// Maximum objects of a listing that are considered, enough for a week of 4,000 late copies on three control nodes.
    pub const LISTED_MAX: usize = 100_000;

    /// Returns `None` unless a control node gave an object of its folder this key. Others are never deleted.
    pub fn parse(key: &str) -> Option<Self> {
        let (volume, stamp) = match key.strip_prefix(LATE_PREFIX).and_then(|rest| rest.split_once('/')) {
            Some((volume, name)) => (Some(volume.to_owned()), name.strip_suffix(LATE_SUFFIX)?),
            None => (None, key.strip_suffix(SUFFIX)?),
        };
        let at = Some(stamp).filter(|stamp| stamp.len() == 16 && stamp.is_ascii())?;
        let time = format!("{}-{}-{}:{}:{}", &at[..4], &at[4..6], &at[6..11], &at[11..13], &at[13..]);
        Some(Self { time: Time::parse(&time).ok()?, volume, key: key.to_owned() })
    }

    /// Lists the objects that may have the volumes which this backup in `folder` has skipped, the best first: those from
    /// before its successor, and then earlier ones. `keys` begin with a folder. Other clusters' folders do not count.
    pub fn substitutes(&self, folder: &str, keys: &[String]) -> Vec<Self> {
        let mut found = Vec::new();
        let mut successors = Vec::new();
        for key in keys {
            let Some((other, name)) = key.split_once('/') else { continue };
            let is_related = other == folder || cluster_of(other).is_some_and(|id| cluster_of(folder) == Some(id));
            match Self::parse(name).filter(|_| is_related) {
                Some(it) if other == folder && it.volume.is_none() && it.time >= self.time => successors.push(it.time),
                it => found.extend(it.map(|it| Self { key: key.clone(), ..it })),
            }
        }
        found.retain(|it| successors.iter().all(|next| *next == self.time || it.time < *next));
        found.cold_sort_by_key(|it| (it.time < self.time, it.time.as_ms().abs_diff(self.time.as_ms())));
        found
    }
}

/// Returns the cluster's ID in the name of a control node's folder.
pub fn cluster_of(folder: &str) -> Option<&str> {
    Some(folder.rsplit_once('-')?.1).filter(|id| id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

pub(super) fn backup_key(at: Time) -> String {
    format!("{}{SUFFIX}", stamp(at))
}

pub(super) fn late_key(volume: &str, at: Time) -> String {
    format!("{LATE_PREFIX}{volume}/{}{LATE_SUFFIX}", stamp(at))
}

fn stamp(at: Time) -> String {
    at.to_rfc3339().chars().filter(char::is_ascii_alphanumeric).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_control_nodes_are_recognized() {
        let at = Time::parse("2026-01-02T03:04:05Z").unwrap();
        let keys = [backup_key(at), late_key("pv", at)];
        assert_eq!(keys, ["20260102T030405Z.dhow-backup", "volumes/pv/20260102T030405Z.dhow-volume"]);
        let parsed = keys.map(|key| StoredBackup::parse(&key).map(|it| (it.time, it.volume)));
        assert_eq!(parsed, [Some((at, None)), Some((at, Some("pv".to_owned())))]);
        for key in ["before-upgrade", "x/20260102T030405Z", "volumes/pv/20260102T030405Z", "202é102T030405Z"] {
            assert_eq!(StoredBackup::parse(&format!("{key}{SUFFIX}")), None, "{key}");
        }
    }

    #[test]
    fn a_restore_prefers_the_late_copy_of_its_backup_and_then_goes_back() {
        let whole = |folder: &str, at| format!("{folder}/{}", backup_key(Time::from_secs(at)));
        let late = |folder: &str, at| format!("{folder}/{}", late_key("pv", Time::from_secs(at)));
        let own = "a-5f0c2a9e";
        let peer = "b-2-5f0c2a9e";
        let foreign = "a-00000000";
        let keys = [
            whole(own, 10),
            late(own, 19),
            whole(own, 20),
            late(foreign, 21),
            late(peer, 25),
            whole(own, 30),
            late(own, 31),
        ];
        for (at, expected) in [(10, &[1][..]), (20, &[4, 1, 0]), (30, &[6, 4, 2, 1, 0])] {
            let found = StoredBackup::parse(&backup_key(Time::from_secs(at))).unwrap().substitutes(own, &keys);
            assert!(found.iter().map(|it| &it.key).eq(expected.iter().map(|at| &keys[*at])), "{at}: {found:?}");
        }
    }
}
