//! The changes that releases have made to a node's update keys.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The format of the stored [`Keys`].
pub const KEYS_FORMAT: u32 = 1;

/// Public keys in PEM, by their fingerprints.
pub type KeySet = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub format: u32,
    introduced: KeySet,
    /// They never return, so that an old release cannot bring a leaked key back.
    retired: BTreeSet<String>,
}

impl Keys {
    /// Returns the keys that may sign a release, given those that the agent's flags name.
    pub fn trusted(&self, mut given: KeySet) -> KeySet {
        given.extend(self.introduced.clone());
        given.retain(|fingerprint, _| !self.retired.contains(fingerprint));
        given
    }

    /// Replaces the keys that signed a release with those that it lists. No key can retire another, or leave no successor.
    pub fn rotate(&mut self, signers: impl IntoIterator<Item = String>, mut listed: KeySet) {
        listed.retain(|fingerprint, _| !self.retired.contains(fingerprint));
        if !listed.is_empty() {
            self.format = KEYS_FORMAT;
            self.retired.extend(signers.into_iter().filter(|signer| !listed.contains_key(signer)));
            self.introduced.append(&mut listed);
            self.introduced.retain(|fingerprint, _| !self.retired.contains(fingerprint));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_can_replace_only_itself() {
        let set = |names: &str| names.chars().map(|name| (name.to_string(), String::new())).collect::<KeySet>();
        let mut keys = Keys::default();
        for (signers, listed, trusted) in
            [("a", "", "ab"), ("a", "ac", "abc"), ("a", "c", "bc"), ("c", "a", "bc"), ("bc", "acd", "cd")]
        {
            keys.rotate(set(signers).into_keys(), set(listed));
            assert_eq!(keys.trusted(set("ab")), set(trusted), "{signers} list {listed}");
        }
        let stored = r#"{"format":1,"introduced":{"c":"","d":""},"retired":["a","b"]}"#;
        assert_eq!(serde_json::from_str::<Keys>(stored).unwrap(), keys);
    }
}
