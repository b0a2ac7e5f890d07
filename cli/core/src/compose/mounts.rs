//! Converts volumes, bind mounts, secrets and configs.

use super::convert::Context;
use super::node::{Node, Report};
use super::shared::SharedVolume;
use super::{Entry, FILE_BYTES_MAX, Listing, Project, Reader, VOLUME_ANNOTATION, anonymous, object_name};
use crate::run::extras::claim_spec;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_types::ColdSort;
use serde_json::{Value as Tree, json};
use std::path::Path;

/// Maximum number of files and directories in a bind mount. It also ends a loop of links. More are an error.
const BIND_ENTRIES_MAX: usize = 1000;

/// The volumes of one service's Pod.
#[derive(Default)]
pub(super) struct Mounts {
    /// `volumes` of the Pod.
    pub(super) volumes: Vec<Tree>,
    /// `volumeMounts` of the container.
    pub(super) mounts: Vec<Tree>,
    /// The claims, Secrets and ConfigMaps to create.
    pub(super) objects: Vec<Tree>,
    /// The kinds and names of those that must exist already.
    pub(super) required: Vec<(&'static str, String)>,
    /// The volumes that other projects can have too.
    pub(super) shared: Vec<SharedVolume>,
    /// The `emptyDir`s that stand for anonymous volumes.
    pub(super) anonymous: Vec<anonymous::Volume>,
}

impl Mounts {
    pub(super) fn of(context: &Context<'_>, name: &str, service: &Node<'_>) -> Self {
        let mut mounts = Self::default();
        let mut volumes = service.get("volumes").items();
        // Named volumes get their names first: programs find SQLite databases and buckets by them.
        volumes.cold_sort_by_key(|entry| entry.raw()["type"] != "volume" || entry.raw()["source"].is_null());
        for entry in &volumes {
            if mounts.add_volume(context, name, entry).is_none() {
                entry.skip();
            }
        }
        for entry in service.get("tmpfs").items() {
            let Some(text) = entry.required_text() else { continue };
            if text.contains(':') {
                entry.error("options are not supported: use `volumes` with `type: tmpfs` and `tmpfs.size`");
            }
            mounts.add("tmpfs", json!({"emptyDir": {"medium": "Memory"}}), json!({"mountPath": text}));
        }
        for section in ["secrets", "configs"] {
            for entry in service.get(section).items() {
                mounts.add_file(context, section, &entry);
            }
        }
        mounts
    }

    fn add_volume(&mut self, context: &Context<'_>, service: &str, entry: &Node<'_>) -> Option<()> {
        let target = entry.get("target").required_text()?;
        let mut mount = json!({"mountPath": target, "readOnly": entry.get("read_only").flag().filter(|set| *set)});
        let last_segment = target.rsplit('/').next().unwrap_or_default();
        let kind = entry.get("type");
        match (kind.required_text()?.as_str(), entry.get("source").text()) {
            ("volume", Some(source)) => {
                let definition = declared(context, "volumes", &source, entry)?;
                let (claim, is_external) = identity(&definition, &source);
                if is_external || definition.get("name").is_set() {
                    self.shared.push(SharedVolume {
                        name: given_name(&definition, &source),
                        claim: claim.clone(),
                        is_external,
                    });
                }
                if is_external {
                    self.required.push(("PersistentVolumeClaim", claim.clone()));
                } else {
                    let mut object = context.object("PersistentVolumeClaim", &claim, None);
                    object["metadata"]["annotations"][VOLUME_ANNOTATION] = json!(given_name(&definition, &source));
                    object["spec"] = claim_spec();
                    self.objects.push(object);
                }
                mount["subPath"] = json!(entry.get("volume").get("subpath").text());
                self.add(&source, json!({"persistentVolumeClaim": {"claimName": claim}}), mount);
            }
            ("volume", None) => {
                // Its options are checked like those of a named volume.
                entry.get("volume");
                self.anonymous.push(anonymous::Volume { index: self.volumes.len(), target: target.clone() });
                self.add(last_segment, json!({"emptyDir": {}}), mount);
            }
            ("tmpfs", None) => {
                let size = entry.get("tmpfs").get("size").bytes().map(|size| size.to_canonical());
                self.add(last_segment, json!({"emptyDir": {"medium": "Memory", "sizeLimit": size}}), mount);
            }
            ("bind", Some(source)) => {
                entry.get("bind").get("create_host_path").ignore("a bind mount is a copy of existing files");
                let files = copy(context.read, &context.project.directory, Path::new(&source))
                    .inspect_err(|why| {
                        entry.error(format!("{why}; bind mounts are copied, so use a named volume for data"))
                    })
                    .ok()?;
                if mount["readOnly"].is_null() {
                    entry.warn("mounted as a read-only copy, which `up` refreshes; add `:ro` to accept that");
                }
                let name = format!("{}.bind-{}", object_name(service), self.mounts.len());
                let is_secret = files.iter().any(|(path, _)| is_env_file(if path.is_empty() { &source } else { path }));
                let mut object = context.object(if is_secret { "Secret" } else { "ConfigMap" }, &name, Some(service));
                let mut items = Vec::new();
                for (number, (path, bytes)) in files.iter().enumerate() {
                    let key = format!("file-{number}");
                    set_content(&mut object, &key, bytes);
                    if path.is_empty() {
                        mount["subPath"] = json!(key);
                    } else {
                        items.push(json!({"key": key, "path": path}));
                    }
                }
                mount["readOnly"] = json!(true);
                self.objects.push(object);
                let volume = match is_secret {
                    true => json!({"secret": {"secretName": name, "items": items}}),
                    false => json!({"configMap": {"name": name, "items": items}}),
                };
                self.add(last_segment, volume, mount);
            }
            _ => {
                kind.error("expected `volume`, `bind` with a source, or `tmpfs` without one");
                return None;
            }
        }
        Some(())
    }

