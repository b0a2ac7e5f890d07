//! Decides whether an application runs on Dhow.

use super::Application;
use super::files::{Finding, finding};
use dhow_languages::libraries::{self, Status};
use std::collections::{BTreeMap, BTreeSet};

/// The places that one finding names, so that it stays a line or two. Further ones are counted.
const PLACES_MAX: usize = 3;

/// The weight of a finding. The heaviest one is the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Ok,
    /// Advice that does not decide whether the application runs.
    Note,
    /// Dhow knows nothing for or against it.
    Unchecked,
    Change,
    Fails,
}

impl Level {
    /// The label of a finding.
    pub fn label(self) -> &'static str {
        ["ok", "note", "unknown", "change", "fails"][self as usize]
    }

    /// The verdict on an application whose heaviest finding this is.
    pub fn verdict(self) -> &'static str {
        match self {
            Self::Ok | Self::Note => "runs, as far as its source and its libraries show",
            Self::Unchecked => {
                "not known: no obstacle was found, but some parts were not checked; `dhow dev` tries them"
            }
            Self::Change => "needs the changes above",
            Self::Fails => "cannot run, because of the parts that fail",
        }
    }
}

impl Application<'_> {
    /// Returns the findings, the lightest first.
    pub fn findings(&self) -> BTreeSet<(Level, String)> {
        let (rules, mut placed) = (&self.rules, self.file_findings());
        for (level, rules) in [
            (Level::Fails, &rules.fails),
            (Level::Change, &rules.change),
            (Level::Unchecked, &rules.unchecked),
            (Level::Note, &rules.note),
        ] {
            placed.extend(self.hits(rules).iter().map(|hit| finding(level, hit, &hit.value)));
        }
        for (path, text) in &self.sources.unported {
            placed.push((Level::Unchecked, path.clone(), (*text).to_owned()));
        }
        let mut findings = fold(placed);
        match (&self.entry, self.is_adopted) {
            (None, _) => findings.insert((Level::Change, self.entry_advice())),
            (Some(_), false) => {
                findings.insert((Level::Change, "run `dhow init`, so that builds add the adapter".into()))
            }
            (Some(_), true) => false,
        };
        let names = self.libraries().unwrap_or_else(|problem| {
            findings.insert((Level::Change, format!("the dependencies cannot be read: {problem}")));
            Vec::new()
        });
        let [unused, indirect] = [&rules.unused, &rules.indirect].map(|rules| self.values(rules).join(" "));
        let mut lists = BTreeMap::<_, Vec<_>>::new();
        for (name, row) in libraries::look_up(self.language, BTreeSet::from_iter(names)) {
            match row {
                _ if unused.split(' ').any(|it| it == libraries::normalize(&name)) => {
                    lists.entry((Level::Note, "replaced or not used")).or_default().push(name);
                }
                None if indirect.split(' ').any(|it| it == libraries::normalize(&name)) => {
                    lists.entry((Level::Ok, "libraries")).or_default().push(name);
                }
                None => lists.entry((Level::Unchecked, "not checked")).or_default().push(name),
                Some(row) if row.status == Status::Works => {
                    lists.entry((Level::Ok, "libraries")).or_default().push(name)
                }
                Some(row) if self.entry.is_some() && !(self.support.may_import)(&self.sources, &name) => {
                    let advice = "The source does not import it, so remove it if nothing else does";
                    findings.insert((Level::Change, format!("{name}: {} {advice}.", row.note)));
                }
                Some(row) => {
                    let level = if row.status == Status::Fails { Level::Fails } else { Level::Change };
                    findings.insert((level, format!("{name}: {}", row.note)));
                }
            }
        }
        findings
            .extend(lists.into_iter().map(|((level, label), names)| (level, format!("{label}: {}", names.join(", ")))));
        findings
    }

    /// The libraries that the program imports, or the declared ones where its imports are not known.
    fn libraries(&self) -> Result<Vec<String>, String> {
        let declared = libraries::direct(self.language, self.folder.read)?;
        Ok(if self.entry.is_some() { (self.support.imported)(&self.sources, declared) } else { declared })
    }
}

/// Merges the findings that differ only in their place.
pub(super) fn fold(findings: Vec<Finding>) -> BTreeSet<(Level, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (level, place, text) in findings {
        let places = groups.entry((level, text)).or_default();
        if !places.contains(&place) {
            places.push(place);
        }
    }
    let line = |places: &[String], text: &str| match places.len().saturating_sub(PLACES_MAX) {
        0 => format!("{}: {text}", places.join(", ")),
        more => format!("{} and {more} more: {text}", places[..PLACES_MAX].join(", ")),
    };
    groups.into_iter().map(|((level, text), places)| (level, line(&places, &text))).collect()
}
