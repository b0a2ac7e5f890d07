//! The flags by which commands select objects: by name, manifest, label or field.

use crate::kube::{Discovery, Resource, Session, checked_name, escape, items, manifests, name_of, targets};
use crate::output;
use anyhow::{Context as _, bail};
use dhow_api::{Tree, meta};
use std::path::{Path, PathBuf};

#[derive(Default, clap::Args)]
pub(crate) struct Files {
    /// A manifest file, a directory of them, or `-` for standard input
    #[arg(short = 'f', long = "filename", value_name = "PATH")]
    pub(crate) paths: Vec<PathBuf>,
    /// Also read the subdirectories of --filename
    #[arg(short = 'R', long, requires = "paths")]
    recursive: bool,
}

/// The objects that a command changes.
#[derive(clap::Args)]
pub(crate) struct Selection {
    #[command(flatten)]
    files: Files,
    /// Select the objects of the given type by their labels
    #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "paths")]
    selector: Option<String>,
    /// Select them by their fields
    #[arg(long, value_name = "FIELDS", conflicts_with = "paths")]
    field_selector: Option<String>,
    /// Select all objects of the given type
    #[arg(long)]
    all: bool,
    /// Select in all namespaces
    #[arg(short = 'A', long, conflicts_with = "paths")]
    all_namespaces: bool,
}

pub(crate) struct Target<'a> {
    pub(crate) resource: &'a Resource,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// It was found in a list, so it is no error if it has gone since.
    pub(crate) is_listed: bool,
}

impl Target<'_> {
    pub(crate) fn path(&self) -> String {
        self.resource.path(Some(&self.namespace), Some(&self.name))
    }

    pub(crate) fn collection(&self) -> String {
        self.resource.path(Some(&self.namespace), None)
    }

    pub(crate) fn label(&self) -> String {
        self.resource.label(&self.name)
    }
}

impl Files {
    pub(crate) fn read(&self) -> anyhow::Result<Vec<Tree>> {
        let mut paths = Vec::new();
        for path in &self.paths {
            if self.recursive && path.is_dir() {
                walk(path, &mut paths).with_context(|| format!("reading the directory `{}`", path.display()))?;
            } else {
                paths.push(path.clone());
            }
        }
        manifests(&paths)
    }

    pub(crate) fn targets<'a>(&self, session: &Session, discovery: &'a Discovery) -> anyhow::Result<Vec<Target<'a>>> {
        let mut found = Vec::new();
        for tree in &self.read()? {
            let name = checked_name("resource", name_of(tree).to_owned())?;
            let resource = discovery.of(tree)?;
            let namespace = match tree["metadata"]["namespace"].as_str() {
                named if resource.namespaced => session.scope.of(named)?,
                _ => &session.namespace,
            };
            found.push(Target { resource, namespace: namespace.to_owned(), name, is_listed: false });
        }
        Ok(found)
    }
}

/// Adds the manifests below a directory, by name. Follows no link to a directory, which could form a loop.
fn walk(dir: &Path, found: &mut Vec<PathBuf>) -> std::io::Result<()> {
    let entries = std::fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    for path in entries.collect::<Result<std::collections::BTreeSet<_>, _>>()? {
        if path.is_dir() && !path.is_symlink() {
            walk(&path, found)?;
        } else if crate::kube::is_manifest(&path) {
            found.push(path);
        }
    }
    Ok(())
}

impl Selection {
    /// Finds the objects that `words` and the flags select. `verb` is what happens to them, for messages.
    pub(crate) async fn find<'a>(
        &self,
        words: &[String],
        verb: &str,
        session: &Session,
        discovery: &'a Discovery,
    ) -> anyhow::Result<Vec<Target<'a>>> {
        let mut found = self.files.targets(session, discovery)?;
        match (self.files.paths.is_empty(), words) {
            (true, _) => {}
            (false, []) if found.is_empty() && !self.all => bail!("no objects passed to {verb}"),
            (false, []) => return Ok(found),
            (false, _) => bail!("specify either names or --filename"),
        }
        let [labels, fields] =
            [&self.selector, &self.field_selector].map(|text| text.as_deref().unwrap_or_default().trim());
        // An empty selector, as an unset shell variable gives, must not select everything.
        let is_filtered = !labels.is_empty() || !fields.is_empty();
        for (word, name) in targets(words)? {
            for resource in discovery.find_all(&word)? {
                match name.clone() {
                    Some(_) if is_filtered || self.all_namespaces => {
                        bail!("a name cannot be combined with a selector or --all-namespaces")
                    }
                    Some(name) => {
                        found.push(Target { resource, namespace: session.namespace.clone(), name, is_listed: false })
                    }
                    None if is_filtered || self.all => {
                        let path = resource.path((!self.all_namespaces).then_some(session.namespace.as_str()), None);
                        let path = format!("{path}?labelSelector={}&fieldSelector={}", escape(labels), escape(fields));
                        found.extend(items(&session.client.get(&path).await?).iter().map(|item| {
                            let namespace = meta::namespace(item).to_owned();
                            let name = name_of(item).to_owned();
                            Target { resource, namespace, name, is_listed: true }
                        }));
                    }
                    None => bail!("specify the {} to {verb}, or use --all or --selector", resource.plural),
                }
            }
        }
        if found.is_empty() {
            output::note("No resources found");
        }
        Ok(found)
    }
}
