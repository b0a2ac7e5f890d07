//! Decides which automatic backups to delete.

use crate::backup::SUFFIX;
use std::collections::{BTreeMap, BTreeSet};

/// The PersistentVolumes that each backup can restore, by the name of the backup.
pub(super) type Catalog = BTreeMap<String, BTreeSet<String>>;

/// The automatic backups up to `latest`, the newest first. Later names are from a clock that was ahead.
pub(super) fn series(mut names: Vec<String>, latest: &str) -> Vec<String> {
    names.retain(|name| is_automatic(name) && name.as_str() <= latest);
    names.sort_unstable_by(|a, b| b.cmp(a));
    names
}

/// The backups of a series to delete, and those to read first.
#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    pub(super) expired: Vec<&'a str>,
    /// Backups that are not in the catalog, and may be the last with one of the volumes.
    pub(super) unknown: Vec<&'a str>,
}

/// Keeps the first `kept` of a series, and the first that has each of the `volumes`.
pub(super) fn plan<'a>(series: &'a [String], kept: usize, volumes: &BTreeSet<String>, catalog: &Catalog) -> Plan<'a> {
    let (mut plan, mut wanted) = (Plan::default(), volumes.clone());
    for (age, name) in series.iter().enumerate() {
        match catalog.get(name) {
            None if !wanted.is_empty() && series.len() > kept => plan.unknown.push(name),
            Some(held) if !held.is_disjoint(&wanted) => wanted.retain(|volume| !held.contains(volume)),
            _ if age >= kept.max(1) => plan.expired.push(name),
            _ => {}
        }
    }
    plan
}

/// Whether a control node gave a backup this name, such as `20260102T030405Z.dhow-backup`. Others are never deleted.
fn is_automatic(name: &str) -> bool {
    name.strip_suffix(SUFFIX)
        .is_some_and(|time| time.len() == 16 && time.bytes().all(|byte| byte.is_ascii_digit() || b"TZ".contains(&byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_automatic_backups_are_pruned() {
        assert!(is_automatic(&crate::backup::file_name(crate::clock::now())));
        assert!(!is_automatic("before-upgrade.dhow-backup") && !is_automatic("x/20260102T030405Z.dhow-backup"));
    }

    /// Each word has the volumes of one backup, the newest first. The cluster has `a`, `b` and `c`.
    #[test]
    fn the_last_backup_of_each_volume_is_kept_and_no_more() {
        let set = |letters: &str| letters.chars().map(String::from).collect::<BTreeSet<_>>();
        for (backups, expired, unknown) in [
            ("abc ? ? abcd", "23", ""),
            ("ab ab ab abc abc", "24", ""),
            ("a a ab a ac abc", "35", ""),
            ("ab ac abc", "2", ""),
            ("ab ab ab ab", "23", ""),
            ("ab ab ? ab abc ?", "35", "2"),
            ("ab ?", "", ""),
        ] {
            let series: Vec<_> = (0..backups.split(' ').count()).map(|age| age.to_string()).collect();
            let known = series.iter().zip(backups.split(' ')).filter(|(_, held)| *held != "?");
            let plan = plan(&series, 2, &set("abc"), &known.map(|(name, held)| (name.clone(), set(held))).collect());
            assert_eq!([plan.expired.concat(), plan.unknown.concat()], [expired, unknown], "{backups}");
        }
    }
}
