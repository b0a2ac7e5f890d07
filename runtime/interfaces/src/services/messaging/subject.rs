//! Subjects and subscriptions, with the rules of NATS.

use std::collections::BTreeMap;

/// The longest subject or group name. A line with two of them stays below the 4 KiB that NATS accepts by default.
pub(super) const SUBJECT_BYTES_MAX: usize = 1024;

/// The subscriptions of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// In a pattern, `*` stands for one token and a final `>` for one or more.
    pub(super) patterns: Vec<String>,
    /// A message goes to one member of a group. Without a group, every subscriber gets it.
    pub(super) group: Option<String>,
}

impl Subscription {
    pub(super) fn matches(&self, subject: &str) -> bool {
        self.patterns.iter().any(|pattern| matches(pattern, subject))
    }
}

/// Whether a message may be sent to it.
pub(super) fn is_subject(text: &str) -> bool {
    is_pattern(text) && text.split('.').all(|token| token != "*" && token != ">")
}

pub(super) fn is_pattern(text: &str) -> bool {
    is_word(text)
        && text.split('.').all(|token| !token.is_empty())
        && text.rsplit('.').skip(1).all(|token| token != ">")
}

/// Whether it can be one argument of a protocol line.
pub(super) fn is_word(text: &str) -> bool {
    (1..=SUBJECT_BYTES_MAX).contains(&text.len()) && !text.contains(|c: char| c.is_whitespace() || c.is_control())
}

fn matches(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for expected in pattern.split('.') {
        match (expected, tokens.next()) {
            (">", Some(_)) => return true,
            (_, Some(token)) if expected == "*" || expected == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

/// Plans the deliveries of a message to matching subscribers, each given with its group. One delivery lists the
/// subscribers to try, in order; `turn` rotates them.
pub(super) fn plan_deliveries<T>(matching: impl IntoIterator<Item = (Option<String>, T)>, turn: usize) -> Vec<Vec<T>> {
    let mut deliveries = Vec::new();
    let mut groups = BTreeMap::<String, Vec<T>>::new();
    for (group, subscriber) in matching {
        match group {
            Some(group) => groups.entry(group).or_default().push(subscriber),
            None => deliveries.push(vec![subscriber]),
        }
    }
    deliveries.extend(groups.into_values().map(|mut members| {
        let first = turn % members.len();
        members.rotate_left(first);
        members
    }));
    deliveries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_whole_tokens() {
        for (pattern, subject, expected) in [
            ("a.b", "a.b", true),
            ("a.b", "a.b.c", false),
            ("a.b", "a", false),
            ("a.*", "a.b", true),
            ("a.*", "a.b.c", false),
            ("*.b", "a.b", true),
            ("a*", "ab", false),
            ("a.>", "a.b.c", true),
            ("a.>", "a", false),
        ] {
            assert_eq!(matches(pattern, subject), expected, "{pattern} {subject}");
        }
    }

    #[test]
    fn subjects_and_patterns_are_validated() {
        let long = "a".repeat(SUBJECT_BYTES_MAX + 1);
        for (text, expected) in [
            ("a.b", (true, true)),
            ("a.*", (false, true)),
            (">", (false, true)),
            ("a.>.b", (false, false)),
            ("a..b", (false, false)),
            ("a 1\r\nPUB b", (false, false)),
            ("", (false, false)),
            (&long, (false, false)),
        ] {
            assert_eq!((is_subject(text), is_pattern(text)), expected, "{text}");
        }
    }

    #[test]
    fn a_group_gets_one_delivery_and_its_members_take_turns() {
        let group = |name: &str| Some(name.to_owned());
        let matching = [(group("a"), 1), (None, 2), (group("a"), 3), (None, 4), (group("b"), 5)];
        assert_eq!(plan_deliveries(matching.clone(), 0), [vec![2], vec![4], vec![1, 3], vec![5]]);
        assert_eq!(plan_deliveries(matching, 1), [vec![2], vec![4], vec![3, 1], vec![5]]);
    }
}
