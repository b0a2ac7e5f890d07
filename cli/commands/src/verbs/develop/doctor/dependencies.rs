//! Reports what is known about a component's libraries, before anything is compiled.

use super::Report;
use crate::output;
use crate::project::{self, application, build};
use dhow_cli_core::application::Application;
use dhow_cli_core::doctor::Level;
use dhow_languages::Language;
use dhow_languages::libraries::{self, Declared, LISTING, Obstacle, Status};
use std::path::Path;
use std::time::Duration;

/// The time for a language's tool to list the dependencies, which it may have to download. After it, files are read.
const LISTING_TIMEOUT: Duration = Duration::from_secs(120);

/// `will_build` says that a build follows, which settles the obstacles that are in doubt.
pub(super) async fn report(directory: &Path, will_build: bool, report: &mut Report) -> anyhow::Result<()> {
    let read = |file: &str| project::read(directory, file);
    let of_application = |it: Application<'_>| {
        let entry = it.entry.clone()?;
        let (language, _) = Language::of_entry(&entry);
        (it.is_adopted || it.needs_adapter()).then(|| (language, it.libraries(), entry))
    };
    // A start may not reach the code that uses a library, so one that fails leaves an application's verdict open.
    let (languages, entry, level) = match application::examine(directory, of_application)? {
        Ok(Some((language, rows, entry))) => (vec![(language, rows)], entry, Level::Unchecked),
        _ => (libraries::check(&read), ".".to_owned(), Level::Note),
    };
    for (language, rows) in languages {
        let command = libraries::listing_command(language, &entry).filter(|_| will_build);
        let obstacles = find_obstacles(directory, language, &rows, command.as_deref()).await;
        for obstacle in obstacles.iter().filter(|it| it.is_certain || !will_build) {
            let is_needed = obstacle.through.is_empty() && obstacle.library.status == Status::Fails;
            report.add(if is_needed { level } else { Level::Note }, obstacle.to_string());
        }
        for (label, status) in [("ok", Some(Status::Works)), ("untested", None)] {
            let found = rows.iter().filter(|(_, row)| row.as_ref().map(|row| row.status) == status);
            let names: Vec<_> = found.map(|(name, _)| name.as_str()).collect();
            if !names.is_empty() {
                output::line(format!("  {label:<8} libraries: {}", names.join(", ")));
            }
        }
    }
    Ok(())
}

async fn find_obstacles(
    directory: &Path,
    language: &Language,
    rows: &Declared,
    command: Option<&str>,
) -> Vec<Obstacle> {
    let listing = match command {
        Some(command) => {
            tokio::time::timeout(LISTING_TIMEOUT, build::output_of(command, directory)).await.ok().flatten()
        }
        None => None,
    };
    let read = |file: &str| if file == LISTING { listing.clone() } else { project::read(directory, file) };
    let mut unused = libraries::direct(language, &read).unwrap_or_default();
    unused.retain(|name| rows.iter().all(|row| row.0 != *name));
    libraries::obstacles(language, &read, &unused)
}
