//! The known failures in `tests/trial/known-failures.yaml`, whose first lines explain its format.

use anyhow::Context as _;
use serde::Deserialize;

use super::host::{Host, SHOPS, Target};
use super::judge::Violation;

pub(super) const FILE: &str = "tests/trial/known-failures.yaml";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KnownFailure {
    pub(super) name: String,
    pub(super) issue: u32,
    pub(super) fault: String,
    /// The replay must match the first pattern.
    pub(super) patterns: Vec<Pattern>,
    pub(super) replay: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pattern {
    /// Words of the violation's rule and subject.
    broken: String,
    /// Words of its text.
    #[serde(default)]
    saying: String,
    /// Words of events in the same round, and of events in any round so far.
    #[serde(default)]
    after: Vec<String>,
    #[serde(default)]
    since: Vec<String>,
}

pub(super) fn parse(text: &str) -> anyhow::Result<Vec<KnownFailure>> {
    let known: Option<Vec<KnownFailure>> = serde_yaml::from_str(text).with_context(|| format!("reading `{FILE}`"))?;
    let known = known.unwrap_or_default();
    let empty = known.iter().find(|failure| failure.patterns.is_empty());
    empty.map_or(Ok(()), |failure| Err(anyhow::anyhow!("`{}` in `{FILE}` has no pattern", failure.name)))?;
    Ok(known)
}

impl Pattern {
    /// `rounds` has the texts of the events between each two checks.
    pub(super) fn matches(&self, violation: &Violation, rounds: &[Vec<String>]) -> bool {
        let so_far = &rounds[..rounds.len().min(violation.round + 1)];
        let this = so_far.get(violation.round..).unwrap_or_default();
        let occurs = |words: &String, rounds: &[Vec<String>]| {
            rounds.iter().flatten().any(|event| has_words(event, words, &violation.subject))
        };
        has_words(&format!("{} {}", violation.rule, violation.subject), &self.broken, "")
            && violation.detail.contains(&self.saying)
            && self.after.iter().all(|words| occurs(words, this))
            && self.since.iter().all(|words| occurs(words, so_far))
    }
}

/// `a|b` stands for either word, and `ITS` for a target that includes a machine of the subject.
fn has_words(text: &str, words: &str, subject: &str) -> bool {
    let own = subject.rsplit(' ').next().and_then(|word| word.parse::<Target>().ok());
    let overlaps = |word: &str| {
        let both = own.zip(word.parse::<Target>().ok());
        both.is_some_and(|(own, other)| Host::all(&SHOPS).any(|host| own.includes(host) && other.includes(host)))
    };
    let has = |choice: &str| text.split(' ').any(|word| word == choice || (choice == "ITS" && overlaps(word)));
    words.split_whitespace().all(|choices| choices.split('|').any(has))
}

#[cfg(test)]
mod tests {
    use super::super::event::Script;
    use super::super::judge::Rule;
    use super::*;

    #[test]
    fn a_pattern_needs_its_rule_its_subject_and_its_events() {
        let rounds = [vec!["flip control-1 x 1 for 3s".to_owned()], vec!["uplink shop-a down for 9s".to_owned()]];
        let violation =
            Violation { rule: Rule::Kept, subject: "sales till-a1".into(), detail: "1 is gone".into(), round: 1 };
        for (pattern, matches) in [
            ("{broken: kept sales|readings, after: [uplink down], since: [flip], saying: is gone}", true),
            ("{broken: kept, after: [uplink ITS]}", true),
            ("{broken: kept, since: [flip ITS]}", false),
            ("{broken: serving sales}", false),
            ("{broken: kept replicated-sales}", false),
            ("{broken: kept sales, saying: corrupt}", false),
            ("{broken: kept sales, after: [uplink lossy]}", false),
            ("{broken: kept sales, after: [flip]}", false),
        ] {
            assert_eq!(
                serde_yaml::from_str::<Pattern>(pattern).unwrap().matches(&violation, &rounds),
                matches,
                "{pattern}"
            );
        }
    }

    #[test]
    fn the_replays_of_fixed_faults_are_valid() {
        for file in std::fs::read_dir(crate::cargo::root().unwrap().join("tests/trial/replays")).unwrap() {
            let path = file.unwrap().path();
            assert!(!Script::parse(&std::fs::read_to_string(&path).unwrap()).unwrap().events.is_empty(), "{path:?}");
        }
    }

    #[test]
    fn each_replay_is_valid_and_has_the_events_of_its_first_pattern() {
        for failure in parse(&std::fs::read_to_string(crate::cargo::root().unwrap().join(FILE)).unwrap()).unwrap() {
            let events = Script::parse(&failure.replay).unwrap().events;
            for words in failure.patterns[0].after.iter().chain(&failure.patterns[0].since) {
                assert!(events.iter().any(|event| has_words(&event.text, words, "all")), "{}: {words}", failure.name);
            }
        }
    }
}