    /// Mounts one entry of `secrets` or `configs`.
    fn add_file(&mut self, context: &Context<'_>, section: &str, entry: &Node<'_>) -> Option<()> {
        let target = entry.get("target").text();
        let source = entry.get("source").required_text()?;
        let definition = declared(context, section, &source, entry)?;
        let (name, is_external) = identity(&definition, &source);
        let has_variables = !is_external && definition.get("file").text().is_some_and(|path| is_env_file(&path));
        let items = json!([{"key": source, "path": source}]);
        let (kind, volume) = match section == "secrets" || has_variables {
            true => ("Secret", json!({"secret": {"secretName": name, "items": items}})),
            false => ("ConfigMap", json!({"configMap": {"name": name, "items": items}})),
        };
        if is_external {
            self.required.push((kind, name));
        } else {
            let mut object = context.object(kind, &name, None);
            set_content(
                &mut object,
                &source,
                &content(context, &definition).inspect_err(|why| definition.error(why)).ok()?,
            );
            self.objects.push(object);
        }
        self.add(&source, volume, json!({"mountPath": target, "subPath": source, "readOnly": true}));
        Some(())
    }

    /// Adds a mount, and its volume under the first free name.
    fn add(&mut self, name: &str, mut volume: Tree, mut mount: Tree) {
        volume["name"] = json!(object_name(name));
        let is_mounted_again = volume["emptyDir"].is_null() && self.volumes.contains(&volume);
        if !is_mounted_again {
            let mut numbers = self.volumes.len()..;
            while self.volumes.iter().any(|known| known["name"] == volume["name"]) {
                volume["name"] = json!(format!("volume-{}", numbers.next().unwrap_or_default()));
            }
            self.volumes.push(volume.clone());
        }
        mount["name"] = volume["name"].take();
        self.mounts.push(mount);
    }
}

/// Returns a top-level volume, secret, config or network, or reports that it is missing.
pub(super) fn declared<'a>(context: &Context<'a>, section: &str, name: &str, user: &Node<'_>) -> Option<Node<'a>> {
    let all = context.root.get(section);
    if all.raw().get(name).is_none() {
        user.error(format!("`{name}` is not defined in the top-level `{section}`"));
        return None;
    }
    let definition = all.get(name);
    if let Some(expected) =
        [("volumes", "local"), ("networks", "bridge")].iter().find(|it| it.0 == section).map(|it| it.1)
    {
        definition
            .get("driver")
            .parse(&format!("`{expected}`, the only supported driver"), |it| (it == expected).then_some(()));
    }
    context.used.borrow_mut().push(definition.clone());
    Some(definition)
}

/// Returns the kinds and names of the objects that the files declare as `external`, whether or not a service uses them.
/// Each also appears under the name that it had if `up` created it earlier.
pub fn external_objects(project: &Project) -> Vec<(&'static str, String)> {
    let report = Report::default();
    let root = Node::root(&project.model, &report);
    let mut found = Vec::new();
    for (section, kind) in [("volumes", "PersistentVolumeClaim"), ("secrets", "Secret"), ("configs", "ConfigMap")] {
        for (key, definition) in root.get(section).entries() {
            if let (name, true) = identity(&definition, key) {
                found.extend([(kind, object_name(&name)), (kind, name)]);
            }
        }
    }
    found
}

/// Returns the name of a definition's object, and whether it exists already.
fn identity(definition: &Node<'_>, key: &str) -> (String, bool) {
    let name = given_name(definition, key);
    let is_external = definition.get("external").flag().unwrap_or(false);
    (if is_external && dhow_api::validate::is_subdomain(&name) { name } else { object_name(&name) }, is_external)
}

fn given_name(definition: &Node<'_>, key: &str) -> String {
    definition.get("name").text().unwrap_or_else(|| key.to_owned())
}

fn content(context: &Context<'_>, definition: &Node<'_>) -> Result<Vec<u8>, String> {
    match ["file", "environment", "content"].map(|key| definition.get(key).text()) {
        [Some(path), None, None] => match (context.read)(Path::new(&path)).map_err(|why| format!("{path}: {why}"))? {
            Entry::File(bytes) => Ok(bytes),
            Entry::Missing => Err(format!("{path}: no such file")),
            Entry::Directory(_) => Err(format!("{path}: is a directory, not a file")),
        },
        [None, Some(name), None] => {
            let value = context.project.environment.get(&name);
            value.map(|value| value.clone().into_bytes()).ok_or(format!("the variable `{name}` is not set"))
        }
        [None, None, Some(text)] => Ok(text.into_bytes()),
        _ => Err("needs exactly one of `file`, `environment`, `content` and `external`".to_owned()),
    }
}

fn set_content(object: &mut Tree, key: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        _ if object["kind"] == "Secret" => object["data"][key] = json!(STANDARD.encode(bytes)),
        Ok(text) => object["data"][key] = json!(text),
        Err(_) => object["binaryData"][key] = json!(STANDARD.encode(bytes)),
    }
}

