//! Decides which automatic backups to delete.

use crate::backup::stored::StoredBackup;
use dhow_types::{ColdSort as _, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The volumes that each object was found to restore, by its key.
pub(super) type Catalog = BTreeMap<String, Held>;

/// The PersistentVolumes in one object.
#[derive(Debug, Default)]
pub(super) struct Held {
    pub(super) intact: BTreeSet<String>,
    /// Those with damaged files.
    pub(super) damaged: BTreeSet<String>,
}

/// The automatic backups and late copies up to `latest`, the newest first. Later names are from a clock that was ahead.
pub(super) fn series(keys: &[String], latest: Time) -> Vec<StoredBackup> {
    let mut series: Vec<_> = keys.iter().filter_map(|key| StoredBackup::parse(key)).collect();
    series.retain(|stored| stored.time <= latest);
    series.cold_sort_by(|a, b| b.cmp(a));
    series
}

/// Goes through a series. It keeps the first backups with their late copies, the first object with each volume, and the
/// first with an intact copy of it. Damage is noticed late, so it also keeps as many copies of a damaged volume from
/// before that as it keeps backups.
#[derive(Debug)]
pub(super) struct Plan {
    /// The backups that are still to be kept.
    places: usize,
    /// The volumes of which no intact copy has been kept yet.
    wanted: BTreeSet<String>,
    /// When the damage of each volume was noticed, and the earlier copies that are still to be kept.
    damaged: BTreeMap<String, (Time, usize)>,
    /// The time of the last copy of each volume that has one.
    pub(super) copies: BTreeMap<String, Time>,
    pub(super) expired: Vec<String>,
}

impl Plan {
    pub(super) fn new(kept: usize, volumes: BTreeSet<String>, damaged: BTreeMap<String, Time>) -> Self {
        let places = kept.max(1);
        let damaged = damaged.into_iter().map(|(volume, noticed)| (volume, (noticed, places))).collect();
        Self { places, wanted: volumes, damaged, copies: BTreeMap::new(), expired: Vec::new() }
    }

    /// Whether the next object may have to be kept for one of its volumes.
    pub(super) fn depends_on(&self, next: &StoredBackup) -> bool {
        let mut earlier = self.damaged.iter().filter(|(_, (noticed, places))| next.time < *noticed && *places > 0);
        next.volume.as_ref().map_or(!self.wanted.is_empty(), |volume| self.wanted.contains(volume))
            || earlier.any(|(volume, _)| next.volume.as_ref().is_none_or(|own| own == volume))
    }

    /// Decides on the next object. `held` is `None` if its volumes are unknown.
    pub(super) fn add(&mut self, next: &StoredBackup, held: Option<&Held>) {
        let mut is_kept = self.places > 0 || (held.is_none() && self.depends_on(next));
        for volume in held.into_iter().flat_map(|held| &held.intact).filter_map(|volume| self.wanted.take(volume)) {
            self.copies.entry(volume).or_insert(next.time);
            is_kept = true;
        }
        for volume in held.into_iter().flat_map(|held| &held.damaged) {
            if self.wanted.contains(volume) && !self.copies.contains_key(volume) {
                self.copies.insert(volume.clone(), next.time);
                is_kept = true;
            }
        }
        for (volume, (noticed, places)) in &mut self.damaged {
            if next.time < *noticed && *places > 0 && held.is_some_and(|held| held.intact.contains(volume)) {
                (*places, is_kept) = (*places - 1, true);
            }
        }
        self.expired.extend((!is_kept).then(|| next.key.clone()));
        self.places = self.places.saturating_sub(next.volume.is_none().into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::stored::{backup_key, late_key};

    /// Each word has the volumes of one object, the newest first: `+` marks a late copy, and `?` one that cannot be
    /// read. The cluster has `a`, `b` and `c`. The damage of `e` was noticed at the time of the fourth object.
    /// A capital letter is a copy with damaged files.
    #[test]
    fn the_last_backup_of_each_volume_is_kept_and_no_more() {
        let set = |letters: &str| letters.chars().map(String::from).collect::<BTreeSet<_>>();
        for (objects, expired, copy_of_c) in [
            ("abc ? ? abcd", "23", Some(0)),
            ("ab ab ab abc abc", "24", Some(3)),
            ("a a ab a ac abc", "35", Some(4)),
            ("ab ac abc", "2", Some(1)),
            ("ab ab ab ab", "23", None),
            ("ab ab ? ab abc a", "35", Some(4)),
            ("abce e e e +e a ? e e ?", "23589", Some(0)),
            ("ab +c ab +c abc", "34", Some(1)),
            ("abc +c ab +c ab", "34", Some(0)),
            ("ab ab +d +c ab +c", "245", Some(3)),
            ("ab +c? ab +b? +c? abc", "3", Some(5)),
            ("abC abC abC abC abc abc", "235", Some(0)),
            ("ab ab abC abC +c abc", "35", Some(2)),
            ("abC abC ? abC", "3", Some(0)),
            ("abc abC abC abc", "23", Some(0)),
            ("abc abc E E E e e e", "2347", Some(0)),
        ] {
            let mut plan = Plan::new(2, set("abc"), [("e".to_owned(), Time::from_ms(-3))].into());
            for (age, word) in (0..).zip(objects.split(' ')) {
                let volume = word.strip_prefix('+').map(|rest| rest[..1].to_owned());
                let next = StoredBackup { time: Time::from_ms(-age), volume, key: age.to_string() };
                let damaged = set(&word.replace(char::is_lowercase, "").to_lowercase());
                plan.add(&next, (!word.ends_with('?')).then(|| Held { intact: set(word), damaged }).as_ref());
            }
            let copy = plan.copies.get("c").map(|time| -time.as_ms());
            assert_eq!((&*plan.expired.concat(), copy), (expired, copy_of_c), "{objects}");
        }
    }

    /// Each shop opens at its own time, until it closes for good.
    #[test]
    fn five_hundred_shops_that_miss_every_backup_keep_their_last_copies() {
        let shops = BTreeSet::from_iter((0..500).map(|shop| shop.to_string()));
        let mut store = BTreeSet::new();
        let opening = |day: i64, shop: i64| Time::from_secs(day * 86_400 + shop * 60 + 1);
        for day in 0..20 {
            let night = Time::from_secs(day * 86_400);
            store.insert(backup_key(night));
            let mut plan = Plan::new(7, shops.clone(), BTreeMap::new());
            for next in series(&Vec::from_iter(store.clone()), night) {
                plan.add(&next, Some(&Held { intact: next.volume.iter().cloned().collect(), ..Held::default() }));
            }
            plan.expired.iter().for_each(|key| assert!(store.remove(key)));
            for shop in 0..500 {
                let last = (day > 0).then(|| opening((day - 1).min(shop % 30), shop));
                assert_eq!(plan.copies.get(&shop.to_string()).copied(), last);
                store.extend((day <= shop % 30).then(|| late_key(&shop.to_string(), opening(day, shop))));
            }
            assert!(store.len() <= 7 * 501);
        }
    }
}
