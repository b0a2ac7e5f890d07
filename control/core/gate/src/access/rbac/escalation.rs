//! Finds the permissions that a role grants and its author lacks.
//!
//! A rule stands for every combination of its verbs, groups, resources and names, so a small role can stand for
//! billions. The search narrows the author's rules one field at a time, and has a budget.

use super::{ask, has, has_name, has_resource, has_url};
use crate::request::{RequestInfo, Target, Verb};
use dhow_api::{Tree, meta};
use std::collections::BTreeSet;

/// The budget of one search, in comparisons of short strings: about a tenth of a second. Beyond it the role is refused.
const STEPS_MAX: usize = 5_000_000;
/// The cost of one full authorization, besides reading the author's rules. It allows 1,000 of them at most.
const AUTHORIZE_STEPS: usize = 5_000;
/// The cost of looking up a field of a rule.
const FIELD_STEPS: usize = 4;
/// A comparison counts once more for each so many bytes.
const STEP_BYTES: usize = 64;
/// The search ends when it has found this many missing permissions.
const MISSING_MAX: usize = 100;
/// Longer strings are truncated in the refusal.
const SHOWN_BYTES_MAX: usize = 253;

const FIELDS: [&str; 5] = ["apiGroups", "nonResourceURLs", "resourceNames", "resources", "verbs"];

/// The search exceeded its budget.
pub(super) struct TooLarge;

/// The reason that a search ends early.
enum Stop {
    Enough,
    TooLarge,
}

/// Returns a line for each permission of `rules` that neither the author's rules nor `may` allow. The author's rules are
/// those of the cluster and those of the namespace.
pub(super) fn missing<'r>(
    rules: &[Tree],
    namespace: &str,
    [in_cluster, in_namespace]: [impl Iterator<Item = &'r Tree>; 2],
    may: &dyn Fn(&RequestInfo) -> bool,
) -> Result<Vec<String>, TooLarge> {
    let mut search = Search { namespace, may, steps_left: STEPS_MAX, held_steps: 0, missing: BTreeSet::new() };
    let in_cluster = search.collect(in_cluster).map_err(|_| TooLarge)?;
    let all = [&in_cluster[..], &search.collect(in_namespace).map_err(|_| TooLarge)?].concat();
    let ended = rules.iter().try_for_each(|rule| {
        search.urls(rule, &in_cluster)?;
        search.resources(rule, &all)
    });
    let mut lines = Vec::from_iter(search.missing);
    match ended {
        Ok(()) => {}
        Err(Stop::TooLarge) if lines.is_empty() => return Err(TooLarge),
        Err(_) => lines.push("(further permissions are omitted)".to_owned()),
    }
    Ok(lines)
}

struct Search<'a> {
    namespace: &'a str,
    may: &'a dyn Fn(&RequestInfo) -> bool,
    steps_left: usize,
    /// The cost of reading all of the author's rules once.
    held_steps: usize,
    missing: BTreeSet<String>,
}

impl Search<'_> {
    fn collect<'r>(&mut self, held: impl Iterator<Item = &'r Tree>) -> Result<Vec<&'r Tree>, Stop> {
        let counted = held.map(|rule| {
            let steps = FIELDS.iter().map(|field| steps_of(rule, field)).sum();
            self.held_steps += steps;
            self.spend(steps).map(|()| rule)
        });
        counted.collect()
    }

    fn urls(&mut self, rule: &Tree, held: &[&Tree]) -> Result<(), Stop> {
        for url in meta::strings(rule, "nonResourceURLs") {
            let held = self.narrow(held, "nonResourceURLs", url, has_url)?;
            for verb in meta::strings(rule, "verbs") {
                if self.narrow(&held, "verbs", verb, |rule, verb| has(rule, "verbs", verb))?.is_empty() {
                    let method = verb.to_owned();
                    let target = Target::Path(url.to_owned());
                    let line = format!("{{NonResourceURLs:[{:?}], Verbs:[{:?}]}}", shown(url), shown(verb));
                    self.authorize(&RequestInfo { verb: Verb::named(verb), method, target }, line)?;
                }
            }
        }
        Ok(())
    }

    fn resources(&mut self, rule: &Tree, held: &[&Tree]) -> Result<(), Stop> {
        let names: Vec<&str> = meta::strings(rule, "resourceNames").collect();
        let names = if names.is_empty() { vec![""] } else { names };
        for group in meta::strings(rule, "apiGroups") {
            let held = self.narrow(held, "apiGroups", group, |rule, group| has(rule, "apiGroups", group))?;
            for resource in meta::strings(rule, "resources") {
                let parts = resource.split_once('/').unwrap_or((resource, ""));
                let held = self.narrow(&held, "resources", resource, |rule, _| has_resource(rule, parts))?;
                for verb in meta::strings(rule, "verbs") {
                    let held = self.narrow(&held, "verbs", verb, |rule, verb| has(rule, "verbs", verb))?;
                    for name in &names {
                        if self.narrow(&held, "resourceNames", name, has_name)?.is_empty() {
                            let info = ask(verb, group, resource, (self.namespace, name));
                            self.authorize(&info, describe([group, resource, name, verb]))?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the rules whose `field` matches `wanted`.
    fn narrow<'r>(
        &mut self,
        rules: &[&'r Tree],
        field: &str,
        wanted: &str,
        matches: impl Fn(&Tree, &str) -> bool,
    ) -> Result<Vec<&'r Tree>, Stop> {
        let steps: usize = rules.iter().map(|rule| steps_of(rule, field)).sum();
        self.spend(FIELD_STEPS + wanted.len() / STEP_BYTES + steps)?;
        Ok(rules.iter().copied().filter(|rule| matches(rule, wanted)).collect())
    }

    /// Asks the other authorizers about a permission that no role gives to the author.
    fn authorize(&mut self, info: &RequestInfo, line: String) -> Result<(), Stop> {
        self.spend(AUTHORIZE_STEPS + self.held_steps)?;
        if !(self.may)(info) {
            if self.missing.len() == MISSING_MAX {
                return Err(Stop::Enough);
            }
            self.missing.insert(line);
        }
        Ok(())
    }

    fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(Stop::TooLarge)?;
        Ok(())
    }
}

/// The cost of searching one field of a rule.
fn steps_of(rule: &Tree, field: &str) -> usize {
    FIELD_STEPS + meta::strings(rule, field).map(|entry| 1 + entry.len() / STEP_BYTES).sum::<usize>()
}

fn describe(parts: [&str; 4]) -> String {
    let [group, resource, name, verb] = parts.map(shown);
    let of = if name.is_empty() { String::new() } else { format!(", ResourceNames:[{name:?}]") };
    format!("{{APIGroups:[{group:?}], Resources:[{resource:?}]{of}, Verbs:[{verb:?}]}}")
}

fn shown(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)]
}
