//! Pulls Spin applications. One layer maps routes to programs and programs to files. The files are separate layers, or
//! are stored in archives.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use super::{Pull, PullError};
use crate::archive::{Archive, ArchiveError, FILES_MAX, LIMITS};
use crate::manifest::{Defaults, Descriptor, SPIN_ARCHIVE, clean, hex_of};
use crate::store::{Files, Parts};

/// Routes that an application may have, and so programs: a request is compared with one after the other. One with more is
/// refused.
const ROUTES_MAX: usize = 500;

/// Spin's own lock file, as far as it is of use here.
#[derive(Deserialize)]
struct LockedApp {
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    #[serde(default)]
    triggers: Vec<Trigger>,
    components: Vec<Component>,
}

#[derive(Deserialize)]
struct Variable {
    default: Option<String>,
}

/// What a component needs that stands in front of it. Spin composes it with that when it pushes the application, and leaves
/// the need in the lock file.
const MIDDLEWARE: &str = "middleware";

/// What starts a component.
#[derive(Deserialize)]
struct Trigger {
    #[serde(default)]
    id: String,
    trigger_type: String,
    /// Of HTTP: a `component`, and a `route` that is a text unless it is private.
    #[serde(default)]
    trigger_config: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Component {
    id: String,
    source: Source,
    env: BTreeMap<String, String>,
    /// Its variables. Their values may name those of the application.
    config: BTreeMap<String, String>,
    files: Vec<ContentPath>,
    /// Programs that it has not been composed with.
    dependencies: BTreeMap<String, IgnoredAny>,
    /// The same of programs that requests pass on their way to it.
    trigger_dependencies: BTreeMap<String, IgnoredAny>,
    host_requirements: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
struct Source {
    digest: Option<String>,
}

/// A file of a component.
#[derive(Deserialize)]
struct ContentPath {
    /// Below the root that the component sees.
    path: String,
    /// What is in it, in base64 without padding, if that is little. Then it need not be a layer.
    inline: Option<String>,
    digest: Option<String>,
}

impl Pull<'_> {
    /// Has the programs of a Spin application in the store, and their files if there are any.
    pub(super) async fn application(
        &mut self,
        programs: &[Descriptor],
        application: Descriptor,
        layers: Vec<Descriptor>,
    ) -> Result<Parts, PullError> {
        let LockedApp { variables, triggers, components } = self.configuration(&application).await?;
        let name = self.name.to_owned();
        let refused = |found| PullError::NotWasm { name: name.clone(), found };
        let bytes = programs.iter().fold(0_u64, |bytes, program| bytes.saturating_add(program.size));
        if bytes > LIMITS.unpacked_bytes {
            let max = LIMITS.unpacked_bytes;
            return Err(refused(format!(
                "the programs of its Spin application total {bytes} bytes; the limit is {max}"
            )));
        }
        let (mut all, mut files) = (Vec::new(), Vec::new());
        for (component, routes) in served(&triggers, components).map_err(refused)? {
            let mut parts = self.bare(component.program(programs).map_err(refused)?).await?;
            parts.defaults = Defaults { env: component.env(&variables), routes, ..Defaults::default() };
            all.push(parts);
            files.push(component.files);
        }
        let with_files: Vec<usize> = (0..files.len()).filter(|number| !files[*number].is_empty()).collect();
        if !with_files.is_empty() {
            let (scratch, paths) = self.fetched(&layers).await?;
            let fetched: Vec<_> = layers.iter().cloned().zip(paths).collect();
            let packed = self.unpack(scratch, move |dir| {
                let own = dir.join("own");
                pack(&files, contents(fetched, dir)?, &own)?;
                Archive::open(vec![own], LIMITS)
            });
            let (archive, scratch) = packed.await?;
            let program = self.store.path(&all[0].program);
            let unpacked = self.files(scratch, archive, &[layers, vec![application]].concat(), program).await?;
            for number in with_files {
                all[number].files = Some(Files { below: Some(number.to_string()), ..unpacked.clone() });
            }
        }
        let mut all = all.into_iter();
        let first = all.next().expect("an application without a routed program was rejected earlier");
        Ok(Parts { others: all.collect(), ..first })
    }
}

/// The components that can be asked something, and their routes; there is at least one. The only one of an application
/// without HTTP has none, and is a program like any other. An error says what is in the way.
fn served(triggers: &[Trigger], mut components: Vec<Component>) -> Result<Vec<(Component, Vec<String>)>, String> {
    if components.len() == 1 && triggers.iter().all(|trigger| trigger.trigger_type != "http") {
        return Ok(components.into_iter().map(|only| (only, Vec::new())).collect());
    }
    // Of equal routes the last one counts, as for Spin.
    let mut routes = BTreeMap::new();
    for Trigger { id, trigger_type, trigger_config: config } in triggers {
        let refused = |why: &str| format!("the trigger `{id}` of its Spin application {why}");
        if trigger_type != "http" {
            return Err(refused(&format!("has the unsupported type `{trigger_type}`")));
        }
        if config["executor"]["type"] == "wagi" {
            return Err(refused("is for Wagi: build its component for `wasi:http`"));
        }
        let component = config["component"]
            .as_str()
            .ok_or_else(|| refused("has no component: `static_response` is not supported"))?;
        // One that is private has no text.
        if let Some(route) = config["route"].as_str() {
            routes.insert(route, component);
        }
    }
    if routes.len() > ROUTES_MAX {
        return Err(format!("its Spin application has {} routes; the limit is {ROUTES_MAX}", routes.len()));
    }
    let mut by_component: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (route, component) in routes {
        by_component.entry(component).or_default().push(route.to_owned());
    }
    // What is private could be asked by the others alone, and those that want to are refused.
    components.retain(|component| by_component.contains_key(component.id.as_str()));
    if components.is_empty() {
        return Err("its Spin application has no route to a component".to_owned());
    }
    let with_routes = components.into_iter().map(|component| {
        component.check()?;
        let routes = by_component.remove(component.id.as_str()).unwrap_or_default();
        Ok((component, routes))
    });
    with_routes.collect()
}

impl Component {
    /// An error says what it needs that is not here.
    fn check(&self) -> Result<(), String> {
        let Self { id, dependencies, trigger_dependencies, host_requirements, .. } = self;
        if let Some(name) = dependencies.keys().chain(trigger_dependencies.keys()).next() {
            return Err(format!(
                "its component `{id}` is not composed with `{name}`; `spin registry push` can compose them"
            ));
        }
        match host_requirements.iter().find(|(what, how)| *how != "optional" && *what != MIDDLEWARE) {
            Some((what, _)) => Err(format!("its component `{id}` needs Spin's `{what}`, which no node provides")),
            None => Ok(()),
        }
    }

