//! The share of the routing table that one namespace may use. Its Ingresses have one budget, and its Gateways and
//! routes have another.

use crate::Problem;
use std::collections::BTreeMap;
use std::iter::Sum;
use std::ops::Add;

/// Regular expressions, of which a large one counts as several. Compiled, they take at most 4 MiB.
pub(crate) const PATTERNS_MAX: usize = 1000;
/// Estimated size of the table entries: about 16,000 plain paths.
const BYTES_MAX: usize = 16 << 20;
/// The estimate for an entry without its annotations, filters and backends, which each entry has a copy of.
pub(crate) const ENTRY_BYTES: usize = 1 << 10;
/// The estimate for a listener, which may need a socket on every node.
pub(crate) const LISTENER_BYTES: usize = 16 << 10;

/// The resources that objects need on every node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub(crate) patterns: usize,
    pub(crate) bytes: usize,
}

impl Cost {
    /// Whether it needs more of any resource than `other`.
    pub fn exceeds(self, other: Cost) -> bool {
        self.patterns > other.patterns || self.bytes > other.bytes
    }

    /// The problem of an object that brings its namespace to this cost, if that is over the budget.
    pub fn check(self) -> Result<(), Problem> {
        let over = match self {
            Self { patterns, .. } if patterns > PATTERNS_MAX => format!("{PATTERNS_MAX} regular expressions"),
            Self { bytes, .. } if bytes > BYTES_MAX => format!("{} MiB of routes", BYTES_MAX >> 20),
            _ => return Ok(()),
        };
        let message = format!("the namespace would exceed its budget of {over}: remove or simplify some routes");
        Err(Problem::refusal("OverBudget", message))
    }

    /// The cost of a route that is in the table `count` times. The copies share their patterns.
    pub(crate) fn times(self, count: usize) -> Self {
        Self { bytes: self.bytes.saturating_mul(count), ..self }
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { patterns: self.patterns.saturating_add(other.patterns), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

impl Sum for Cost {
    fn sum<I: Iterator<Item = Self>>(costs: I) -> Self {
        costs.fold(Self::default(), Add::add)
    }
}

/// The costs that each namespace has been granted. Objects are charged from the oldest to the newest.
#[derive(Debug, Default)]
pub struct Budgets<'a>(BTreeMap<&'a str, Cost>);

impl<'a> Budgets<'a> {
    /// Charges an object to its namespace, unless it does not fit.
    pub fn charge(&mut self, namespace: &'a str, cost: Cost) -> Result<(), Problem> {
        let spent = self.0.entry(namespace).or_default();
        (*spent + cost).check()?;
        *spent = *spent + cost;
        Ok(())
    }
}
