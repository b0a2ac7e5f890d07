//! Builds the patch for `set image`, which updates container images in a Pod or a Pod template.

use serde_json::{Value as Tree, json};
use std::str::FromStr;

/// `CONTAINER=IMAGE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The container's name; `*` means all.
    container: String,
    image: String,
}

/// Why nothing is changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// A word is of another form.
    #[error("`{0}` is not of the form CONTAINER=IMAGE")]
    Form(String),
    /// The object has no containers.
    #[error("it has no containers")]
    NoContainers,
    /// None of the containers has this name.
    #[error("unable to find container named \"{0}\"; it has {1}")]
    NoContainer(String, String),
}

impl FromStr for Change {
    type Err = ImageError;

    fn from_str(text: &str) -> Result<Self, ImageError> {
        match text.split_once('=') {
            Some((container, image)) if !container.is_empty() && !image.is_empty() => {
                Ok(Self { container: container.to_owned(), image: image.to_owned() })
            }
            _ => Err(ImageError::Form(text.to_owned())),
        }
    }
}

/// The strategic merge patch that gives an object these images; nothing if it has them.
pub fn patch(object: &Tree, changes: &[Change]) -> Result<Option<Tree>, ImageError> {
    let is_template = object["spec"]["template"]["spec"].is_object();
    let spec = if is_template { &object["spec"]["template"]["spec"] } else { &object["spec"] };
    let mut lists = json!({});
    let mut names = Vec::new();
    for list in ["containers", "initContainers"] {
        for container in spec[list].as_array().into_iter().flatten() {
            let name = container["name"].as_str().unwrap_or_default();
            names.push(name);
            let change = changes.iter().rev().find(|change| change.container == name || change.container == "*");
            if let Some(change) = change.filter(|change| container["image"] != *change.image) {
                if lists[list].is_null() {
                    lists[list] = json!([]);
                }
                if let Some(entries) = lists[list].as_array_mut() {
                    entries.push(json!({"name": name, "image": change.image}));
                }
            }
        }
    }
    if names.is_empty() {
        return Err(ImageError::NoContainers);
    }
    if let Some(unknown) =
        changes.iter().find(|change| change.container != "*" && !names.contains(&change.container.as_str()))
    {
        return Err(ImageError::NoContainer(unknown.container.clone(), names.join(", ")));
    }
    let is_same = lists.as_object().is_none_or(serde_json::Map::is_empty);
    Ok((!is_same)
        .then(|| if is_template { json!({"spec": {"template": {"spec": lists}}}) } else { json!({"spec": lists}) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_containers_with_another_image_are_in_the_patch() {
        let spec = json!({"containers": [{"name": "a", "image": "x:1"}, {"name": "b", "image": "y:1"}], "initContainers": [{"name": "i", "image": "x:1"}]});
        let deployment = json!({"spec": {"template": {"spec": spec}}});
        for (object, words, expected) in [
            (
                &deployment,
                &["a=x:2"][..],
                Ok(json!({"spec": {"template": {"spec": {"containers": [{"name": "a", "image": "x:2"}]}}}})),
            ),
            (&json!({"spec": spec}), &["i=z"], Ok(json!({"spec": {"initContainers": [{"name": "i", "image": "z"}]}}))),
            (&deployment, &["a=x:1"], Ok(Tree::Null)),
            (
                &deployment,
                &["*=x:1"],
                Ok(json!({"spec": {"template": {"spec": {"containers": [{"name": "b", "image": "x:1"}]}}}})),
            ),
            (&deployment, &["c=x"], Err("unable to find container named \"c\"; it has a, b, i")),
            (&json!({"spec": {}}), &["a=x"], Err("it has no containers")),
        ] {
            let changes: Vec<Change> = words.iter().map(|word| word.parse().unwrap()).collect();
            let found = patch(object, &changes).map(Option::unwrap_or_default).map_err(|err| err.to_string());
            assert_eq!(found, expected.map_err(str::to_owned), "{words:?}");
        }
        for bad in ["a", "=x", "a="] {
            assert!(bad.parse::<Change>().is_err(), "{bad}");
        }
    }
}
