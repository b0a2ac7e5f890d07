//! Reads and writes the project's files for `dhow doctor --fix`.

use crate::kube::is_manifest;
use crate::output;
use crate::project::image::Image;
use crate::project::{Component, Project, application};
use anyhow::Context as _;
use dhow_api::meta;
use dhow_cli_core::doctor::fix::Fix;
use dhow_cli_core::doctor::plan::Program;
use dhow_cli_core::yaml;
use dhow_languages::recipe::BUILD_DIRECTORY;
use dhow_runtime_contract::EntryPoint;
use std::collections::BTreeMap;
use std::path::Path;

/// The place of a project's files in a container that interprets them.
const INTERPRETED_HOME: &str = "/app";

/// Describes a built component. Its image has no reference yet.
pub(super) fn program(component: &Component, image: &Image) -> Program {
    Program {
        name: component.name.clone(),
        image: String::new(),
        is_handler: image.entry == Some(EntryPoint::Http),
        packed: packed_files(&component.directory, &image.path),
        guessed_ports: guessed_ports(&component.directory),
    }
}

fn packed_files(directory: &Path, result: &Path) -> Vec<String> {
    if !result.is_dir() {
        // Such a program may have the selected files inside it. Without the list, its whole home counts as packed.
        let list = std::fs::read(directory.join(BUILD_DIRECTORY).join("selection/files")).unwrap_or_default();
        return String::from_utf8_lossy(&list).split('\0').map(|file| format!("{INTERPRETED_HOME}/{file}")).collect();
    }
    let own = dhow_image::own_files(result);
    let home = if own == result { "" } else { INTERPRETED_HOME };
    let mut files = Vec::new();
    let mut pending = vec![own.clone()];
    while let Some(folder) = pending.pop() {
        for path in folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
            if path.is_dir() && !path.is_symlink() {
                pending.push(path);
            } else {
                files.extend(path.strip_prefix(&own).map(|file| format!("{home}/{}", file.display())));
            }
        }
    }
    files
}

fn guessed_ports(directory: &Path) -> Vec<u16> {
    let adoption = application::examine(directory, |it| it.adoption()).ok().and_then(Result::ok).flatten();
    let manifests = adoption.into_iter().flat_map(|it| it.manifests);
    let objects = manifests.flat_map(|file| yaml::read(&file.text).unwrap_or_default());
    let first_port = |object| {
        let container = meta::list(&object, "spec.template.spec.containers").first()?;
        u16::try_from(container["ports"][0]["containerPort"].as_u64()?).ok()
    };
    objects.filter_map(first_port).collect()
}

/// Returns the texts of the manifests by their paths in the project.
pub(super) fn manifests(project: &Project) -> anyhow::Result<BTreeMap<String, String>> {
    let mut texts = BTreeMap::new();
    for directory in project.manifest_directories() {
        let paths = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        for path in paths.filter(|path| is_manifest(path)) {
            let text = dhow_files::read_user_text(&path).with_context(|| format!("reading `{}`", path.display()))?;
            texts.insert(path.strip_prefix(&project.root)?.to_string_lossy().into_owned(), text);
        }
    }
    Ok(texts)
}

/// Saves the changed manifests, and prints their differences.
pub(super) fn save(project: &Project, fix: &Fix) -> anyhow::Result<()> {
    for (file, ..) in fix.changed_files() {
        let path = project.root.join(file);
        let real = path.canonicalize().or_else(|_| path.parent().unwrap_or(&path).canonicalize())?;
        anyhow::ensure!(
            real.starts_with(&project.root),
            "`{file}` is a link out of the project, so no manifest was changed\nhint: add {} yourself",
            fix.added.join(" and ")
        );
    }
    for (file, text, difference) in fix.changed_files() {
        // Writing in place keeps the file's permissions and links.
        std::fs::write(project.root.join(file), text).with_context(|| format!("writing `{file}`"))?;
        output::line(format!("wrote {file}\n  {}", difference.replace('\n', "\n  ")));
    }
    Ok(())
}
