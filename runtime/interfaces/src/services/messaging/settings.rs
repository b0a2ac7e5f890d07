//! A subscriber's settings. They are environment variables with the names of wasmCloud's configuration keys.

use super::subject::{Subscription, is_pattern, is_word};

/// Messages that a container handles at a time unless `max_in_flight` is set, as in wasmCloud.
const IN_FLIGHT_DEFAULT: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) subscription: Subscription,
    pub(super) in_flight_max: usize,
}

/// The value of a variable, unless it is blank.
pub(super) fn variable<'a>(variables: &'a [(String, String)], name: &str) -> Option<&'a str> {
    variables.iter().find(|(key, _)| key == name).map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
}

impl Settings {
    /// `None` if there are no subscriptions.
    pub(super) fn parse(variables: &[(String, String)], default_group: String) -> Result<Option<Self>, String> {
        let listed = variable(variables, "subscriptions").unwrap_or_default().split(',').map(str::trim);
        let patterns: Vec<String> = listed.filter(|pattern| !pattern.is_empty()).map(str::to_owned).collect();
        if let Some(invalid) = patterns.iter().find(|pattern| !is_pattern(pattern)) {
            return Err(format!("`{invalid}` in `subscriptions` is not a subject such as `orders.*.paid` or `logs.>`"));
        }
        let group = match variable(variables, "consumer_group") {
            None => Some(default_group),
            Some("broadcast") => None,
            Some(name) if is_word(name) => Some(name.to_owned()),
            Some(name) => return Err(format!("`consumer_group` must be `broadcast` or one word, not `{name}`")),
        };
        let in_flight_max = match variable(variables, "max_in_flight") {
            None => IN_FLIGHT_DEFAULT,
            Some(text) => (text.parse().ok().filter(|count| *count > 0))
                .ok_or_else(|| format!("`max_in_flight` must be a positive number, not `{text}`"))?,
        };
        Ok((!patterns.is_empty()).then_some(Self { subscription: Subscription { patterns, group }, in_flight_max }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_have_defaults_and_are_validated() {
        for (variables, expected) in [
            ("", "Ok(None)"),
            ("subscriptions=a.*, b.>,", r#"["a.*", "b.>"], group: Some("own") }, in_flight_max: 32"#),
            ("subscriptions=a;consumer_group=broadcast;max_in_flight=1", "group: None }, in_flight_max: 1"),
            ("subscriptions=a;consumer_group=workers", r#"Some("workers")"#),
            ("subscriptions=a b", "`a b` in `subscriptions` is not a subject"),
            ("subscriptions=a;consumer_group=a b", "one word"),
            ("subscriptions=a;max_in_flight=0", "a positive number"),
        ] {
            let pairs = variables.split(';').filter_map(|pair| pair.split_once('='));
            let variables: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let shown = format!("{:?}", Settings::parse(&variables, "own".to_owned()));
            assert!(shown.contains(expected), "{shown}");
        }
    }
}
