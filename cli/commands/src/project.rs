//! Finds the components and manifests of a project. The submodules build, push and apply them.

pub(crate) mod application;
pub(crate) mod build;
mod git;
pub(crate) mod host_ports;
pub(crate) mod ignored;
pub(crate) mod image;
pub(crate) mod local;
pub(crate) mod program;
pub(crate) mod rollout;
mod selection;
pub(crate) mod site;

use crate::kube::{self, Session};
use crate::output;
use anyhow::{Context as _, bail};
use dhow_cli_core::project::ignore::Rules;
use dhow_cli_core::project::objects::name_from;
use dhow_cli_core::project::recipe::{self, markers, project_files};
use dhow_cli_core::run::Application;
use dhow_languages::recipe::{Profile, Recipe, SETTINGS};
use dhow_languages::templates::adapters::LOCK;
use dhow_types::ColdSort as _;
use serde_json::Value as Tree;
use std::path::{Path, PathBuf};

/// The folder with the manifests of a project or a component.
pub(crate) const MANIFESTS: &str = "k8s";

/// The folder with further manifests that only `dhow dev` applies.
const DEVELOPMENT_MANIFESTS: &str = "k8s.dev";

/// Both folders, in the syntax of `.gitignore`.
pub(crate) const MANIFEST_PATTERNS: [&str; 2] = ["/k8s/", "/k8s.dev/"];

/// The levels of folders that are searched for components, as in `services/api`.
pub(crate) const DEPTH_MAX: usize = 2;

/// The folder of a project.
#[derive(clap::Args)]
#[group(id = "project")]
pub(crate) struct Args {
    /// The project's folder
    #[arg(default_value = ".", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// A folder that builds one image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Component {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    pub(crate) recipe: Recipe,
}

/// One or more components.
#[derive(Clone, Debug)]
pub(crate) struct Project {
    pub(crate) root: PathBuf,
    pub(crate) components: Vec<Component>,
    profile: Profile,
}

impl Component {
    fn at(directory: &Path, profile: Profile) -> anyhow::Result<Option<Self>> {
        let recipe = recipe::detect(&|file| read(directory, file), profile)
            .with_context(|| format!("in `{}`", directory.display()))?;
        let from_folder = || name_from(&directory.file_name().unwrap_or_default().to_string_lossy());
        Ok(recipe.map(|recipe| Self {
            name: recipe.name.clone().unwrap_or_else(from_folder),
            directory: directory.to_owned(),
            recipe,
        }))
    }
}

impl Project {
    pub(crate) fn find(directory: &Path, profile: Profile) -> anyhow::Result<Self> {
        let project = Self::search(directory, profile)?;
        if project.components.is_empty() {
            bail!(
                "`{}` contains no project: neither it nor a subfolder has a {markers} that describes a program\nhint: \
                 `dhow init` adopts an existing application, and `dhow new NAME --lang LANGUAGE` creates one",
                project.root.display(),
                markers = markers()
            );
        }
        for Component { name, directory, .. } in &project.components {
            let is_plain = ![SETTINGS, LOCK].iter().any(|file| directory.join(file).exists());
            if is_plain && application::needs_adapter(directory) {
                output::note(format!(
                    "warning: `{name}` looks like a server, which gets no requests before `dhow init`"
                ));
            }
        }
        Ok(project)
    }

    /// Like [`Project::find`], but the result may have no components.
    pub(crate) fn search(directory: &Path, profile: Profile) -> anyhow::Result<Self> {
        let root = canonical(directory)?;
        let mut components = Vec::new();
        search(&root, Rules::default(), profile, DEPTH_MAX, &mut components)?;
        for (index, Component { name, directory, .. }) in components.iter().enumerate() {
            let hint = format!("hint: set `name` in `{}`", directory.join(SETTINGS).display());
            if let Err(err) = Application::check_name(name) {
                bail!("{err}\n{hint}");
            }
            if let Some(other) = components[..index].iter().find(|other| other.name == *name) {
                bail!("`{}` and `{}` are both named `{name}`\n{hint}", other.directory.display(), directory.display());
            }
        }
        Ok(Self { root, components, profile })
    }

    /// The manifest folders of the project and its components. They need not exist.
    pub(crate) fn manifest_directories(&self) -> Vec<PathBuf> {
        let own = self.components.iter().map(|component| &component.directory).filter(|it| **it != self.root);
        let folders: &[&str] = match self.profile {
            Profile::Release => &[MANIFESTS],
            Profile::Development => &[MANIFESTS, DEVELOPMENT_MANIFESTS],
        };
        [&self.root].into_iter().chain(own).flat_map(|directory| folders.iter().map(|it| directory.join(it))).collect()
    }

    pub(crate) fn manifests(&self) -> anyhow::Result<Vec<Tree>> {
        let mut directories = self.manifest_directories();
        directories.retain(|directory| directory.is_dir());
        let manifests = kube::manifests(&directories)?;
        if let Some(directory) = directories.first().filter(|_| manifests.is_empty()) {
            bail!("`{}` contains no objects\nhint: add manifests, or remove the folder", directory.display());
        }
        Ok(manifests)
    }
}

/// Builds the component in `directory`, pushes it as `name`, and returns the image with its digest.
pub(crate) async fn build_image(session: &Session, directory: &Path, name: &str) -> anyhow::Result<String> {
    let component = Component::at(&canonical(directory)?, Profile::Release)?;
    let component = component.with_context(|| format!("`{}` has no {}", directory.display(), markers()))?;
    let built = build::interruptible(&component).await?;
    built.push(session, &image::repository(session, &session.namespace, name).await?).await
}

/// Reads a file of the component in `directory`. It can be in UTF-16, as PowerShell saves the output of `pip freeze`.
pub(crate) fn read(directory: &Path, file: &str) -> Option<String> {
    let bytes = std::fs::read(Some(directory.join(file)).filter(|path| path.is_file())?).ok()?;
    // Sources in another encoding are still searched for ASCII.
    Some(dhow_types::decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes)).into_owned())
}

pub(crate) fn canonical(directory: &Path) -> anyhow::Result<PathBuf> {
    let path = directory.canonicalize().with_context(|| format!("opening the folder `{}`", directory.display()))?;
    anyhow::ensure!(path.is_dir(), "`{}` is not a folder", directory.display());
    Ok(path)
}

/// The rules of a directory: those of its parent, and its `.gitignore`.
pub(crate) fn with_gitignore(rules: Rules, directory: &Path) -> Rules {
    rules.with(directory, std::fs::read_to_string(directory.join(".gitignore")).unwrap_or_default().lines())
}

fn search(at: &Path, rules: Rules, profile: Profile, depth: usize, found: &mut Vec<Component>) -> anyhow::Result<()> {
    // A subfolder with only an `index.html` may be a report or documentation.
    let is_marked = || project_files().chain([MANIFESTS]).any(|file| at.join(file).exists());
    if let Some(component) = Component::at(at, profile)?.filter(|_| depth == DEPTH_MAX || is_marked()) {
        found.push(component);
    } else if depth > 0 {
        let rules = with_gitignore(rules, at);
        for folder in subfolders(at, &rules) {
            search(&folder, rules.clone(), profile, depth - 1, found)?;
        }
    }
    Ok(())
}

/// Lists the folders in a folder that are neither hidden nor ignored.
pub(crate) fn subfolders(at: &Path, rules: &Rules) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(at).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    let mut folders: Vec<PathBuf> = visible.map(|entry| entry.path()).collect();
    folders.retain(|path| path.is_dir() && !rules.ignores(path, true));
    folders.cold_sort();
    folders
}
