//! Output formats for `-o`.

use crate::kube::{Resource, name_of};
use crate::output;
use anyhow::{Context as _, bail};
use dhow_cli_core::columns::Columns;
use dhow_cli_core::goform;
use dhow_cli_core::jsonpath::Template;
use dhow_cli_core::yaml;
use serde_json::{Value as Tree, json};

/// The forms by name, for errors.
const KNOWN: &str = "wide, yaml, json, name, jsonpath=TEMPLATE, jsonpath-as-json=TEMPLATE, jsonpath-file=FILE, \
                     custom-columns=HEADER:PATH,…, custom-columns-file=FILE";

/// The value of `-o`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum OutputFormat {
    /// The server's table with all its columns.
    Wide,
    /// The objects themselves.
    Objects(ObjectFormat),
}

/// An output format that is rendered from whole objects.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ObjectFormat {
    /// YAML.
    Yaml,
    /// JSON.
    Json,
    /// `pod/web`
    Name,
    /// A template's text.
    JsonPath(Template),
    /// A template's results as JSON.
    JsonPathAsJson(Template),
    /// A table whose columns are paths.
    Columns(Columns),
}

impl OutputFormat {
    /// Reads the value of `-o`; a file that it names is read at once.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let (name, argument) = text.split_once('=').unwrap_or((text, ""));
        let argument = || match argument {
            "" => bail!("the output format `{name}` needs an argument: expected one of {KNOWN}"),
            argument => Ok(argument),
        };
        let file = || {
            let path = argument()?;
            dhow_files::read_user_text(path).with_context(|| format!("reading `{path}`"))
        };
        Ok(Self::Objects(match name {
            "wide" => return Ok(Self::Wide),
            "yaml" => ObjectFormat::Yaml,
            "json" => ObjectFormat::Json,
            "name" => ObjectFormat::Name,
            "jsonpath" => ObjectFormat::JsonPath(Template::parse(argument()?)?),
            "jsonpath-file" => ObjectFormat::JsonPath(Template::parse(&file()?)?),
            "jsonpath-as-json" => ObjectFormat::JsonPathAsJson(Template::parse(argument()?)?),
            "custom-columns" => ObjectFormat::Columns(Columns::parse(argument()?)?),
            "custom-columns-file" => ObjectFormat::Columns(Columns::parse_file(&file()?)?),
            _ => bail!("unknown output format `{text}`: expected one of {KNOWN}"),
        }))
    }
}

/// Whether a table gets its heading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heading {
    /// Above the first row.
    Shown,
    /// Not at all.
    Hidden,
}

/// Whether to print a single object or a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrintScope {
    /// The one object that was asked for by its name.
    Object,
    /// A `List` of them.
    List,
}

impl ObjectFormat {
    /// Shows what was found.
    pub(crate) fn show(&self, found: &[(&Resource, Tree)], whole: PrintScope, heading: Heading) -> anyhow::Result<()> {
        let tree = || match found {
            [(_, object)] if whole == PrintScope::Object => object.clone(),
            found => {
                let items: Vec<_> = found.iter().map(|(_, object)| object).collect();
                json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": items})
            }
        };
        match self {
            Self::Yaml => output::write_all(yaml::write(&for_people(tree())).as_bytes()),
            Self::Json => output::document(&goform::json_pretty(&for_people(tree()))),
            Self::Name => {
                found.iter().for_each(|(resource, object)| output::line(resource.label(name_of(object))));
            }
            Self::JsonPath(template) => output::write_all(template.text(&tree())?.as_bytes()),
            Self::JsonPathAsJson(template) => output::write_all(template.json(&tree())?.as_bytes()),
            Self::Columns(columns) => {
                let mut rows: Vec<_> = (heading == Heading::Shown).then(|| columns.heading()).into_iter().collect();
                for (_, object) in found {
                    rows.push(columns.row(object)?);
                }
                output::table(&rows);
            }
        }
        Ok(())
    }
}

/// The objects without the account of who has written which field, which is longer than most objects: as `kubectl` shows
/// them.
fn for_people(mut tree: Tree) -> Tree {
    for item in tree.get_mut("items").and_then(Tree::as_array_mut).into_iter().flatten() {
        *item = for_people(item.take());
    }
    if let Some(metadata) = tree.get_mut("metadata").and_then(Tree::as_object_mut) {
        metadata.shift_remove("managedFields");
    }
    tree
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_told_who_wrote_each_field() {
        let object = json!({"metadata": {"name": "a", "managedFields": [{}]}, "data": {"managedFields": "x"}});
        let shown = json!({"metadata": {"name": "a"}, "data": {"managedFields": "x"}});
        assert_eq!(for_people(json!({"items": [object.clone()]}))["items"][0], shown);
        assert_eq!(for_people(object), shown);
    }

    #[test]
    fn forms_are_known_by_name() {
        let objects = |form| OutputFormat::Objects(form);
        assert_eq!(OutputFormat::parse("wide").unwrap(), OutputFormat::Wide);
        assert_eq!(OutputFormat::parse("json").unwrap(), objects(ObjectFormat::Json));
        assert_eq!(
            OutputFormat::parse("jsonpath={.a}=").unwrap(),
            objects(ObjectFormat::JsonPath(Template::parse("{.a}=").unwrap()))
        );
        for (text, expected) in [
            ("toml", "unknown output format `toml`: expected one of wide, yaml"),
            ("jsonpath", "the output format `jsonpath` needs an argument"),
            ("jsonpath={.a", "the jsonpath template `{.a`: unclosed action"),
            ("jsonpath-file=/nowhere/at/all", "reading `/nowhere/at/all`"),
            ("custom-columns=A", "expected HEADER:PATH, got `A`"),
        ] {
            let err = format!("{:#}", OutputFormat::parse(text).unwrap_err());
            assert!(err.starts_with(expected), "{err}");
        }
    }
}
