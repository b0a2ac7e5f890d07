//! Decides where the program of a service comes from, and reports Linux images and Dockerfiles.

use super::convert::Context;
use super::node::Node;
use super::normalize::is_url;
use super::{Entry, object_name};
use std::path::PathBuf;

/// The key that points a service's name at a server outside the cluster.
pub(super) const EXTERNAL_KEY: &str = "x-dhow-external";

/// Files that mark a directory as a WebAssembly component even if it has a Dockerfile.
const COMPONENT_FILES: [&str; 3] = ["dhow.toml", "spin.toml", ".wash"];

/// Keys of `build` that only concern a Dockerfile.
const DOCKERFILE_KEYS: [&str; 4] = ["dockerfile", "dockerfile_inline", "target", "args"];

/// The source of a service's program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The image to run, or the name of the image to build.
    pub name: String,
    /// The directory to build.
    pub build: Option<PathBuf>,
}

/// Explains how to point the name of a service at a server outside the cluster.
pub fn external_hint(service: &str) -> String {
    format!(
        "to run `{service}` outside the cluster, add `{EXTERNAL_KEY}: HOST` to the service; for a server on this \
         machine, use `{EXTERNAL_KEY}: localhost` and start the cluster with `dhow up --allow-loopback-port PORT`"
    )
}

/// Returns the image of a service, or reports why it cannot run.
pub(super) fn image(context: &Context<'_>, service: &str, node: &Node<'_>) -> Option<Image> {
    let refuse = |key: &Node<'_>, why: &str| {
        key.error(format!("{why}\nhint: {}", external_hint(service)));
        None
    };
    let image = node.get("image");
    let build = node.get("build");
    let platform = node.get("platform");
    let runtime = node.get("runtime");
    let is_wasm = platform.text().map(|name| name.contains("wasm") || name.starts_with("wasi"));
    if is_wasm == Some(false) {
        return refuse(&platform, "only WebAssembly runs in the cluster: the platform must be `wasi/wasm`");
    }
    runtime.ignore("Dhow has one runtime");
    if build.is_set() {
        let name = object_name(&format!("{}-{service}", context.project.name));
        image.ignore(&format!("the built image is named `{name}`"));
        return match build_directory(context, &build) {
            Ok(directory) => Some(Image { name, build: Some(directory) }),
            Err(why) => refuse(&build, &why),
        };
    }
    let Some(name) = image.text().filter(|name| !name.is_empty()) else {
        node.error("needs `image` or `build`");
        return None;
    };
    let registry =
        name.split_once('/').map(|(first, _)| first).filter(|it| it.contains(['.', ':']) || *it == "localhost");
    // The node runs its toolbox in place of `busybox`.
    let is_built_in = registry == Some("dhow.dev") || name.split(':').next() == Some("busybox");
    if is_wasm.is_none() && !is_built_in {
        if name.starts_with("docker.io/library/") {
            return refuse(&image, &format!("`{name}` is a Linux image, and only WebAssembly runs in the cluster"));
        }
        if registry.is_some() {
            image.warn(format!("`{name}` starts only if it is WebAssembly; `platform: wasi/wasm` declares that it is"));
        } else if !(context.selection.is_pushed)(&name) {
            let why = format!(
                "`{name}` is not in the cluster's registry, and Linux images cannot run; if it is WebAssembly, push \
                 it with `dhow push`, or name its registry"
            );
            return refuse(&image, &why);
        }
    }
    Some(Image { name, build: None })
}

fn build_directory(context: &Context<'_>, build: &Node<'_>) -> Result<PathBuf, String> {
    let given = build.get("context").text();
    if let Some(url) = given.as_ref().filter(|text| is_url(text)) {
        return Err(format!("the remote context `{url}` is not supported: clone it, and give its directory"));
    }
    let directory = given.map_or_else(|| context.project.directory.clone(), PathBuf::from);
    let Ok(Entry::Directory(super::Listing { names, .. })) = (context.read)(&directory) else {
        return Err(format!("the context `{}` is not a readable directory", directory.display()));
    };
    let has = |name: &str| names.iter().any(|known| known == name);
    let keys = DOCKERFILE_KEYS.map(|key| build.get(key));
    if !COMPONENT_FILES.into_iter().any(has) && (has("Dockerfile") || keys[..2].iter().any(Node::is_set)) {
        return Err(format!(
            "`{}` is built with a Dockerfile, which Dhow does not run; if its sources compile to WebAssembly, add a \
             dhow.toml there",
            directory.display()
        ));
    }
    keys.iter().for_each(|key| key.ignore("no Dockerfile is used; dhow.toml sets the build command"));
    Ok(directory)
}
