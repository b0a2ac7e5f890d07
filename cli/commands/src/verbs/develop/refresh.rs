//! `dhow refresh`: replaces a project's adapters with those of this release.

use crate::output;
use crate::project::{self, Project};
use anyhow::{Context as _, ensure};
use dhow_files::Access;
use dhow_languages::recipe::Profile;
use dhow_languages::templates::adapters::{self, Change, LOCK};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The project to update.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    project: project::Args,
    /// Also replace adapter files that you have edited, and keep your version as FILE.orig
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let project = Project::find(&args.project.directory, Profile::Release)?;
    let mut changes = Vec::new();
    let mut has_adapters = false;
    for directory in project.components.iter().map(|component| &component.directory) {
        let plan = adapters::plan(&|file| project::read(directory, file));
        let Some(plan) = plan.with_context(|| format!("in `{}`", directory.display()))? else { continue };
        has_adapters = true;
        // The lock comes last, so that an interrupted run can be repeated.
        let lock = Change { path: LOCK.to_owned(), text: Some(plan.lock), is_edited: false };
        let lock = Some(lock).filter(|lock| lock.text != project::read(directory, LOCK));
        for change in plan.changes.into_iter().chain(lock) {
            changes.push((replaceable(directory, &change.path)?, change));
        }
    }
    let shown = |path: &Path| path.strip_prefix(&project.root).unwrap_or(path).display().to_string();
    let edited: Vec<_> = changes.iter().filter(|(_, change)| change.is_edited).map(|(path, _)| shown(path)).collect();
    ensure!(
        args.force || edited.is_empty(),
        "nothing was changed, because these files have edits of yours: {}\nhint: `dhow refresh --force` replaces them, and \
         keeps your versions as FILE.orig",
        edited.join(", ")
    );
    for (path, change) in &changes {
        if change.is_edited {
            let copy = keep(path).with_context(|| format!("cannot copy {}", path.display()))?;
            output::line(format!("kept your version as {}", shown(&copy)));
        }
        let done = apply(path, change).with_context(|| format!("cannot change {}", path.display()))?;
        output::line(format!("{done} {}", shown(path)));
    }
    let is_added = project.components.iter().any(|component| !component.recipe.files.is_empty());
    output::line(match (has_adapters, is_added) {
        (true, _) => "the adapters are up to date".to_owned(),
        (false, true) => "there is nothing to refresh: each build adds the adapter of this release".to_owned(),
        (false, false) => {
            let names = dhow_languages::Language::adoptable_names("or");
            format!("the project has no adapters. For an existing application in {names}, run `dhow init`")
        }
    });
    Ok(())
}

/// Returns the full path, unless a change there could reach another place or destroy something that was not compared.
fn replaceable(directory: &Path, file: &str) -> anyhow::Result<PathBuf> {
    let path = directory.join(file);
    let has_link = path.ancestors().take_while(|part| *part != directory).any(Path::is_symlink);
    ensure!(!has_link, "nothing was changed, because the path {} has a symbolic link", path.display());
    let is_compared = !path.exists() || project::read(directory, file).is_some();
    ensure!(is_compared, "nothing was changed, because {} is not a readable file", path.display());
    Ok(path)
}

/// Copies a file to a name that is not taken.
fn keep(path: &Path) -> io::Result<PathBuf> {
    let mut copy = path.to_owned();
    while copy.symlink_metadata().is_ok() {
        copy.as_mut_os_string().push(".orig");
    }
    fs::copy(path, &copy).map(|_| copy)
}

fn apply(path: &Path, change: &Change) -> io::Result<&'static str> {
    let Some(text) = &change.text else { return fs::remove_file(path).map(|()| "removed") };
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    dhow_files::write(path, text.as_bytes(), Access::Public).map(|()| "wrote")
}
