//! `dhow init`: writes `dhow.toml` and the manifests for an existing application.

use crate::project::{self, MANIFESTS, application};
use crate::{output, scaffold};
use anyhow::Context as _;

pub(crate) fn run(args: &project::Args) -> anyhow::Result<()> {
    let directory = project::canonical(&args.directory)?;
    let adoption = application::examine(&directory, |found| found.adoption().with_context(|| found.entry_advice()))?;
    let adoption = adoption.map_err(anyhow::Error::from).flatten();
    let adoption = adoption.with_context(|| format!("nothing was written to `{}`", directory.display()))?;
    for (label, value) in &adoption.facts {
        output::line(format!("{label:<10} {value}"));
    }
    // Manifests that the project has already are applied too, and further ones could define their objects twice.
    let has_manifests = directory.join(MANIFESTS).read_dir().is_ok_and(|mut entries| entries.next().is_some());
    let has_port = adoption.facts.iter().any(|(label, _)| *label == "port");
    let wanted = [adoption.settings].into_iter().chain(adoption.manifests.into_iter().filter(|_| !has_manifests));
    let (kept, new): (Vec<_>, Vec<_>) = wanted.partition(|file| directory.join(file.path).symlink_metadata().is_ok());
    scaffold::write(&directory, &new)?;
    output::line("");
    new.iter().for_each(|file| output::line(format!("wrote {}", file.path)));
    let kept = kept.iter().map(|file| file.path).chain(has_manifests.then_some(MANIFESTS));
    kept.for_each(|path| output::line(format!("kept your {path}")));
    if !adoption.changes.is_empty() && !has_manifests {
        output::line("\nTo keep the application's data:\n");
        adoption.changes.iter().for_each(|change| output::line(format!("  {change}")));
    }
    if !has_port && !has_manifests {
        output::line("\nIf it does listen on a port, add a Service for it to `k8s`, which selects its label `app`.");
    }
    output::line("\nReview these files, then:\n\n  dhow doctor\n  dhow dev");
    Ok(())
}
