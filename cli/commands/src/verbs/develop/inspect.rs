//! `dhow inspect`: describes a program and what its Pod requires, without running it.

use crate::kube::{Global, Session};
use crate::listing::Format;
use crate::output;
use crate::project::program;
use anyhow::{Context as _, bail};
use dhow_engine::Description;
use dhow_image::{Image, Keyring, Registries, Sources, Store};
use dhow_runtime_contract::{EntryPoint, HTTP_PORT_DEFAULT, MESSAGING_PORT, PullPolicy};
use dhow_toolbox::static_server;
use serde_json::{Value as Tree, json};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Which program.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A Wasm file, or an image in the cluster's registry or any other registry
    program: String,
    /// YAML file that configures registry mirrors, CAs, credentials and signature keys, as for `dhow agent`
    #[arg(long, value_name = "FILE")]
    registry_config: Option<PathBuf>,
    /// Pull credentials in the format of Docker's `config.json`
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

/// A program, and where it is from.
#[derive(Default)]
struct Found {
    bytes: Vec<u8>,
    /// The image's name and its manifest's digest.
    image: Option<(String, String)>,
    /// Which requests it is asked, if others of its image are asked the rest.
    routes: Vec<String>,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    for (number, found) in find(&args, global).await?.iter().enumerate() {
        let description = dhow_engine::describe(&found.bytes).with_context(|| format!("`{}`", args.program))?;
        if !args.format.print_record(&document(&description, found)) {
            let gap = if number == 0 { "" } else { "\n" };
            output::page(&format!("{gap}{}", page(&args.program, &description, found)));
        }
        dhow_engine::check(&found.bytes).with_context(|| format!("`{}`", args.program))?;
    }
    Ok(())
}

/// Describes the programs of a Pod's image, as `-o json` does. A Pod cannot make it read a file of this machine.
pub(crate) async fn documents(image: &str, global: &Global) -> anyhow::Result<Vec<Tree>> {
    if image.starts_with("file://") {
        bail!("the program is a file on its node; run `dhow inspect` there");
    }
    let args = Args { program: image.to_owned(), registry_config: None, auth_file: None, format: Format::default() };
    let all = match source(image) {
        Source::File(_) => pull(&args, global).await?,
        _ => find(&args, global).await?,
    };
    all.iter().map(|found| Ok(document(&dhow_engine::describe(&found.bytes)?, found))).collect()
}

async fn find(args: &Args, global: &Global) -> anyhow::Result<Vec<Found>> {
    Ok(match source(&args.program) {
        Source::File(path) if path.is_dir() => {
            bail!("`{}` is a directory: specify a Wasm file in it, or an image", path.display());
        }
        Source::File(path) => vec![Found { bytes: program::read(path)?, ..Found::default() }],
        Source::Toolbox => {
            let image = (dhow_toolbox::IMAGE.to_owned(), dhow_toolbox::digest());
            vec![Found { bytes: dhow_toolbox::wasm(), image: Some(image), ..Found::default() }]
        }
        Source::StaticServer => {
            let image = (static_server::IMAGE.to_owned(), static_server::digest());
            vec![Found { bytes: static_server::wasm(), image: Some(image), ..Found::default() }]
        }
        Source::Image => pull(args, global).await?,
    })
}

/// What a word names.
enum Source<'a> {
    File(&'a Path),
    /// What every node has, and no registry.
    Toolbox,
    StaticServer,
    Image,
}

/// What is there is meant; what is not there and looks like a file was meant to be one.
fn source(program: &str) -> Source<'_> {
    // So a pod names a file.
    let program = program.strip_prefix("file://").unwrap_or(program);
    let path = Path::new(program);
    let is_path = ["/", "./", "../"].iter().any(|start| program.starts_with(start)) || program.ends_with(".wasm");
    if path.exists() || is_path {
        Source::File(path)
    } else if dhow_toolbox::is_image(program) {
        Source::Toolbox
    } else if static_server::is_image(program) {
        Source::StaticServer
    } else {
        Source::Image
    }
}

