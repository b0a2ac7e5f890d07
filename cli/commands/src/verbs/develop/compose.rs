//! `dhow compose`: runs Compose files on the cluster, or prints their objects.

mod logs;
mod ports;
mod stack;
mod up;
mod volumes;

use crate::kube::Global;
use crate::listing::Format;
use crate::output;
use crate::project::host_ports::HostPorts;
use anyhow::{Context as _, bail};
use dhow_cli_core::compose::{self, Entry, FILE_BYTES_MAX, Plan, Project, Selection, Sources, status};
use dhow_cli_core::variables::Variables;
use dhow_cli_core::yaml;
use stack::{CLAIMS, PODS, SERVICES, Stack};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

/// The project and the action.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A Compose file; later ones are merged into earlier ones [default: compose.yaml and compose.override.yaml]
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The project's name, and by default its namespace [default: `name` in the file, or the directory's name]
    #[arg(short, long, global = true, value_name = "NAME")]
    project_name: Option<String>,
    /// The base of relative paths [default: the directory of the first file]
    #[arg(long, global = true, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Enable the services of a profile
    #[arg(long = "profile", global = true, value_name = "NAME")]
    profiles: Vec<String>,
    /// Read the variables for interpolation from this file instead of .env
    #[arg(long = "env-file", global = true, value_name = "FILE")]
    env_files: Vec<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Build and start services in the order of their dependencies, or update them
    Up(up::Args),
    /// Remove the objects that `up` created, except volumes
    Down {
        /// Also remove the volumes, with their data
        #[arg(short, long)]
        volumes: bool,
        /// Accepted for compatibility: `down` always removes all services of the project
        #[arg(long)]
        remove_orphans: bool,
    },
    /// List the project's Pods with their states and ports
    Ps {
        /// Only these services
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
        /// Accepted for compatibility: Pods that have ended are always listed
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Print the logs of services
    Logs(logs::Args),
    /// Print the project as Kubernetes YAML
    Convert {
        /// Only these services and their dependencies
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let Args { files, project_name, project_directory, profiles, env_files, action } = args;
    let sources = Sources {
        directory: std::env::current_dir().context("getting the working directory")?,
        files,
        env_files,
        name: project_name,
        project_directory,
        environment: environment(),
        read: &read,
    };
    let stack = || anyhow::Ok(Stack::new(global.session()?, compose::project_name(&sources)?));
    match action {
        Action::Up(args) => up::run(&args, &compose::load(&sources)?, &profiles, global).await,
        Action::Down { volumes, .. } => {
            // A project can be removed without its files, but an invalid file may mark a volume as external.
            let external = match compose::load(&sources) {
                Err(err) if volumes && compose::has_files(&sources) => {
                    anyhow::bail!("{err}\nhint: `-v` needs the file to keep external volumes; correct it, or omit `-v`")
                }
                loaded => loaded.map(|project| compose::external_objects(&project)).unwrap_or_default(),
            };
            let stack = stack()?;
            down(&stack, volumes, &external).await?;
            host_ports(global, &stack).close()
        }
        Action::Ps { services, format, .. } => ps(&stack()?, &services, format).await,
        Action::Logs(args) => logs::run(&stack()?, &args).await,
        Action::Convert { services } => convert(&compose::load(&sources)?, &services, &profiles, global).await,
    }
}

fn host_ports(global: &Global, stack: &Stack) -> HostPorts {
    HostPorts::new(global, &stack.session.namespace, format!("compose-{}", stack.project))
}

/// Returns the variables of this process that are valid UTF-8.
pub(crate) fn environment() -> Variables {
    std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

/// Reads a path for the conversion.
pub(crate) fn read(path: &Path) -> Result<Entry, String> {
    let read = || {
        let metadata = std::fs::metadata(path)?;
        if metadata.is_dir() {
            let names = std::fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
            let names = Vec::from_iter(names.collect::<std::io::Result<BTreeSet<String>>>()?);
            let links = names.iter().filter(|name| path.join(name).is_symlink());
            let links = links.filter_map(|name| Some((name.clone(), path.join(name).canonicalize().ok()?))).collect();
            return Ok(Entry::Directory(compose::Listing { names, real_path: path.canonicalize()?, links }));
        }
        if !metadata.is_file() && path != Path::new("/dev/null") {
            return Err(std::io::Error::other("is not a regular file"));
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > FILE_BYTES_MAX {
            return Err(std::io::Error::other(format!("is larger than {} MiB", FILE_BYTES_MAX >> 20)));
        }
        Ok(Entry::File(bytes))
    };
    read().or_else(|err| if err.kind() == ErrorKind::NotFound { Ok(Entry::Missing) } else { Err(err.to_string()) })
}

/// Removes the project except its external objects.
async fn down(stack: &Stack, removes_volumes: bool, external: &[(&str, String)]) -> anyhow::Result<()> {
    let mut count = stack.remove(|kind, object| kind != CLAIMS && !kind.is_listed(object, external)).await?;
    if removes_volumes {
        count += volumes::remove(stack, external).await?;
    } else {
        volumes::detach(stack, |_| true).await?;
    }
    stack.remove_namespace(count).await
}

async fn ps(stack: &Stack, services: &[String], format: Format) -> anyhow::Result<()> {
    let mut pods = stack.list(PODS).await?;
    pods.retain(|pod| services.is_empty() || services.iter().any(|name| name == status::service_of(pod)));
    let rows = status::rows(&pods, &stack.list(SERVICES).await?, dhow_tasks::now());
    if !format.print_rows(&rows) {
        output::table(&rows);
    }
    Ok(())
}

async fn convert(project: &Project, services: &[String], profiles: &[String], global: &Global) -> anyhow::Result<()> {
    let (plan, _) = plan(project, services, profiles, global).await?;
    for service in &plan.services {
        let name = &service.name;
        if let Some(directory) = &service.image.build {
            let directory = directory.display();
            let image = &service.image.name;
            output::note(format!("warning: services.{name}.build: build `{directory}` and push it as `{image}`"));
        }
        if !service.dependencies.is_empty() {
            output::note(format!("warning: services.{name}.depends_on: only `dhow compose up` waits for dependencies"));
        }
    }
    output::write_all(yaml::write_all(plan.all_objects()).as_bytes());
    Ok(())
}

/// Converts a project and prints its warnings, or all of its errors. Also returns the images of the cluster's registry
/// that it uses, pinned by digest.
async fn plan(
    project: &Project,
    services: &[String],
    profiles: &[String],
    global: &Global,
) -> anyhow::Result<(Plan, BTreeMap<String, String>)> {
    // The first pass collects the images to look up. Without any, the cluster is not contacted.
    let wanted = RefCell::new(BTreeSet::new());
    let collect = |image: &str| {
        wanted.borrow_mut().insert(image.to_owned());
        true
    };
    drop(compose::convert(project, &Selection { services, profiles, is_pushed: &collect }, &read));
    let mut pinned = BTreeMap::new();
    for image in wanted.take() {
        match pin(global, &image).await {
            Ok(found) => pinned.extend(found.map(|found| (image, found))),
            Err(err) => {
                output::note(format!("warning: cannot look up images in the cluster's registry: {err:#}"));
                break;
            }
        }
    }
    let is_pushed = |image: &str| pinned.contains_key(image);
    match compose::convert(project, &Selection { services, profiles, is_pushed: &is_pushed }, &read) {
        Ok(plan) => {
            plan.warnings.iter().for_each(|warning| output::note(format!("warning: {warning}")));
            Ok((plan, pinned))
        }
        Err(errors) => {
            let count = errors.len();
            errors.into_iter().for_each(|error| output::error(&error.into()));
            bail!("the project `{}` has {count} error{}", project.name, if count == 1 { "" } else { "s" })
        }
    }
}

/// Returns an image of the cluster's registry with its current digest, if it exists.
async fn pin(global: &Global, image: &str) -> anyhow::Result<Option<String>> {
    let Ok(reference) = image.parse::<dhow_image::Reference>() else { return Ok(None) };
    let path = format!("/v2/{}/manifests/{}", reference.repository, reference.wanted());
    let response = global.session()?.client.stream(http::Method::HEAD, &path, "*/*", None).await?;
    if response.status() == http::StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let digest = response.headers().get("docker-content-digest").and_then(|digest| digest.to_str().ok());
    let digest = digest.with_context(|| format!("the request for `{image}` got status {}", response.status()))?;
    Ok(Some(dhow_image::Reference { digest: Some(digest.to_owned()), ..reference }.to_string()))
}
