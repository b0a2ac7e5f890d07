//! `dhow doctor`: builds a project, starts it in a sandbox, and reports what it saw.

mod dependencies;
mod files;
mod sandbox;

use crate::kube::Global;
use crate::project::{self, Component, DEPTH_MAX, MANIFESTS, Project, application, build};
use crate::verbs::admin::status::Unhealthy;
use crate::{output, signals};
use anyhow::Context as _;
use dhow_cli_core::application::{Adoption, Application, Unrecognized};
use dhow_cli_core::doctor::fix::Fix;
use dhow_cli_core::doctor::plan::{Plan, Program};
use dhow_cli_core::doctor::{Finding, Level};
use dhow_cli_core::project::ignore::Rules;
use dhow_cli_core::project::objects::{self, Images};
use dhow_cli_core::project::recipe;
use dhow_cli_core::yaml;
use dhow_languages::recipe::{Profile, SETTINGS};
use dhow_languages::templates::adapters;
use dhow_languages::tools::Tool;
use sandbox::{Cluster, Sandbox};
use serde_json::Value as Tree;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time that the user's own cluster has to answer.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The exit code if nothing is known to be wrong with an application, but parts of it were not checked.
const EXIT_UNCHECKED: u8 = 3;

/// An application before `dhow init`, with the files that it would get or the reason why it gets none.
type Candidate = (PathBuf, Result<Adoption, Finding>);

/// The project, and whether its manifests may be changed.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    project: project::Args,
    /// Add the ports and the written folders that were seen to the manifests
    #[arg(long)]
    fix: bool,
}

/// The heaviest finding so far.
#[derive(Default)]
struct Report(Level);

impl Report {
    fn add(&mut self, level: Level, text: impl AsRef<str>) {
        output::line(format!("  {:<8} {}", level.label(), text.as_ref().trim_end().replace('\n', "\n           ")));
        self.0 = self.0.max(level);
    }
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let project = Project::search(&args.project.directory, Profile::Development)?;
    let mut candidates = Vec::new();
    let mut report = Report::default();
    search(&project, &project.root, Rules::default(), DEPTH_MAX, &mut candidates)?;
    if project.components.is_empty() && candidates.is_empty() {
        output::line("This folder has no project, so only the tools of all languages are checked.");
        for (language, tools) in Tool::by_language() {
            report_tools(language, &tools, &project.root).await;
        }
    } else {
        output::line(
            "This runs the project's code: its build on this machine, with your permissions, and then its program in a \
             temporary sandbox without network access.",
        );
        let mut cluster = Cluster::default();
        let checked = signals::unless_stopped(check(&args, project, candidates, &mut cluster, &mut report)).await;
        cluster.stop().await;
        checked??;
        output::line(format!("verdict    {}", report.0.verdict()));
    }
    let answer = async { anyhow::Ok(global.session()?.client.get("/version").await?) };
    output::line(match tokio::time::timeout(CLUSTER_TIMEOUT, answer).await {
        Ok(Ok(_)) => "cluster\n  ok       it is running",
        _ => "cluster\n  stopped  `dhow dev` or `dhow up` starts a local one",
    });
    match report.0 {
        Level::Ok | Level::Note => Ok(()),
        Level::Unchecked => Err(Unhealthy(EXIT_UNCHECKED).into()),
        Level::Change | Level::Fails => Err(Unhealthy(1).into()),
    }
}

async fn check(
    args: &Args,
    mut project: Project,
    candidates: Vec<Candidate>,
    cluster: &mut Cluster,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut manifests = Vec::new();
    for (directory, adoption) in candidates {
        output::line(directory.display().to_string());
        project.components.retain(|component| component.directory != directory);
        match adoption {
            Ok(adoption) => {
                report.add(Level::Change, "run `dhow init`. This check uses the files that it would write");
                project.components.push(adopt(directory, &adoption, &mut manifests)?);
            }
            Err((level, text)) => report.add(level, text),
        }
    }
    // Mistakes that need no build are reported first.
    saved_manifests(&project, &manifests)?;
    let mut buildable = Vec::new();
    for component @ Component { name, directory, recipe } in &project.components {
        let has_tools = report_tools(name, &recipe.tools(), directory).await == 0;
        report_adapters(directory);
        dependencies::report(directory, has_tools, report).await?;
        match has_tools {
            true => buildable.push(component),
            false => report.add(Level::Change, "install the missing tools. Nothing was built"),
        }
    }
    let mut built = Vec::new();
    for component in buildable {
        if project.components.len() > 1 {
            output::line(&component.name);
        }
        match build::build(component).await {
            Ok(image) => {
                report.add(Level::Ok, "builds");
                built.push((files::program(component, &image), image));
            }
            Err(err) if err.downcast_ref::<build::CommandFailed>().is_some_and(|it| it.lacks_tool) => {
                report.add(Level::Change, format!("its build lacks a tool; see the output above\n{err:#}"));
            }
            Err(err) => report.add(Level::Fails, format!("does not build; see the output above\n{err:#}")),
        }
    }
    if built.is_empty() {
        return Ok(());
    }
    output::note("starting the sandbox");
    let sandbox = cluster.start().await.context("starting the sandbox")?;
    let mut programs = Vec::new();
    for (program, image) in built {
        programs.push(Program { image: image.push(&sandbox.session, &program.name).await?, ..program });
    }
    observe(args, &project, &manifests, &programs, &sandbox, report).await
}

