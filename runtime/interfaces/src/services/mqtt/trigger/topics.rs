//! Topic filters, and the topics that they match.

/// A valid topic filter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Filter {
    pub(super) text: String,
    pub(super) qos: u8,
}

impl Filter {
    pub(super) fn new(text: String, qos: u8) -> Result<Self, String> {
        if text.len() > u16::MAX.into() {
            return Err("an MQTT topic is longer than 65,535 bytes".to_owned());
        }
        let levels = if text == "#" { "" } else { text.strip_suffix("/#").unwrap_or(&text) };
        if text.is_empty() || levels.split('/').any(|level| level != "+" && level.contains(['+', '#', '\0'])) {
            let rule = "it must not be empty, `+` must be a whole level, and `#` the whole last level";
            return Err(format!("the MQTT topic `{text}` is invalid: {rule}"));
        }
        Ok(Self { text, qos })
    }

    /// Whether the broker gives each message to only one of the clients with this filter.
    pub(super) fn is_shared(&self) -> bool {
        ["$share/", "$queue/"].iter().any(|prefix| self.text.starts_with(prefix))
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        // Brokers deliver a shared subscription's messages without its prefix.
        let shared = self.text.strip_prefix("$share/").and_then(|rest| Some(rest.split_once('/')?.1));
        let short = || ["$queue/", "$exclusive/"].iter().find_map(|prefix| self.text.strip_prefix(prefix));
        [Some(&*self.text), shared.or_else(short)].into_iter().flatten().any(|filter| matches(filter, topic))
    }
}

fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        match (wanted, levels.next()) {
            ("#", _) => return true,
            (_, Some(level)) if wanted == "+" || wanted == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_match_by_levels() {
        for (filter, matching, others) in [
            ("a/b", "a/b", "a a/b/ a/bc A/b"),
            ("a/#", "a a/ a/b/c", "ab b/a"),
            ("a/+", "a/b a/", "a a/b/c"),
            ("+/+", "/a a/b", "a $SYS/a"),
            ("#", "a /a/b", "$SYS/a"),
            ("$SYS/#", "$SYS/a", "SYS/a"),
            ("$share/group/a/+", "a/b", "group/a/b b/b"),
            ("$queue/a", "a $queue/a", "b"),
        ] {
            let filter = Filter::new(filter.to_owned(), 1).unwrap();
            assert!(matching.split(' ').all(|topic| filter.matches(topic)), "{filter:?}");
            assert!(!others.split(' ').any(|topic| filter.matches(topic)), "{filter:?}");
        }
        for filter in ["", "a#", "#/a", "a+/b", &"a".repeat(65_536)] {
            assert!(Filter::new(filter.to_owned(), 1).is_err());
        }
    }
}
