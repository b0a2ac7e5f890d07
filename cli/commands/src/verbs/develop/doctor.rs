//! `dhow doctor`: checks a project's tools, adapters, libraries and source, and says how to fix each problem.

use crate::kube::Global;
use crate::output;
use crate::project::image::Image;
use crate::project::{self, DEPTH_MAX, Project, application, build};
use crate::verbs::admin::status::Unhealthy;
use dhow_cli_core::application::verdict::Level;
use dhow_cli_core::application::{Application, Unrecognized};
use dhow_cli_core::project::ignore::Rules;
use dhow_cli_core::project::objects::{self, Images};
use dhow_languages::libraries::{self, Status};
use dhow_languages::recipe::{Profile, SETTINGS};
use dhow_languages::templates::adapters;
use dhow_languages::tools::Tool;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time that the cluster has to answer.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The exit code if nothing is known to be wrong with an application, but parts of it were not checked.
const EXIT_UNCHECKED: u8 = 3;

type Findings = BTreeSet<(Level, String)>;

pub(crate) async fn run(args: project::Args, global: &Global) -> anyhow::Result<()> {
    let project = Project::search(&args.directory, Profile::Release)?;
    // Beside a component that is set up for Dhow, other folders hold tools or the sources of another platform.
    let is_set_up =
        |directory: &PathBuf| [SETTINGS, adapters::LOCK, "spin.toml"].iter().any(|it| directory.join(it).exists());
    let has_manifests = !project.components.is_empty() && project.manifest_directories().iter().any(|it| it.is_dir());
    let mut others = Vec::new();
    if !has_manifests && !project.components.iter().any(|component| is_set_up(&component.directory)) {
        search(&project, &project.root, Rules::default(), DEPTH_MAX, &mut others)?;
    }
    let (manifests, mut problems, mut verdicts) = (project.manifests(), 0, Vec::new());
    for component in &project.components {
        problems += report(&component.name, &component.recipe.tools(), &component.directory).await;
        report_adapters(&component.directory);
        if let Ok(path) = build::locate(component, "")
            && let Ok(image) = Image::load(&path).await
            && let Some(err) = image.problem
        {
            output::line(format!("  warning  {err}"));
        }
        if let Some(mut findings) = findings(&component.directory, Subject::Component)? {
            let image = Images::from([(component.name.clone(), String::new())]);
            if manifests.as_ref().is_ok_and(|all| !objects::plan(all.clone(), &image).unused.is_empty()) {
                findings.insert((Level::Change, format!("no manifest in `k8s` has `image: {}`", component.name)));
            }
            verdicts.push(report_findings(findings));
        } else {
            report_libraries(&component.directory);
            output::line("  verdict  none: the source of this kind of project is not checked");
        }
    }
    for (directory, findings) in others {
        output::line(directory.display().to_string());
        verdicts.push(report_findings(findings));
    }
    if project.components.is_empty() && verdicts.is_empty() {
        output::line("This folder has no project, so only the tools of all languages are checked.");
        for (language, tools) in Tool::by_language() {
            report(language, &tools, &project.root).await;
        }
    } else if let Err(err) = manifests {
        output::line(format!("manifests\n  invalid  {err:#}"));
        problems += 1;
    }
    problems += verdicts.iter().filter(|level| **level > Level::Unchecked).count();
    let answer = async { anyhow::Ok(global.session()?.client.get("/version").await?) };
    output::line(match tokio::time::timeout(CLUSTER_TIMEOUT, answer).await {
        Ok(Ok(_)) => "cluster\n  ok       it is running",
        _ => "cluster\n  stopped  `dhow dev` or `dhow up` starts a local one",
    });
    anyhow::ensure!(problems == 0, "the project has {problems} {}", if problems == 1 { "problem" } else { "problems" });
    if verdicts.contains(&Level::Unchecked) { Err(Unhealthy(EXIT_UNCHECKED).into()) } else { Ok(()) }
}

/// The reason why a folder is examined.
#[derive(Clone, Copy, PartialEq)]
enum Subject {
    Component,
    /// It is the given folder, and has no component.
    Given,
    Other,
}

/// Returns `None` for a folder that gets no verdict, such as a static site or a project with its own build.
fn findings(directory: &Path, subject: Subject) -> anyhow::Result<Option<Findings>> {
    let is_judged =
        |found: &Application<'_>| found.is_adopted || found.framework.is_some() || subject == Subject::Given;
    Ok(match application::examine(directory, |found| is_judged(&found).then(|| found.findings()))? {
        Err(err @ Unrecognized::OtherLanguage(_)) if subject != Subject::Component => {
            Some([(Level::Fails, err.to_string())].into())
        }
        found => found.ok().flatten(),
    })
}

/// Finds the applications that are not components yet.
fn search(
    project: &Project,
    at: &Path,
    rules: Rules,
    depth: usize,
    found: &mut Vec<(PathBuf, Findings)>,
) -> anyhow::Result<()> {
    if project.components.iter().any(|component| component.directory == at) {
        return Ok(());
    }
    if let Some(findings) = findings(at, Subject::Other)? {
        found.push((at.to_owned(), findings));
    } else if depth > 0 {
        let rules = project::with_gitignore(rules, at);
        for folder in project::subfolders(at, &rules) {
            search(project, &folder, rules.clone(), depth - 1, found)?;
        }
    }
    if depth == DEPTH_MAX && found.is_empty() && project.components.is_empty() {
        found.extend(findings(at, Subject::Given)?.map(|findings| (at.to_owned(), findings)));
    }
    Ok(())
}

/// Prints the findings and the verdict, and returns the latter.
fn report_findings(findings: Findings) -> Level {
    let verdict = findings.last().map_or(Level::Ok, |(level, _)| *level);
    findings.into_iter().for_each(|(level, text)| output::line(format!("  {:<8} {text}", level.label())));
    output::line(format!("  verdict  {}", verdict.verdict()));
    verdict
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
