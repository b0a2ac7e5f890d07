//! Parses one page of a list. Most of the time of a diagnosis is spent here, so unused parts are skipped as text.

use crate::kinds::{Form, Kind};
use crate::snapshot::Gap;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::Revision;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::error::Error;

type Fields<'a> = BTreeMap<String, &'a RawValue>;

#[derive(Default)]
pub struct Page {
    /// The token of the next page; empty on the last one.
    pub next: String,
    pub(crate) trees: Vec<Tree>,
    pub(crate) objects: Vec<Object>,
}

#[derive(Deserialize)]
struct List<'a> {
    metadata: Tree,
    #[serde(borrow)]
    items: Option<Vec<Fields<'a>>>,
}

impl Page {
    pub fn parse(kind: &Kind, version: &str, json: &[u8]) -> Result<Self, Gap> {
        Self::read(kind, version, json).map_err(|error| Gap::Failed(format!("invalid response: {error}")))
    }

    fn read(kind: &Kind, version: &str, json: &[u8]) -> Result<Self, Box<dyn Error>> {
        let list: List<'_> = serde_json::from_slice(json)?;
        let (api_version, resource) = match kind.group {
            "" => (version.to_owned(), kind.plural.to_owned()),
            group => (format!("{group}/{version}"), format!("{}.{group}", kind.plural)),
        };
        let api_version = to_raw_value(&api_version)?;
        let kind_name = to_raw_value(kind.name)?;
        let mut page = Self { next: meta::text(&list.metadata, "continue").to_owned(), ..Self::default() };
        for item in list.items.unwrap_or_default() {
            let mut metadata: Fields<'_> = serde_json::from_str(item.get("metadata").ok_or("no metadata")?.get())?;
            metadata.remove("managedFields");
            let trimmed = to_raw_value(&metadata)?;
            let mut item: Fields<'_> = item;
            for (field, value) in [("apiVersion", &api_version), ("kind", &kind_name), ("metadata", &trimmed)] {
                item.insert(field.to_owned(), value);
            }
            let json = serde_json::to_vec(&item)?;
            if kind.form != Form::Viewed {
                page.trees.push(serde_json::from_slice(&json)?);
            }
            if matches!(kind.form, Form::Viewed | Form::Both) {
                let text = |field| metadata.get(field).map_or(Ok(String::new()), |raw| serde_json::from_str(raw.get()));
                // Without a resource only the metadata is parsed, and not the whole object for its field selectors.
                let key = Key::new("", text("namespace")?, text("name")?);
                let mut object = Object::restore(key, Revision(1), json.into())?;
                object.key.resource = resource.as_str().into();
                page.objects.push(object);
            }
        }
        Ok(page)
    }
}
