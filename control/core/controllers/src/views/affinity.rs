//! Node affinity terms of Pods and volumes.

use super::node::Node;
use serde::Deserialize;

/// A term of node affinity: all of its requirements must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Term {
    match_expressions: Option<Vec<Requirement>>,
    match_fields: Option<Vec<Requirement>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
struct Requirement {
    key: String,
    operator: String,
    values: Option<Vec<String>>,
}

impl Term {
    /// Whether a node has what the term asks for. A term without requirements matches nothing.
    pub(crate) fn matches(&self, node: &Node) -> bool {
        let expressions = self.match_expressions.as_deref().unwrap_or_default();
        let fields = self.match_fields.as_deref().unwrap_or_default();
        let field = |key: &str| (key == "metadata.name").then_some(&*node.object.key.name);
        !(expressions.is_empty() && fields.is_empty())
            && expressions.iter().all(|requirement| requirement.holds(node.object.index.label(&requirement.key)))
            && fields.iter().all(|requirement| requirement.holds(field(&requirement.key)))
    }

    /// The one value that the label must have, if that is all that the term asks for.
    pub(crate) fn only(&self, label: &str) -> Option<&str> {
        match (self.match_expressions.as_deref()?, self.match_fields.as_deref().unwrap_or_default()) {
            ([one], []) if one.key == label && one.operator == "In" => match one.values.as_deref()? {
                [value] => Some(value),
                _ => None,
            },
            _ => None,
        }
    }
}

impl Requirement {
    fn holds(&self, value: Option<&str>) -> bool {
        let values = self.values.as_deref().unwrap_or_default();
        let listed = value.is_some_and(|value| values.iter().any(|one| one == value));
        let number = |text: &str| text.parse::<i64>().ok();
        let bound = values.first().and_then(|text| number(text));
        match self.operator.as_str() {
            "In" => listed,
            "NotIn" => !listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            "Gt" => value.and_then(number).zip(bound).is_some_and(|(value, bound)| value > bound),
            "Lt" => value.and_then(number).zip(bound).is_some_and(|(value, bound)| value < bound),
            _ => false,
        }
    }
}
