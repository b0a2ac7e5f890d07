//! The variables of an application and its components, and the templates that refer to them.

use std::collections::{BTreeMap, BTreeSet};

use dhow_runtime_contract::SpinComponent;

/// The prefix of the environment variables that set an application's variables.
pub const VARIABLE_PREFIX: &str = "SPIN_VARIABLE_";
/// The total size of a component's variables, and the size of any other filled template: the size of a Secret. A
/// container with more does not start.
const VALUES_BYTES_MAX: usize = 1 << 20;

/// The reason that a template cannot be filled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VariableError {
    /// Required variables have no value.
    #[error("{}", missing(.0))]
    Missing(Vec<String>),
    /// A template refers to a variable that the application does not have.
    #[error("the variable `{0}` is not declared in the application's `[variables]`")]
    Undeclared(String),
    /// A template is malformed.
    #[error("a template has `{{{{` without `}}}}`")]
    Unclosed,
    /// The result exceeds the limit.
    #[error("its variables are larger than {VALUES_BYTES_MAX} bytes")]
    TooLarge,
}

fn missing(names: &[String]) -> String {
    let list = |each: fn(&str) -> String| names.iter().map(|name| each(name)).collect::<Vec<_>>().join(", ");
    let quoted = list(|name| format!("`{name}`"));
    let settings = list(environment_name);
    match names {
        [_] => format!("the required variable {quoted} has no value; set the environment variable {settings}"),
        _ => format!("the required variables {quoted} have no value; set the environment variables {settings}"),
    }
}

fn environment_name(variable: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", variable.to_ascii_uppercase())
}

/// The variables of one component, with their values.
pub struct Variables {
    application: BTreeMap<String, Option<String>>,
    own: BTreeMap<String, String>,
}

impl Variables {
    /// Fills the variables of `component` from a container's environment and the application's defaults.
    pub fn new(component: &SpinComponent, environment: &[(String, String)]) -> Result<Self, VariableError> {
        let given: BTreeMap<&str, &String> = environment.iter().map(|(name, value)| (name.as_str(), value)).collect();
        let application = component.application_variables.iter().map(|(name, default)| {
            (name.clone(), given.get(environment_name(name).as_str()).copied().or(default.as_ref()).cloned())
        });
        let mut variables = Self { application: application.collect(), own: BTreeMap::new() };
        let mut missing = BTreeSet::new();
        let mut bytes = 0;
        for (name, template) in &component.variables {
            match component.overrides.get(name).map_or_else(|| variables.fill(template), |value| Ok(value.clone())) {
                Ok(value) => {
                    bytes += value.len();
                    if bytes > VALUES_BYTES_MAX {
                        return Err(VariableError::TooLarge);
                    }
                    variables.own.insert(name.clone(), value);
                }
                Err(VariableError::Missing(names)) => missing.extend(names),
                Err(error) => return Err(error),
            }
        }
        if missing.is_empty() { Ok(variables) } else { Err(VariableError::Missing(missing.into_iter().collect())) }
    }

    /// The variables of a program without a manifest: one for each environment variable with [`VARIABLE_PREFIX`].
    pub fn from_environment(environment: &[(String, String)]) -> Self {
        let own = environment.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(VARIABLE_PREFIX)?.to_ascii_lowercase(), value.clone()))
        });
        Self { application: BTreeMap::new(), own: own.collect() }
    }

    /// The variables that the component may read.
    pub fn own(&self) -> &BTreeMap<String, String> {
        &self.own
    }

    /// The total size of all values.
    pub fn bytes(&self) -> usize {
        self.application.values().flatten().chain(self.own.values()).map(String::len).sum()
    }

    /// Replaces each `{{ name }}` with the value of the application's variable. Values are not scanned again.
    pub fn fill(&self, template: &str) -> Result<String, VariableError> {
        let mut filled = String::new();
        let mut missing = BTreeSet::new();
        for (text, name) in parse(template)? {
            filled.push_str(text);
            if let Some(name) = name {
                match self.application.get(name).ok_or_else(|| VariableError::Undeclared(name.to_owned()))? {
                    Some(value) => filled.push_str(value),
                    None => drop(missing.insert(name.to_owned())),
                }
            }
            if filled.len() > VALUES_BYTES_MAX {
                return Err(VariableError::TooLarge);
            }
        }
        if missing.is_empty() { Ok(filled) } else { Err(VariableError::Missing(missing.into_iter().collect())) }
    }
}

