//! Creates or updates one object from its manifest.
//!
//! Implements client-side apply like `kubectl`, with a byte-identical annotation, so that both tools can manage the
//! same object. The manifest is stored with the object; a field or list entry that a later manifest omits is removed,
//! and fields set by other clients are kept.

use crate::kube::{Discovery, Resource, Session, name_of};
use crate::output;
use anyhow::bail;
use dhow_api::patch::{Versions, three_way};
use dhow_api::schema::table;
use dhow_cli_core::{goform, secret};
use dhow_client::{ClientError, Method, PatchType};
use serde_json::{Map, Value as Tree};

pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Maximum attempts of a write that conflicts with those of other clients.
const ATTEMPTS_MAX: u32 = 5;

/// How much is done.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DryRun {
    /// Apply the changes.
    None,
    /// Do not send the changes.
    Client,
    /// Send the changes, but do not persist them.
    Server,
}

impl DryRun {
    fn query(self) -> String {
        format!("fieldManager=dhow&fieldValidation=Strict{}", if self == Self::Server { "&dryRun=All" } else { "" })
    }

    /// Sends a patch, as far as this mode allows.
    pub(crate) async fn patch(
        self,
        session: &Session,
        path: &str,
        kind: PatchType,
        patch: &Tree,
    ) -> Result<Tree, ClientError> {
        match self {
            Self::None => session.client.patch(path, kind, patch).await,
            Self::Client => session.client.get(path).await,
            Self::Server => session.client.patch(&format!("{path}?dryRun=All"), kind, patch).await,
        }
    }

    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }
}

/// Applies one manifest, and returns the line to print.
pub(crate) async fn apply_one(
    session: &Session,
    discovery: &Discovery,
    manifest: &Tree,
    dry_run: DryRun,
) -> anyhow::Result<String> {
    let (resource, namespace, name) = locate(session, discovery, manifest)?;
    let namespace = namespace.as_str();
    let path = resource.path(Some(namespace), Some(name));
    let wanted = with_last_applied(manifest, resource.namespaced.then_some(namespace));
    let done = |what: &str| Ok(format!("{} {what}{}", resource.label(name), dry_run.suffix()));
    let mut attempt = 1;
    loop {
        let answer = match session.client.get(&path).await {
            Err(err) if err.is(404) && dry_run == DryRun::Client => Ok("created"),
            Err(err) if err.is(404) => {
                let path = format!("{}?{}", resource.path(Some(namespace), None), dry_run.query());
                session.client.create(&path, &wanted).await.map(|_| "created")
            }
            Err(err) => Err(err),
            Ok(current) => update(session, resource, &path, DesiredObject { wanted: &wanted, dry_run }, &current).await,
        };
        match answer {
            // Somebody was faster: created it (409 AlreadyExists) or changed it (409 Conflict).
            Err(err) if err.is(409) && attempt < ATTEMPTS_MAX => attempt += 1,
            answer => return done(answer?),
        }
    }
}

/// Applies one manifest by server-side apply, and returns the line to print.
pub(crate) async fn apply_on_server(
    session: &Session,
    discovery: &Discovery,
    manifest: &Tree,
    dry_run: DryRun,
    query: &str,
) -> anyhow::Result<String> {
    let (resource, namespace, name) = locate(session, discovery, manifest)?;
    let dry = if dry_run == DryRun::Server { "&dryRun=All" } else { "" };
    let path = format!("{}?{query}&fieldValidation=Strict{dry}", resource.path(Some(&namespace), Some(name)));
    let body = ("application/apply-patch+yaml", as_yaml(manifest).into());
    match session.client.json(Method::PATCH, &path, Some(body)).await {
        Ok(_) => Ok(format!("{} serverside-applied{}", resource.label(name), dry_run.suffix())),
        Err(err) if err.is(409) => {
            bail!("{err}\nhint: remove these fields from the manifest, or use --force-conflicts")
        }
        Err(err) => Err(err.into()),
    }
}

/// Writes JSON that means the same as YAML, which forbids some characters and takes others for line breaks.
fn as_yaml(manifest: &Tree) -> String {
    let mut text = String::new();
    for c in manifest.to_string().chars() {
        if matches!(c, '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}') {
            let escape = format!("\\u{:04x}", u32::from(c));
            text.push_str(&escape);
        } else {
            text.push(c);
        }
    }
    text
}