/// Runs the programs, and runs them again after `--fix` has changed their manifests. `unsaved` are those of `dhow init`.
async fn observe(
    args: &Args,
    project: &Project,
    unsaved: &[Tree],
    programs: &[Program],
    sandbox: &Sandbox<'_>,
    report: &mut Report,
) -> anyhow::Result<()> {
    let images: Images = programs.iter().map(|it| (it.name.clone(), it.image.clone())).collect();
    let mut may_write = args.fix;
    loop {
        let manifests = [unsaved, &saved_manifests(project, unsaved)?].concat();
        let plan = Plan::new(&objects::plan(manifests, &images).objects, programs);
        let seen = sandbox.run(&plan).await?;
        let fix = Fix::new(&files::manifests(project)?, &seen, programs);
        if std::mem::take(&mut may_write) && !fix.added.is_empty() {
            files::save(project, &fix)?;
            output::note("checking the changed manifests");
            sandbox.clear(&plan).await?;
            continue;
        }
        for (name, image) in &images {
            if !plan.runs.iter().any(|run| objects::images_of(&run.pod).any(|used| used == image)) {
                report.add(Level::Change, format!("no workload in `k8s` has `image: {name}`, so it was not started"));
            }
        }
        for (run, seen) in &seen {
            output::line(&run.label);
            seen.findings(run).into_iter().for_each(|(level, text)| report.add(level, text));
        }
        report_fix(&fix, report);
        if !unsaved.is_empty() {
            report.add(Level::Note, "after `dhow init`, `dhow doctor --fix` adds the ports and folders that it sees");
        }
        return Ok(());
    }
}

fn report_fix(fix: &Fix, report: &mut Report) {
    if !fix.added.is_empty() || !fix.left.is_empty() {
        output::line("manifests");
    }
    if !fix.added.is_empty() {
        report.add(Level::Note, format!("they lack {}. Run `dhow doctor --fix` to add that", fix.added.join(" and ")));
    }
    fix.left.iter().for_each(|instructions| report.add(Level::Note, instructions));
}

/// A `k8s` folder without manifests is no mistake if `dhow init` would add them.
fn saved_manifests(project: &Project, unsaved: &[Tree]) -> anyhow::Result<Vec<Tree>> {
    let mut directories = project.manifest_directories();
    directories.retain(|directory| application::has_manifests(directory));
    if unsaved.is_empty() { project.manifests() } else { crate::kube::manifests(&directories) }
}

/// Returns the component and adds the manifests that `dhow init` would create, without writing them.
fn adopt(directory: PathBuf, adoption: &Adoption, manifests: &mut Vec<Tree>) -> anyhow::Result<Component> {
    let read = |file: &str| {
        if file == SETTINGS { Some(adoption.settings.text.clone()) } else { project::read(&directory, file) }
    };
    let mut recipe = recipe::detect(&read, Profile::Development)?.expect("settings make a component");
    // Otherwise npm writes a lock file.
    recipe.setup.iter_mut().for_each(|it| it.step.env.push(("npm_config_save".to_owned(), "false".to_owned())));
    for file in adoption.manifests.iter().filter(|_| !application::has_manifests(&directory.join(MANIFESTS))) {
        manifests.extend(yaml::read(&file.text)?);
    }
    Ok(Component { name: recipe.name.clone().unwrap_or_default(), directory, recipe })
}

/// Finds the servers that need `dhow init`. If there is nothing else, the given folder need not hold a server.
fn search(project: &Project, at: &Path, rules: Rules, depth: usize, found: &mut Vec<Candidate>) -> anyhow::Result<()> {
    let adoption = |it: &Application<'_>| it.adoption().ok_or_else(|| (Level::Change, it.entry_advice()));
    let of_server = |it: Application<'_>| (!it.is_adopted && it.needs_adapter()).then(|| adoption(&it));
    let is_component = project.components.iter().any(|component| component.directory == at);
    // Beside a component that is set up for Dhow, other folders hold tools or the sources of another platform.
    let is_set_up = |it: &Component| {
        let own = [SETTINGS, MANIFESTS, adapters::LOCK, "spin.toml"].map(|file| it.directory.join(file));
        project.root.join(MANIFESTS).is_dir() || own.iter().any(|path| path.exists())
    };
    let is_examined = is_component || !project.components.iter().any(is_set_up);
    match if is_examined { application::examine(at, of_server)? } else { Ok(None) } {
        Ok(Some(adoption)) => found.push((at.to_owned(), adoption)),
        _ if is_component => {}
        Err(err @ Unrecognized::OtherLanguage(_)) => found.push((at.to_owned(), Err((Level::Fails, err.to_string())))),
        _ if depth > 0 => {
            let rules = project::with_gitignore(rules, at);
            for folder in project::subfolders(at, &rules) {
                search(project, &folder, rules.clone(), depth - 1, found)?;
            }
        }
        _ => {}
    }
    if depth == DEPTH_MAX && found.is_empty() && project.components.is_empty() {
        found.extend(application::examine(at, |it| (at.to_owned(), adoption(&it)))?);
    }
    Ok(())
}

/// Prints the state of each tool, and returns the number of missing ones.
async fn report_tools(heading: &str, tools: &[Tool], directory: &Path) -> usize {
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
