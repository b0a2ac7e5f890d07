//! Loads the program of a component, of its dependencies and of its middleware, from a file or a URL.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dhow_runtime_contract::bundle::{self, Inherits};
use serde::Deserialize;
use toml::{Table, Value};

use super::manifest::{AppManifest, Component, Source};
use crate::IMAGE_BYTES_MAX;
use crate::manifest::digest_of;

/// An entry of `dependencies` or `dependencies.middleware`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Dependency {
    path: Option<String>,
    url: Option<String>,
    digest: Option<String>,
    component: Option<String>,
    package: Option<String>,
    version: Option<String>,
    #[serde(rename = "registry")]
    _registry: Option<String>,
    export: Option<String>,
    inherit_configuration: Option<Inheritance>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a boolean or a list of keys")]
enum Inheritance {
    All(bool),
    Only(Vec<String>),
}

/// The component's program, bundled with its dependencies and middleware if it has any.
pub(super) async fn program(root: &Path, component: &Component, manifest: &AppManifest) -> Result<Bytes, String> {
    let own = load_component(root, component).await?;
    let mut loaded = Vec::new();
    for (name, entry) in &component.dependencies {
        let dependency = load_dependency(
            root,
            (name, entry),
            component.dependencies_inherit_configuration,
            &component.build,
            manifest,
        )
        .await;
        loaded.push((name, dependency.map_err(|problem| format!("dependency `{name}`: {problem}"))?));
    }
    let mut chain = Vec::new();
    for (number, entry) in (1..).zip(&component.middleware) {
        let in_entry = |problem| format!("middleware {number}: {problem}");
        if !entry.is_table() || entry.get("export").is_some() {
            return Err(in_entry("it must be a table without `export`, such as `{ path = \"auth.wasm\" }`".to_owned()));
        }
        chain
            .push(load_dependency(root, ("middleware", entry), None, &Table::new(), manifest).await.map_err(in_entry)?);
    }
    if loaded.is_empty() && chain.is_empty() {
        return Ok(own);
    }
    let dependencies = loaded.iter().map(|(name, (wasm, export, inherits))| bundle::Dependency {
        name,
        export: export.as_deref(),
        inherits: inherits.clone(),
        wasm,
    });
    let middleware = chain.iter().map(|(wasm, _, inherits)| bundle::Middleware { inherits: inherits.clone(), wasm });
    Ok(bundle::with_dependencies(&own, &Vec::from_iter(dependencies), &Vec::from_iter(middleware)).into())
}

/// A dependency's program, the name of its export, and what it inherits.
async fn load_dependency(
    root: &Path,
    (name, entry): (&str, &Value),
    all_inherit: Option<bool>,
    build: &Table,
    manifest: &AppManifest,
) -> Result<(Bytes, Option<String>, Inherits), String> {
    let entry: Dependency = match entry {
        Value::String(version) => Dependency { version: Some(version.clone()), ..Dependency::default() },
        _ => entry.clone().try_into().map_err(|error: toml::de::Error| error.to_string().trim_end().to_owned())?,
    };
    let inherits = match (entry.inherit_configuration, all_inherit) {
        (Some(_), Some(_)) => return Err("`dependencies_inherit_configuration` is set as well; keep one".to_owned()),
        (Some(Inheritance::All(true)), _) | (_, Some(true)) => Inherits::All,
        (Some(Inheritance::Only(keys)), _) => Inherits::Only(keys),
        _ => Inherits::Only(Vec::new()),
    };
    let wasm = match (entry.path, entry.url.zip(entry.digest), entry.component, entry.version) {
        (Some(path), None, None, None) => load(root, &Source::Path(path), build).await?,
        (None, Some((url, digest)), None, None) => download(&url, &digest).await?,
        (None, None, Some(id), None) => match manifest.components.get(&id) {
            Some(other) if other.dependencies.is_empty() => load_component(root, other).await?,
            Some(_) => return Err(format!("the component `{id}` has dependencies of its own")),
            None => return Err(format!("there is no component `{id}`")),
        },
        (None, None, None, Some(version)) => {
            return Err(no_packages(entry.package.as_deref().unwrap_or(name), &version));
        }
        _ => return Err("it needs exactly one of `path`, `component`, and `url` with `digest`".to_owned()),
    };
    Ok((wasm, entry.export, inherits))
}

async fn load_component(root: &Path, component: &Component) -> Result<Bytes, String> {
    load(root, component.source.as_ref().ok_or("it has no `source`")?, &component.build).await
}

async fn load(root: &Path, source: &Source, build: &Table) -> Result<Bytes, String> {
    match source {
        Source::Path(path) => {
            super::read(&newest_build(root, path), IMAGE_BYTES_MAX).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => format!("`{path}` does not exist{}", build_hint(root, build)),
                _ => format!("reading `{path}` failed: {error}"),
            })
        }
        Source::Url { url, digest } => download(url, digest).await,
        Source::Package { package, version, .. } => Err(no_packages(package, version)),
    }
}

/// Rust has renamed the target `wasm32-wasi`, so a current build of an old application is in another directory.
fn newest_build(root: &Path, path: &str) -> PathBuf {
    let named = root.join(path);
    let renamed = root.join(path.replace("/wasm32-wasi/", "/wasm32-wasip1/"));
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    if modified(&renamed) > modified(&named) { renamed } else { named }
}

fn build_hint(root: &Path, build: &Table) -> String {
    let commands: Vec<&str> = match build.get("command") {
        Some(Value::Array(commands)) => commands.iter().filter_map(Value::as_str).collect(),
        Some(Value::String(command)) => vec![command.as_str()],
        _ => return String::new(),
    };
    if commands.iter().any(|command| command.split([' ', '=']).any(|word| word == "wasm32-wasi")) {
        return "\nhint: build it with `dhow build`, which replaces Rust's old target name `wasm32-wasi`".to_owned();
    }
    let dir = build.get("workdir").and_then(Value::as_str).map_or_else(|| root.to_owned(), |dir| root.join(dir));
    format!("\nhint: build it with `spin build`, or run `{}` in `{}`", commands.join(" && "), dir.display())
}

fn no_packages(package: &str, version: &str) -> String {
    format!(
        "packages from a registry (`{package}`, version {version}) are not supported here; download it with `wkg get` \
         and give its path, or push the application with `spin registry push`"
    )
}

async fn download(url: &str, digest: &str) -> Result<Bytes, String> {
    let bytes = crate::remote::download(url).await.map_err(|why| format!("downloading `{url}` failed: {why}"))?;
    match digest_of(&bytes) {
        found if found.eq_ignore_ascii_case(digest) => Ok(bytes),
        found => Err(format!("`{url}` has the digest `{found}`, but the manifest expects `{digest}`")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_source_for_the_old_target_is_the_newer_of_two_builds() {
        let root = tempfile::tempdir().unwrap();
        for (seconds, target) in (1..).zip(["wasm32-wasip1", "wasm32-wasi", "wasm32-wasip1"]) {
            let built = root.path().join(format!("target/{target}/a.wasm"));
            std::fs::create_dir_all(built.parent().unwrap()).unwrap();
            std::fs::File::create(&built).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
            assert_eq!(newest_build(root.path(), "target/wasm32-wasi/a.wasm"), built);
        }
    }
}
