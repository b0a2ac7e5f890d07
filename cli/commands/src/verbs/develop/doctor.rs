//! `dhow doctor`: checks a project's tools, adapters and libraries, and says how to fix each problem.

use crate::kube::Global;
use crate::output;
use crate::project::image::Image;
use crate::project::{self, Project, build};
use dhow_cli_core::libraries::{self, Status};
use dhow_cli_core::project::recipe::Profile;
use dhow_cli_core::project::tools::Tool;
use dhow_cli_core::templates::adapters;
use std::path::Path;
use std::time::Duration;

/// The time that the cluster has to answer.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn run(args: project::Args, global: &Global) -> anyhow::Result<()> {
    let project = Project::search(&args.directory, Profile::Release)?;
    let mut problems = 0;
    for component in &project.components {
        problems += report(&component.name, &component.recipe.tools(), &component.directory).await;
        report_adapters(&component.directory);
        report_libraries(&component.directory);
        if let Ok(path) = build::locate(component, "")
            && let Ok(image) = Image::load(&path).await
            && let Some(err) = image.problem
        {
            output::line(format!("  warning  {err}"));
        }
    }
    if project.components.is_empty() {
        output::line("This folder has no project, so all languages are checked.");
        for (language, tools) in Tool::by_language() {
            report(language, &tools, &project.root).await;
        }
    } else if let Err(err) = project.manifests() {
        output::line(format!("manifests\n  invalid  {err:#}"));
        problems += 1;
    }
    let answer = async { anyhow::Ok(global.session()?.client.get("/version").await?) };
    output::line(match tokio::time::timeout(CLUSTER_TIMEOUT, answer).await {
        Ok(Ok(_)) => "cluster\n  ok       it is running",
        _ => "cluster\n  stopped  `dhow dev` or `dhow up` starts a local one",
    });
    anyhow::ensure!(problems == 0, "the project has {problems} {}", if problems == 1 { "problem" } else { "problems" });
    Ok(())
}

/// Prints the state of each tool, and returns the number of missing ones.
async fn report(heading: &str, tools: &[Tool], directory: &Path) -> usize {
    output::line(heading);
    let mut missing = 0;
    for tool in tools {
        if build::is_installed(tool, directory).await {
            output::line(format!("  ok       {}", tool.name));
        } else {
            output::line(format!("  missing  {}: {}", tool.name, tool.install));
            missing += 1;
        }
    }
    missing
}

fn report_adapters(directory: &Path) {
    match adapters::plan(&|file| project::read(directory, file)) {
        Ok(None) => {}
        Ok(Some(plan)) if plan.changes.is_empty() => {
            output::line(format!("  ok       adapter ({})", plan.adapters.join(", ")))
        }
        Ok(Some(plan)) => {
            output::line(format!("  outdated adapter ({}): run `dhow refresh`", plan.adapters.join(", ")))
        }
        Err(err) => output::line(format!("  warning  {err}")),
    }
}

fn report_libraries(directory: &Path) {
    let (mut working, mut untested) = (Vec::new(), Vec::new());
    for (name, row) in libraries::check(&|file| project::read(directory, file)) {
        match row.map(|row| (row.status, row.note)) {
            None => untested.push(name),
            Some((Status::Works, _)) => working.push(name),
            Some((Status::Change, note)) => output::line(format!("  note     {name} needs a change. {note}")),
            Some((Status::Fails, note)) => output::line(format!("  warning  {name} does not work. {note}")),
        }
    }
    for (label, names) in [("ok", working), ("untested", untested)] {
        if !names.is_empty() {
            output::line(format!("  {label:<8} libraries: {}", names.join(", ")));
        }
    }
}