/// The names of the variables that a template refers to.
pub fn references(template: &str) -> Result<Vec<&str>, VariableError> {
    Ok(parse(template)?.into_iter().filter_map(|(_, name)| name).collect())
}

/// Splits a template into pieces of literal text, each with the name of the variable that follows it.
fn parse(mut template: &str) -> Result<Vec<(&str, Option<&str>)>, VariableError> {
    let mut pieces = Vec::new();
    while let Some((text, rest)) = template.split_once("{{") {
        let (name, rest) = rest.split_once("}}").ok_or(VariableError::Unclosed)?;
        pieces.push((text, Some(name.trim())));
        template = rest;
    }
    pieces.push((template, None));
    Ok(pieces)
}

/// Whether `name` consists of words of lowercase letters and digits, joined by single underscores, and starts with a
/// letter.
pub fn is_variable_name(name: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    name.starts_with(|first: char| first.is_ascii_lowercase()) && name.split('_').all(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs<T: FromIterator<(String, String)>>(pairs: &[(&str, &str)]) -> T {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn component(variables: &[(&str, &str)]) -> SpinComponent {
        let declared = [("who", Some("you")), ("token", None), ("api_key", None)];
        SpinComponent {
            variables: pairs(variables),
            application_variables: declared.map(|(name, default)| (name.to_owned(), default.map(str::to_owned))).into(),
            ..SpinComponent::default()
        }
    }

    #[test]
    fn templates_are_filled_from_the_environment_and_then_from_defaults() {
        let large = "x".repeat(VALUES_BYTES_MAX / 2 + 1);
        for (template, environment, expected) in [
            ("plain }}", &[][..], Ok("plain }}")),
            ("hello {{ who }}{{who}}!", &[], Ok("hello youyou!")),
            ("{{ who }}", &[("SPIN_VARIABLE_WHO", "me")], Ok("me")),
            ("{{ who }}", &[("SPIN_VARIABLE_WHO", "")], Ok("")),
            ("{{ who }}", &[("SPIN_VARIABLE_WHO", "{{ token }}")], Ok("{{ token }}")),
            ("{{ who }}", &[("WHO", "me"), ("SPIN_VARIABLE_who", "me")], Ok("you")),
            ("{{ api_key }}", &[], Err("`api_key` has no value; set the environment variable SPIN_VARIABLE_API_KEY")),
            ("{{ token }}{{ api_key }}", &[], Err("variables `api_key`, `token` have no value")),
            ("{{ other }}", &[("SPIN_VARIABLE_OTHER", "x")], Err("`other` is not declared")),
            ("{{ who", &[], Err("has `{{` without `}}`")),
            ("{{ who }}{{ who }}", &[("SPIN_VARIABLE_WHO", &large)], Err("larger than 1048576 bytes")),
        ] {
            let found = Variables::new(&component(&[("v", template)]), &pairs::<Vec<_>>(environment));
            match (found, expected) {
                (Ok(found), Ok(value)) => assert_eq!(*found.own(), pairs(&[("v", value)]), "{template}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{template}: {error}"),
                (found, _) => panic!("{template}: {:?}", found.map(|found| found.own)),
            }
        }
        let both = component(&[("a", "{{ who }}"), ("b", "{{ who }}")]);
        let found = Variables::new(&both, &pairs::<Vec<_>>(&[("SPIN_VARIABLE_WHO", &large)]));
        assert_eq!(found.err(), Some(VariableError::TooLarge));
    }

    #[test]
    fn an_override_replaces_the_template() {
        let component = SpinComponent { overrides: pairs(&[("v", "{{ x")]), ..component(&[("v", "{{ token }}")]) };
        assert_eq!(*Variables::new(&component, &[]).unwrap().own(), pairs(&[("v", "{{ x")]));
    }

    #[test]
    fn names_are_lowercase_words() {
        assert!(["a", "a1", "a_1", "db_url_2"].into_iter().all(is_variable_name));
        assert!(!["", "1a", "_a", "a_", "a__b", "A", "a-b", "é"].into_iter().any(is_variable_name));
    }
}
