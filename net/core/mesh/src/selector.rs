//! Label selectors of network policies. They are separate from the API's so that the runtime does not depend on the
//! object model.

use crate::update::{array, text, texts};
use serde_json::Value;

/// Requirements that an object's labels must all meet; none means every object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector(Vec<Requirement>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    op: Op,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Op {
    In(Vec<String>),
    NotIn(Vec<String>),
    Exists,
    DoesNotExist,
}

impl Selector {
    /// From a `LabelSelector`; one that is absent asks for nothing in particular. `None`: it has an unknown operator.
    pub(crate) fn of(tree: Option<&Value>) -> Option<Selector> {
        let tree = tree.unwrap_or(&Value::Null);
        let labels = tree.get("matchLabels").and_then(Value::as_object).into_iter().flatten();
        let mut all: Vec<Requirement> = labels
            .map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned()))
            .map(|(key, value)| Requirement { key, op: Op::In(vec![value]) })
            .collect();
        for one in array(tree, "matchExpressions") {
            let values = || texts(one, "values").map(str::to_owned).collect();
            let op = match text(one, "operator") {
                "In" => Op::In(values()),
                "NotIn" => Op::NotIn(values()),
                "Exists" => Op::Exists,
                "DoesNotExist" => Op::DoesNotExist,
                _ => return None,
            };
            all.push(Requirement { key: text(one, "key").to_owned(), op });
        }
        Some(Selector(all))
    }

    pub(crate) fn matches(&self, labels: &[(String, String)]) -> bool {
        self.0.iter().all(|Requirement { key, op }| {
            let value = labels.iter().find(|(name, _)| name == key).map(|(_, value)| value);
            match op {
                Op::In(values) => value.is_some_and(|value| values.contains(value)),
                Op::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
                Op::Exists => value.is_some(),
                Op::DoesNotExist => value.is_none(),
            }
        })
    }

    /// Returns whether no other label decides.
    pub(crate) fn reads_only(&self, label: &str) -> bool {
        self.0.iter().all(|requirement| requirement.key == label)
    }

    /// A label that every match has, if there is one: few objects need be looked at then.
    pub(crate) fn label(&self) -> Option<(String, String)> {
        self.0.iter().find_map(|Requirement { key, op }| match op {
            Op::In(values) if values.len() == 1 => Some((key.clone(), values[0].clone())),
            _ => None,
        })
    }
}
