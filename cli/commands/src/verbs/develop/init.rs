//! `dhow init`: writes `dhow.toml` and the manifests for an existing application.

use crate::project::{self, MANIFESTS, application};
use crate::{output, scaffold};
use anyhow::Context as _;
use dhow_cli_core::run;
use dhow_languages::recipe::SETTINGS;

pub(crate) fn run(args: &project::Args) -> anyhow::Result<()> {
    let directory = project::canonical(&args.directory)?;
    let adoption = application::examine(&directory, |found| {
        run::Application::check_name(&found.name).with_context(|| format!("`name` in {SETTINGS} is invalid"))?;
        found.adoption().with_context(|| found.entry_advice())
    })?;
    let adoption = adoption.map_err(anyhow::Error::from).flatten();
    let adoption = adoption.with_context(|| format!("nothing was written to `{}`", directory.display()))?;
    for (label, value) in &adoption.facts {
        output::line(format!("{label:<10} {value}"));
    }
    // Manifests that the project has already are applied too, and further ones could define their objects twice.
    let has_manifests = application::has_manifests(&directory.join(MANIFESTS));
    let has_port = adoption.facts.iter().any(|(label, _)| *label == "port");
    let wanted = [adoption.settings].into_iter().chain(adoption.manifests.into_iter().filter(|_| !has_manifests));
    let (kept, new): (Vec<_>, Vec<_>) = wanted.partition(|file| directory.join(file.path).symlink_metadata().is_ok());
    scaffold::write(&directory, &new)?;
    output::line("");
    new.iter().for_each(|file| output::line(format!("wrote {}", file.path)));
    let kept = kept.iter().map(|file| file.path).chain(has_manifests.then_some(MANIFESTS));
    kept.for_each(|path| output::line(format!("kept your {path}")));
    section("Not translated", &adoption.report.untranslated());
    section("Questions", &adoption.report.questions);
    if !has_manifests {
        section("To keep the application's data", &adoption.changes);
    }
    if !has_port && !has_manifests {
        output::line("\nIf it does listen on a port, `dhow doctor --fix` adds a Service.");
    }
    output::line("\nReview these files, then:\n\n  dhow doctor --fix\n  dhow dev");
    Ok(())
}

fn section(heading: &str, lines: &[String]) {
    if !lines.is_empty() {
        output::line(format!("\n{heading}:\n"));
        lines.iter().for_each(|line| output::line(format!("  {line}")));
    }
}
