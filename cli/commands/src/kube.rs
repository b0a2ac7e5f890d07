//! Shared code of the client commands: the connection, resource type lookup and manifest loading.

use crate::{output, paths};
use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use dhow_cli_core::words::Scope;
pub(crate) use dhow_cli_core::words::{checked_name, targets};
use dhow_cli_core::{selector, yaml};
pub(crate) use dhow_client::escape;
use dhow_client::{Client, Kubeconfig, Overrides, resource_path};
use dhow_types::ColdSort as _;
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// Options that every verb takes.
#[derive(Args, Clone, Default)]
pub(crate) struct Global {
    /// Path to the kubeconfig file [default: $KUBECONFIG, or the file written by `dhow up`]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context to use [default: its current-context]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Impersonate this user
    #[arg(long = "as", id = "as", global = true, value_name = "USER")]
    pub(crate) as_user: Option<String>,
    /// Give the impersonated user this group; can be repeated
    #[arg(long = "as-group", id = "as-group", global = true, value_name = "GROUP")]
    pub(crate) as_groups: Vec<String>,
    /// The namespace to use [default: the kubeconfig's namespace]
    #[arg(short, long, global = true, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// The keys of a server's configuration file, without secrets.
    #[arg(skip)]
    pub(crate) options: Option<String>,
}

/// A connected client and the namespace that the user means.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    /// The same, and whether the command line says so.
    pub(crate) scope: Scope,
}

impl Global {
    /// Reads the kubeconfig and runs its credential plugin; nothing is sent yet.
    pub(crate) fn session(&self) -> anyhow::Result<Session> {
        let warn = |text: String| output::note(format!("warning: {text}"));
        let Self { context, as_user, as_groups, .. } = self.clone();
        let client = self.read_kubeconfig()?.client(Overrides { context, as_user, as_groups }, warn)?;
        let scope = match self.namespace.as_ref().filter(|name| !name.is_empty()) {
            Some(given) => Scope::Given(checked_name("namespace", given.clone())?),
            None => Scope::Default(checked_name("namespace", client.namespace().to_owned())?),
        };
        client.on_warning(warn);
        Ok(Session { client, namespace: scope.name().to_owned(), scope })
    }

    pub(crate) fn read_kubeconfig(&self) -> anyhow::Result<Kubeconfig> {
        if let Some(path) = &self.kubeconfig {
            return Ok(Kubeconfig::read(path)?);
        }
        let named = std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty());
        let mut usual = Vec::new();
        if named.is_none() {
            usual.push(paths::kubeconfig(&paths::data_dir()?));
            // Only for a named context: the current one of kubectl is often a cluster that this command is not meant for.
            let home = std::env::var_os("HOME").filter(|_| self.context.as_ref().is_some_and(|name| !name.is_empty()));
            usual.extend(home.map(|home| Path::new(&home).join(".kube/config")));
        }
        Ok(Kubeconfig::find(named, &usual)?)
    }
}

/// A kind of object as the server announces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
    pub(crate) plural: String,
    pub(crate) namespaced: bool,
    names: Vec<String>,
    categories: Vec<String>,
}

impl Resource {
    /// `v1`, `apps/v1`.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The path of the collection, or of one object; `None` for the namespace means all namespaces.
    pub(crate) fn path(&self, namespace: Option<&str>, name: Option<&str>) -> String {
        let namespace = namespace.filter(|_| self.namespaced);
        resource_path(&self.group, &self.version, &self.plural, namespace, name)
    }

    /// `pod`, `deployment.apps`.
    pub(crate) fn singular(&self) -> String {
        let singular = self.kind.to_lowercase();
        if self.group.is_empty() { singular } else { format!("{singular}.{}", self.group) }
    }

    /// `deployment.apps/web`, as `kubectl` names objects in its messages.
    pub(crate) fn label(&self, name: &str) -> String {
        format!("{}/{name}", self.singular())
    }

    /// An object with the kind that its list says of all items, in the usual place at the front.
    pub(crate) fn typed(&self, item: Tree) -> Tree {
        let mut tree = serde_json::json!({"apiVersion": self.api_version(), "kind": self.kind});
        if let (Some(target), Tree::Object(fields)) = (tree.as_object_mut(), item) {
            target.extend(fields);
        }
        tree
    }

    fn answers_to(&self, word: &str) -> bool {
        let (name, group) = match word.split_once('.') {
            Some((name, group)) => (name, Some(group)),
            None => (word, None),
        };
        let group_fits =
            group.is_none_or(|group| group == self.group || group == format!("{}.{}", self.version, self.group));
        group_fits && self.names.iter().any(|own| own == name)
    }
}

/// All kinds that the server offers, in all versions, the preferred ones first.
pub(crate) struct Discovery(Vec<Resource>);