/// Returns the type, namespace and name of a manifest.
fn locate<'a>(
    session: &Session,
    discovery: &'a Discovery,
    manifest: &'a Tree,
) -> anyhow::Result<(&'a Resource, String, &'a str)> {
    let resource = discovery.of(manifest)?;
    let name = name_of(manifest);
    if name.is_empty() {
        bail!("`metadata.name` is missing");
    }
    let namespace = match manifest["metadata"]["namespace"].as_str() {
        named if resource.namespaced => session.scope.of(named)?,
        _ => &session.namespace,
    };
    Ok((resource, namespace.to_owned(), name))
}

/// The desired state of an object.
#[derive(Clone, Copy)]
struct DesiredObject<'a> {
    wanted: &'a Tree,
    dry_run: DryRun,
}

/// Patches an object to what is wanted, and says what became of it.
async fn update(
    session: &Session,
    resource: &Resource,
    path: &str,
    DesiredObject { wanted, dry_run }: DesiredObject<'_>,
    current: &Tree,
) -> Result<&'static str, ClientError> {
    let last_applied = current["metadata"]["annotations"][LAST_APPLIED].as_str();
    if last_applied.is_none() {
        output::note(format!(
            "warning: {} was not created by apply: fields that its manifest omits are kept this time",
            resource.label(name_of(current))
        ));
    }
    let mut original = last_applied.and_then(|text| serde_json::from_str(text).ok()).unwrap_or(Tree::Null);
    let mut wanted = wanted.clone();
    [&mut original, &mut wanted].into_iter().for_each(secret::encode_string_data);
    // A kind that the schema table does not have takes JSON merge patches only, as upstream's custom resources do.
    let known = table().by_kind(&resource.api_version(), &resource.kind);
    let kind = if known.is_some() { PatchType::Strategic } else { PatchType::Merge };
    let patch = three_way(Versions { original: &original, wanted: &wanted, current }, known.map(|of| of.name));
    if patch.as_object().is_none_or(Map::is_empty) {
        return Ok("unchanged");
    }
    if dry_run == DryRun::Client {
        return Ok("configured");
    }
    let new = session.client.patch(&format!("{path}?{}", dry_run.query()), kind, &patch).await?;
    // Some patches come to nothing, as one that takes a default away.
    Ok(if new == *current { "unchanged" } else { "configured" })
}

/// The manifest in its namespace, with its own text in an annotation.
fn with_last_applied(manifest: &Tree, namespace: Option<&str>) -> Tree {
    let mut wanted = manifest.clone();
    if let Some(namespace) = namespace {
        wanted["metadata"]["namespace"] = Tree::from(namespace);
    }
    if !wanted["metadata"]["annotations"].is_object() {
        wanted["metadata"]["annotations"] = Tree::Object(Map::new());
    }
    // A manifest that was read back from a server carries an older text, which would grow with each turn.
    if let Some(annotations) = wanted["metadata"]["annotations"].as_object_mut() {
        annotations.shift_remove(LAST_APPLIED);
    }
    let text = goform::json(&wanted);
    wanted["metadata"]["annotations"][LAST_APPLIED] = Tree::String(text + "\n");
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_server_side_apply_keeps_every_character() {
        let text = "a\u{85}b \u{2028} c \u{2029} \u{1}\u{7f}\u{9f}\u{feff}\u{fffe}\u{ffff}\t\n\\é😀";
        let manifest = json!({"data": {"a": text}});
        assert_eq!(dhow_yaml::document(&as_yaml(&manifest)).unwrap().root.to_tree(), manifest);
    }

    #[test]
    fn the_annotation_is_what_kubectl_writes() {
        let manifest =
            json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "c"}, "data": {"a": "<b>"}});
        let wanted = with_last_applied(&manifest, Some("shop"));
        let text = wanted["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap();
        let expected = r#"{"apiVersion":"v1","data":{"a":"\u003cb\u003e"},"kind":"ConfigMap","metadata":{"annotations":{},"name":"c","namespace":"shop"}}"#;
        assert_eq!(text, format!("{expected}\n"));
        assert_eq!(with_last_applied(&wanted, Some("shop")), wanted);
    }
}