/// Fetches the programs of an image for the time of this call.
async fn pull(args: &Args, global: &Global) -> anyhow::Result<Vec<Found>> {
    let reference: dhow_image::Reference =
        args.program.parse().with_context(|| format!("`{}` is neither a file nor an image", args.program))?;
    // For another registry the cluster is not asked, and need not be there.
    let session = if reference.registry.is_none() { Some(global.session()?) } else { global.session().ok() };
    let client = session.map(|session| session.client);
    let registries = args.registry_config.as_deref().map(Registries::load).transpose()?.unwrap_or_default();
    let mut secrets = Keyring::default();
    if let Some(path) = &args.auth_file {
        let text = dhow_files::read_user_text(path).with_context(|| format!("reading `{}`", path.display()))?;
        secrets.add_config_json(text.as_bytes()).with_context(|| format!("`{}`", path.display()))?;
    }
    let dir = tempfile::tempdir().context("creating a directory for the image")?;
    let sources = Sources {
        client: client.as_ref(),
        registries: &registries,
        secrets: &secrets,
        allow_files: false,
        had: &BTreeSet::new(),
    };
    let name = client.as_ref().map_or(args.program.as_str(), |client| registries.short_name(&args.program, client));
    let image = Store::open(dir.path())?.pull(name, PullPolicy::Always, sources).await?;
    let found = |image: &Image| {
        let bytes = std::fs::read(&image.path).with_context(|| format!("reading `{}`", image.path.display()))?;
        let name = (image.reference.clone(), image.manifest.clone());
        let routes = image.defaults.routes.clone();
        Ok(Found { bytes, image: Some(name), routes })
    };
    [&image].into_iter().chain(&image.others).map(found).collect()
}

/// Fetches the program of an image of the cluster's registry, and the digest that its name has now.
pub(crate) async fn from_cluster(session: &Session, image: &str) -> anyhow::Result<(Vec<u8>, String)> {
    let registries = Registries::default();
    let secrets = Keyring::default();
    let sources = Sources {
        client: Some(&session.client),
        registries: &registries,
        secrets: &secrets,
        allow_files: false,
        had: &BTreeSet::new(),
    };
    let dir = tempfile::tempdir().context("creating a directory for the image")?;
    let image = Store::open(dir.path())?.pull(image, PullPolicy::Always, sources).await?;
    let bytes = std::fs::read(&image.path).with_context(|| format!("reading `{}`", image.path.display()))?;
    Ok((bytes, image.manifest))
}

fn document(description: &Description, Found { image, routes, .. }: &Found) -> Tree {
    let mut tree = json!(description);
    if let Some((name, digest)) = image {
        tree["image"] = json!({"name": name, "digest": digest});
    }
    if !routes.is_empty() {
        tree["routes"] = json!(routes);
    }
    tree
}

/// What a person reads.
fn page(program: &str, found: &Description, Found { image, routes, .. }: &Found) -> String {
    let mut text = String::new();
    let mut field = |name: &str, value: &str| {
        // Writing to a text does not fail.
        let _written = writeln!(text, "{:<13}{value}", format!("{name}:"));
    };
    match image {
        None => field("File", program),
        Some((name, digest)) => {
            field("Image", name);
            field("Digest", digest);
        }
    }
    if !routes.is_empty() {
        field("Routes", &routes.join(", "));
    }
    field("Kind", found.kind);
    field("Size", &format!("{} bytes", found.size));
    field("Entry point", entry(found.entry));
    let backtraces = match (found.has_dwarf, found.has_names) {
        (true, _) => "with function names and line numbers",
        (false, true) => "with function names",
        (false, false) => "with function indexes only: the program was stripped",
    };
    field("Backtraces", backtraces);
    list(&mut text, "Producers", &found.producers);
    list(&mut text, "Imports", &found.imports);
    if !found.labels.is_empty() {
        let labels = found.labels.iter().map(|(label, interface)| format!("{label}: {interface}"));
        list(&mut text, "Labels", &Vec::from_iter(labels));
    }
    list(&mut text, "Exports", &found.exports);
    list(&mut text, "A Pod needs", &needs(found));
    if !found.missing.is_empty() {
        list(&mut text, "Unsupported imports", &dhow_engine::explain_imports(&found.missing));
    }
    if !found.of_devices.is_empty() {
        list(&mut text, "Imports that another container of the Pod, or a device, must provide", &found.of_devices);
    }
    text
}

fn list(text: &mut String, name: &str, lines: &[String]) {
    let head = if lines.is_empty() { " none" } else { "" };
    // Writing to a text does not fail.
    let _written = writeln!(text, "{name}:{head}");
    for line in lines {
        let _written = writeln!(text, "  {line}");
    }
}

fn entry(entry: Option<EntryPoint>) -> &'static str {
    match entry {
        Some(EntryPoint::Http) => "HTTP: called for each request",
        Some(EntryPoint::Events) => "events: called for each message or scheduled time",
        Some(EntryPoint::Command) => "command: runs once, to completion",
        None => "none: it is a library or has an unsupported handler, and runs only if another container imports it",
    }
}

/// Interfaces by which a program keeps things on volumes.
const STORES: [&str; 2] = ["wasi:keyvalue/", "wasi:blobstore/"];