/// Returns whether a path names a file of variables, such as `.env`, `.env.local` or `db.env`.
fn is_env_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.starts_with(".env") || name.rsplit_once('.').is_some_and(|(_, extension)| extension == "env")
}

/// Reads the files of a bind mount, with their relative paths. That of a single file is empty. Symbolic links must
/// stay within the project or the mounted directory.
fn copy(read: Reader<'_>, project: &Path, source: &Path) -> Result<Vec<(String, Vec<u8>)>, String> {
    let real_path = |path| if let Ok(Entry::Directory(listing)) = read(path) { Some(listing.real_path) } else { None };
    let allowed = [project, source].map(real_path);
    let is_allowed = |target: &Path| allowed.iter().flatten().any(|root| target.starts_with(root));
    let mut files = Vec::new();
    let mut pending = vec![String::new()];
    let mut entries = 0;
    let mut size = 0;
    while let Some(relative) = pending.pop() {
        let path = if relative.is_empty() { source.to_owned() } else { source.join(&relative) };
        match read(&path).map_err(|why| format!("{}: {why}", path.display()))? {
            Entry::Missing => return Err(format!("{}: no such file or directory", path.display())),
            Entry::Directory(Listing { names, links, .. }) => {
                if let Some((name, _)) = links.iter().find(|(_, target)| !is_allowed(target)) {
                    return Err(format!(
                        "{}: is a symbolic link that leads out of the project",
                        path.join(name).display()
                    ));
                }
                entries += names.len();
                pending.extend(names.iter().rev().map(|name| Path::new(&relative).join(name).display().to_string()));
            }
            Entry::File(bytes) => {
                size += bytes.len();
                files.push((relative, bytes));
            }
        }
        if entries > BIND_ENTRIES_MAX || size > FILE_BYTES_MAX {
            return Err(format!("{}: has more than 1 MiB or {BIND_ENTRIES_MAX} entries", source.display()));
        }
    }
    if files.is_empty() {
        return Err(format!("{}: has no files", source.display()));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_mount_follows_no_link_out_of_the_project() {
        for (target, is_copied) in [("/project/file", true), ("/mounted/file", true), ("/project-2/key", false)] {
            let read = |path: &Path| {
                let names = vec!["link".to_owned()];
                let links = vec![("link".to_owned(), target.into())];
                let listing = Listing { names, real_path: path.to_owned(), links };
                Ok(if path.ends_with("link") { Entry::File(Vec::new()) } else { Entry::Directory(listing) })
            };
            assert_eq!(copy(&read, Path::new("/project"), Path::new("/mounted")).is_ok(), is_copied, "{target}");
        }
    }
}