impl Discovery {
    /// Asks the server.
    pub(crate) async fn fetch(client: &Client) -> anyhow::Result<Self> {
        let mut resources = Vec::new();
        for path in ["/api", "/apis"] {
            let tree = client.get_as(path, DISCOVERY).await.context("discovering the server's API resources")?;
            resources.extend(items(&tree).iter().flat_map(read_group));
        }
        Ok(Self(resources))
    }

    /// Each kind in one version.
    pub(crate) fn preferred(&self) -> impl Iterator<Item = &Resource> {
        let mut seen = BTreeSet::new();
        self.0.iter().filter(move |resource| seen.insert((&resource.group, &resource.plural)))
    }

    /// The kind that a word such as `po`, `pods`, `deployment.apps` means.
    pub(crate) fn find(&self, word: &str) -> anyhow::Result<&Resource> {
        let lower = word.to_lowercase();
        self.0
            .iter()
            .find(|resource| resource.answers_to(&lower))
            .with_context(|| format!("the server has no resource type `{word}`"))
    }

    /// The kinds that a word means: those of a category such as `all`, or a comma-separated list.
    pub(crate) fn find_all(&self, words: &str) -> anyhow::Result<Vec<&Resource>> {
        let mut found = Vec::new();
        for word in words.split(',') {
            let members: Vec<&Resource> =
                self.preferred().filter(|resource| resource.categories.iter().any(|own| own == word)).collect();
            if members.is_empty() {
                found.push(self.find(word)?);
            } else {
                found.extend(members);
            }
        }
        Ok(found)
    }

    /// Returns every kind in every version.
    pub(crate) fn resources(&self) -> &[Resource] {
        &self.0
    }

    /// The kind of a manifest.
    pub(crate) fn of(&self, tree: &Tree) -> anyhow::Result<&Resource> {
        let text = |field: &str| {
            tree[field].as_str().filter(|text| !text.is_empty()).with_context(|| format!("a manifest has no `{field}`"))
        };
        let api_version = text("apiVersion")?;
        let kind = text("kind")?;
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.0
            .iter()
            .find(|own| own.group == group && own.version == version && own.kind == kind)
            .with_context(|| format!("the server has no kind `{kind}` in `{api_version}`"))
    }
}

fn read_group(group: &Tree) -> Vec<Resource> {
    let name = group["metadata"]["name"].as_str().unwrap_or_default();
    group["versions"].as_array().into_iter().flatten().flat_map(|version| read_version(name, version)).collect()
}