    /// Its layer; components may share one.
    fn program(&self, programs: &[Descriptor]) -> Result<Descriptor, String> {
        let found = match programs {
            [only] => Some(only),
            _ => programs.iter().find(|layer| self.source.digest.as_ref() == Some(&layer.digest)),
        };
        found.cloned().ok_or_else(|| format!("the program of its component `{}` is not among its layers", self.id))
    }

    /// Its environment, and its variables, which `wasi:config` tells from there. One whose value somebody else has to give is
    /// not among them.
    fn env(&self, variables: &BTreeMap<String, Variable>) -> Vec<(String, String)> {
        let own = self.env.iter().map(|(name, value)| (name.clone(), value.clone()));
        own.chain(self.config.iter().filter_map(|(name, text)| Some((name.clone(), resolve(text, variables)?))))
            .collect()
    }
}

/// Puts variables into a text that names them as `{{ name }}`; `None` if one of them has no value.
fn resolve(text: &str, variables: &BTreeMap<String, Variable>) -> Option<String> {
    let mut pieces = text.split("{{");
    let mut resolved = pieces.next()?.to_owned();
    for piece in pieces {
        let (name, rest) = piece.split_once("}}")?;
        resolved.push_str(variables.get(name.trim())?.default.as_ref()?);
        resolved.push_str(rest);
    }
    Some(resolved)
}

/// What is in a file, or in several.
struct Content {
    at: PathBuf,
    /// The first of these files, if there is one yet.
    seen: Option<String>,
}

/// What lies in layers, by digest: each is a file or an archive of files.
fn contents(layers: Vec<(Descriptor, PathBuf)>, dir: &Path) -> Result<BTreeMap<String, Content>, ArchiveError> {
    let (mut found, mut limits, mut files) = (BTreeMap::new(), LIMITS, FILES_MAX);
    for (number, (layer, at)) in layers.into_iter().enumerate() {
        if layer.media_type == SPIN_ARCHIVE {
            let unpacked = dir.join(format!("unpacked-{number}"));
            let size = Archive::open(vec![at], limits)?.unpack(Path::new(""), &unpacked)?;
            limits.unpacked_bytes = limits.unpacked_bytes.saturating_sub(size);
            find(&unpacked, &mut found, &mut files)?;
        } else {
            found.insert(layer.digest, Content { at, seen: None });
        }
    }
    Ok(found)
}

/// Adds the files in a directory. Archives may have so many more of them together, directories included.
fn find(dir: &Path, found: &mut BTreeMap<String, Content>, more: &mut usize) -> Result<(), ArchiveError> {
    for entry in fs::read_dir(dir)? {
        let (at, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
        let too_many = || ArchiveError::Image(format!("its archives have more than {FILES_MAX} files"));
        *more = more.checked_sub(1).ok_or_else(too_many)?;
        if kind.is_dir() {
            find(&at, found, more)?;
        } else if kind.is_file() {
            let mut hash = Sha256::new();
            io::copy(&mut File::open(&at)?, &mut hash)?;
            found.insert(hex_of(&hash.finalize()), Content { at, seen: None });
        }
    }
    Ok(())
}

/// Makes one archive of the files of all components, so that they are unpacked with the same care as others: those of each in
/// a directory that is its number.
fn pack(
    components: &[Vec<ContentPath>],
    mut contents: BTreeMap<String, Content>,
    at: &Path,
) -> Result<(), ArchiveError> {
    let mut archive = Builder::new(File::create(at)?);
    // A file with holes would get a form that is not read.
    archive.sparse(false);
    let inlined = at.with_extension("inline");
    let files = components.iter().enumerate().flat_map(|(number, files)| files.iter().map(move |file| (number, file)));
    for (number, ContentPath { path, inline, digest }) in files {
        let refused = |why: &str| ArchiveError::Image(format!("its file `{}` {why}", path.escape_debug()));
        let path = clean(path);
        if path.is_empty() || path.contains('\0') {
            return Err(refused("has an invalid name"));
        }
        let path = format!("{number}/{path}");
        if let Some(text) = inline {
            fs::write(&inlined, STANDARD_NO_PAD.decode(text).map_err(|_| refused("is not valid base64"))?)?;
            archive.append_file(path, &mut File::open(&inlined)?)?;
        } else if let Some(content) = digest.as_ref().and_then(|digest| contents.get_mut(digest)) {
            // One layer may be many files, which are not to take more of the disk.
            if let Some(first) = &content.seen {
                let mut header = Header::new_gnu();
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                archive.append_link(&mut header, path, first)?;
            } else {
                archive.append_file(&path, &mut File::open(&content.at)?)?;
                content.seen = Some(path);
            }
        } else {
            return Err(refused("is not among its layers"));
        }
    }
    archive.into_inner()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_have_so_many_files_together() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        for name in ["a/b", "c"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let (mut found, mut more) = (BTreeMap::new(), 5);
        find(dir.path(), &mut found, &mut more).unwrap();
        assert_eq!((found.len(), more), (2, 2));
        assert!(find(dir.path(), &mut found, &mut more).is_err());
    }
}
