//! The parameters of a StorageClass of the replicated driver, which its volumes keep as attributes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The provisioner and CSI driver of replicated volumes.
pub const REPLICATED_DRIVER: &str = "dhow.dev/replicated";
/// The numbers of copies that a class may ask for. Other numbers are refused.
const COPIES: RangeInclusive<u64> = 2..=3;

/// The settings of a replicated volume that the control plane acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameters {
    /// The number of nodes that should hold the volume, including the primary.
    pub copies: usize,
    /// The number of copies in sync below which no write is confirmed.
    pub min_copies: usize,
    /// The time for which a node may be down before its copy is replaced.
    pub rebuild_after_s: u64,
    /// True if copies may be outside the volume's Site.
    pub across_sites: bool,
    /// The labels that a node needs to hold the volume.
    pub node_selector: BTreeMap<String, String>,
}

/// An invalid parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParameterError {
    #[error("parameters.{name} is `{value}`, but must be {expected}")]
    Invalid { name: String, value: String, expected: String },
    #[error(
        "parameters.{0} is unknown; {REPLICATED_DRIVER} has copies, minCopies, rebuildAfterSeconds, acrossSites, \
         nodeSelector, holdResponses and enforceSize"
    )]
    Unknown(String),
}

impl Default for Parameters {
    fn default() -> Self {
        Self { copies: 2, min_copies: 1, rebuild_after_s: 60, across_sites: false, node_selector: BTreeMap::new() }
    }
}

impl Parameters {
    /// Checks all parameters of a class, including those that only nodes read.
    pub fn parse<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, ParameterError> {
        let mut parsed = Self::default();
        for (name, value) in pairs {
            let number = |range: RangeInclusive<u64>| {
                let expected = format!("a number from {} to {}", range.start(), range.end());
                value.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| invalid(name, value, expected))
            };
            let count = |range| number(range).map(|number| usize::try_from(number).unwrap_or(usize::MAX));
            let flag = || value.parse::<bool>().map_err(|_| invalid(name, value, "`true` or `false`".to_owned()));
            match name {
                "copies" => parsed.copies = count(COPIES)?,
                "minCopies" => parsed.min_copies = count(1..=*COPIES.end())?,
                "rebuildAfterSeconds" => parsed.rebuild_after_s = number(0..=u32::MAX.into())?,
                "acrossSites" => parsed.across_sites = flag()?,
                "nodeSelector" => {
                    let expected = "KEY=VALUE pairs with distinct keys, separated by commas";
                    parsed.node_selector = labels(value).ok_or_else(|| invalid(name, value, expected.to_owned()))?;
                }
                "holdResponses" | "enforceSize" => flag().map(drop)?,
                _ => return Err(ParameterError::Unknown(name.to_owned())),
            }
        }
        if parsed.min_copies > parsed.copies {
            let expected = format!("at most the number of copies, {}", parsed.copies);
            return Err(invalid("minCopies", &parsed.min_copies.to_string(), expected));
        }
        Ok(parsed)
    }
}

/// Parses `KEY=VALUE,KEY=VALUE`. Admission checks the syntax of each label.
fn labels(text: &str) -> Option<BTreeMap<String, String>> {
    let mut labels = BTreeMap::new();
    for pair in text.split(',') {
        let (key, value) = pair.trim().split_once('=')?;
        if labels.insert(key.to_owned(), value.to_owned()).is_some() {
            return None;
        }
    }
    Some(labels)
}

fn invalid(name: &str, value: &str, expected: String) -> ParameterError {
    ParameterError::Invalid { name: name.to_owned(), value: value.to_owned(), expected }
}