fn read_version(group: &str, version: &Tree) -> Vec<Resource> {
    let list = |tree: &Tree| -> Vec<String> {
        tree.as_array().into_iter().flatten().filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    let name = version["version"].as_str().unwrap_or_default();
    version["resources"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|resource| {
            let plural = resource["resource"].as_str().unwrap_or_default().to_owned();
            let kind = resource["responseKind"]["kind"].as_str().unwrap_or_default().to_owned();
            let mut names = list(&resource["shortNames"]);
            names.extend([plural.clone(), kind.to_lowercase()]);
            names.extend(resource["singularResource"].as_str().map(str::to_owned));
            Resource {
                group: group.to_owned(),
                version: name.to_owned(),
                kind,
                plural,
                namespaced: resource["scope"] == "Namespaced",
                names,
                categories: list(&resource["categories"]),
            }
        })
        .collect()
}

/// The items of a list.
pub(crate) fn items(list: &Tree) -> &[Tree] {
    list["items"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// An object's name.
pub(crate) fn name_of(tree: &Tree) -> &str {
    tree["metadata"]["name"].as_str().unwrap_or_default()
}

/// A pod's name as given, or the first pod that an object's selector selects.
pub(crate) async fn pod_name(session: &Session, word: &str) -> anyhow::Result<String> {
    let Some((kind, name)) = word.split_once('/') else { return Ok(checked_name("resource", word.to_owned())?) };
    let name = &checked_name("resource", name.to_owned())?;
    let discovery = Discovery::fetch(&session.client).await?;
    let resource = discovery.find(kind)?;
    if resource.plural == "pods" {
        return Ok(name.clone());
    }
    let owner = session.client.get(&resource.path(Some(&session.namespace), Some(name))).await?;
    let Some(selector) = selector::of_pods(&owner) else { bail!("{} selects no pods", resource.label(name)) };
    let selector = escape(&selector.to_string());
    let pods = resource_path("", "v1", "pods", Some(&session.namespace), None);
    let path = format!("{pods}?labelSelector={selector}");
    let pods = session.client.get(&path).await?;
    let running = items(&pods).iter().find(|pod| pod["status"]["phase"] == "Running");
    let pod = running.or(items(&pods).first()).with_context(|| format!("{} has no pods", resource.label(name)))?;
    if items(&pods).len() > 1 {
        output::note(format!("Found {} pods, using pod/{}", items(&pods).len(), name_of(pod)));
    }
    Ok(name_of(pod).to_owned())
}

/// Reads the manifests of files, directories (their `.yaml`, `.yml` and `.json` files, by name) or `-`.
pub(crate) fn manifests(paths: &[PathBuf]) -> anyhow::Result<Vec<Tree>> {
    let mut trees = Vec::new();
    for path in paths {
        if path == Path::new("-") {
            let reading = "reading manifests from standard input";
            let mut bytes = Vec::new();
            std::io::stdin().read_to_end(&mut bytes).context(reading)?;
            let text = dhow_types::decode_text(&bytes).context(reading)?;
            documents(&text, "standard input", &mut trees)?;
            continue;
        }
        for file in files(path)? {
            let text = dhow_files::read_user_text(&file)
                .with_context(|| format!("reading the manifest `{}`", file.display()))?;
            documents(&text, &file.display().to_string(), &mut trees)?;
        }
    }
    Ok(trees)
}

pub(crate) fn is_manifest(file: &Path) -> bool {
    file.extension().is_some_and(|ext| ["yaml", "yml", "json"].iter().any(|known| ext == *known))
}

fn files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).with_context(|| format!("reading the directory `{}`", path.display()))? {
        found.push(entry.with_context(|| format!("reading the directory `{}`", path.display()))?.path());
    }
    found.retain(|file| is_manifest(file));
    found.cold_sort();
    if found.is_empty() {
        bail!("the directory `{}` contains no .yaml, .yml or .json file", path.display());
    }
    Ok(found)
}

fn documents(text: &str, origin: &str, trees: &mut Vec<Tree>) -> anyhow::Result<()> {
    let found = yaml::read(text).map_err(|err| anyhow!("document {} of {origin}: {err}", err.document))?;
    for (index, tree) in found.into_iter().enumerate() {
        match tree {
            Tree::Null => {} // an empty document, as after a trailing `---`
            Tree::Object(_) if tree["kind"] == "List" => trees.extend(items(&tree).iter().cloned()),
            Tree::Object(_) if dhow_cli_core::compose::is_compose_file(&tree) => bail!(
                "{origin} is a Compose file, not a manifest\nhint: run it with `dhow compose -f {origin} up`, or \
                 print its manifests with `dhow compose -f {origin} convert`"
            ),
            Tree::Object(_) => trees.push(tree),
            _ => bail!("document {} of {origin}: a manifest must be a map with `apiVersion` and `kind`", index + 1),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_may_have_any_version_and_words_mean_the_preferred_one() {
        let version = |name: &str, kinds: &[&str]| {
            let resource = |kind: &&str| {
                serde_json::json!({"resource": format!("{}s", kind.to_lowercase()), "responseKind": {"kind": kind},
                    "scope": "Namespaced", "categories": ["routes"]})
            };
            serde_json::json!({"version": name, "resources": kinds.iter().map(resource).collect::<Vec<_>>()})
        };
        let versions = [version("v1", &["Http"]), version("v1alpha2", &["Http", "Tcp"])];
        let group = serde_json::json!({"metadata": {"name": "example.com"}, "versions": versions});
        let all = Discovery(read_group(&group));
        for (version, kind, known) in
            [("v1", "Http", true), ("v1alpha2", "Http", true), ("v1alpha2", "Tcp", true), ("v1", "Tcp", false)]
        {
            let manifest = serde_json::json!({"apiVersion": format!("example.com/{version}"), "kind": kind});
            assert_eq!(all.of(&manifest).map(|found| found.version.as_str()).ok(), known.then_some(version));
        }
        let versions = |words| -> Vec<String> {
            all.find_all(words).unwrap().iter().map(|found| format!("{} {}", found.plural, found.version)).collect()
        };
        assert_eq!(versions("https,tcps"), ["https v1", "tcps v1alpha2"]);
        assert_eq!(versions("routes"), ["https v1", "tcps v1alpha2"]);
    }

    #[test]
    fn documents_are_split_and_lists_unpacked() {
        let mut trees = Vec::new();
        documents("---\nkind: A\n---\n---\nkind: List\nitems: [{kind: B}, {kind: C}]\n", "x", &mut trees).unwrap();
        let kinds: Vec<_> = trees.iter().map(|tree| tree["kind"].as_str().unwrap()).collect();
        assert_eq!(kinds, ["A", "B", "C"]);
        let octal = "apiVersion: v1\nkind: Pod\nspec: {volumes: [{name: '07', configMap: {defaultMode: 0644}}]}\n";
        documents(octal, "x", &mut trees).unwrap();
        let volume = serde_json::json!({"name": "07", "configMap": {"defaultMode": 420}});
        assert_eq!(trees.last().unwrap()["spec"]["volumes"][0], volume);
        for bad in ["kind: A\n---\n- b\n", "kind: A\n---\nb: c: d\n"] {
            let err = documents(bad, "web.yaml", &mut trees).unwrap_err();
            assert!(err.to_string().starts_with("document 2 of web.yaml"), "{err}");
        }
    }
}