/// What a Pod has to say, or to know.
fn needs(found: &Description) -> Vec<String> {
    let mut lines = Vec::new();
    match found.entry {
        Some(EntryPoint::Http) => {
            lines.push(format!("ports: the containerPorts to serve it on; {HTTP_PORT_DEFAULT} if the Pod lists none"))
        }
        Some(EntryPoint::Command) => {
            let serves = found.imports.iter().any(|name| name.starts_with("wasi:sockets/tcp"));
            lines.push("restartPolicy: OnFailure or Never, unless it is meant to run forever".to_owned());
            if serves {
                lines.push("ports: the ports that it listens on, if any; it may use sockets".to_owned());
            }
        }
        Some(EntryPoint::Events) | None => {}
    }
    if found.exports.iter().any(|name| name.starts_with("wasmcloud:messaging/handler@")) {
        lines.push("env: `subscriptions`, the subjects that it receives".to_owned());
        lines
            .push(format!("a Service with the target port {MESSAGING_PORT} that selects it, unless `NATS_URL` is set"));
    }
    let mib = found.memory_min.div_ceil(1 << 20).max(1);
    lines.push(format!("resources.limits.memory: at least {mib}Mi, its initial memory, or no limit"));
    if found.imports.iter().any(|name| STORES.iter().any(|store| name.starts_with(store))) {
        let line = "volumeMounts: a volume for each store that it opens, named after the store; without one, data in \
            `default` is lost when the container exits";
        lines.push(line.to_owned());
    }
    if found.imports.iter().any(|name| name.starts_with("wasi:keyvalue/")) {
        let line = "metadata.annotations: `dhow.dev/keyvalue: cluster`, to share key-value stores without a volume between Pods";
        lines.push(line.to_owned());
    }
    if found.imports.iter().any(|name| name.starts_with("dhow:kubernetes/")) {
        lines.push("serviceAccountName: an account whose roles allow its calls to the API server".to_owned());
    }
    for (kind, device) in [("serial", "serial port"), ("gpio", "GPIO line"), ("i2c", "I2C device")] {
        if found.imports.iter().any(|name| name.starts_with(&format!("dhow:{kind}/"))) {
            lines.push(format!("resources.limits: `{kind}.dhow.dev/NAME: 1` for each {device} that it opens"));
        }
    }
    if found.imports.iter().any(|name| name.starts_with("wasi:filesystem/") || name.ends_with(".path_open")) {
        lines.push("volumeMounts: for the files that it needs; without them it sees only its own few files".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_says_what_a_pod_has_to_give_and_what_nobody_can() {
        let module = r#"(module (import "wasi_snapshot_preview1" "path_open" (func)) (import "env" "magic" (func))
            (memory 17) (func (export "_start")))"#;
        let found = dhow_engine::describe(&wat::parse_str(module).unwrap()).unwrap();
        let text = page("app.wasm", &found, &Found::default());
        for part in [
            "File:        app.wasm\nKind:        module\n",
            "Entry point: command: runs once, to completion\n",
            "Backtraces:  with function indexes only: the program was stripped\nProducers: none\n",
            "Imports:\n  env.magic\n  wasi_snapshot_preview1.path_open\n",
            "at least 2Mi",
            "volumeMounts",
            "Unsupported imports:\n  `env.magic` (from the program's own host",
        ] {
            assert!(text.contains(part), "{part} in:\n{text}");
        }
        let http = r#"(component (instance $i) (export "wasi:http/incoming-handler@0.2.0" (instance $i)))"#;
        let found = dhow_engine::describe(&wat::parse_str(http).unwrap()).unwrap();
        let image = Some(("hello:1.0".to_owned(), "sha256:ab".to_owned()));
        let mut of = Found { image, ..Found::default() };
        let text = page("hello", &found, &of);
        assert!(text.starts_with("Image:       hello:1.0\nDigest:      sha256:ab\nKind:        component\n"), "{text}");
        assert!(text.contains("8080 if the Pod lists none") && !text.contains("Unsupported imports"), "{text}");
        assert!(!text.contains("for each store"), "{text}");
        for (sample, parts) in [
            ("counter/counter", ["a volume for each store that it opens", "`dhow.dev/keyvalue: cluster`"]),
            (
                "operator/website-operator",
                ["dhow:kubernetes/client@0.1.0", "serviceAccountName: an account whose roles"],
            ),
        ] {
            let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../../samples");
            let wasm = std::fs::read(format!("{samples}/{sample}.wasm")).unwrap();
            let text = page(sample, &dhow_engine::describe(&wasm).unwrap(), &Found::default());
            for part in parts {
                assert!(text.contains(part), "{part} in:\n{text}");
            }
        }
        assert_eq!(document(&found, &of)["image"]["digest"], "sha256:ab");
        assert_eq!(document(&found, &Found::default())["entry"], "Http");
        of.routes = vec!["/cart/...".to_owned(), "/".to_owned()];
        assert!(page("hello", &found, &of).contains("Digest:      sha256:ab\nRoutes:      /cart/..., /\nKind:"));
        assert_eq!(document(&found, &of)["routes"][1], "/");
    }
}
