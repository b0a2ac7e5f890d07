//! `dhow new`: writes a project from a template.

use crate::{output, scaffold};
use clap::builder::PossibleValuesParser;
use dhow_cli_core::application;
use dhow_languages::templates::{self, KINDS, Request};
use std::path::Path;

/// The project to create.
#[derive(clap::Args)]
#[command(after_help = format!("Templates and their languages:\n{}", templates::listing()))]
pub(crate) struct Args {
    /// The name of the new directory, the image and the Kubernetes objects
    name: String,
    /// The programming language
    #[arg(short, long, value_parser = PossibleValuesParser::new(templates::languages()))]
    lang: Option<String>,
    /// The kind of project
    #[arg(short, long, default_value = "http", value_parser = PossibleValuesParser::new(KINDS))]
    template: String,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let Args { name, lang, template } = args;
    anyhow::ensure!(name != ".", "invalid name `.`\nhint: `dhow init` adopts the application in this folder");
    let project = templates::project(Request { name, language: lang.as_deref(), kind: template })?;
    let is_used = application::is_candidate(&|file| crate::project::read(Path::new(name), file));
    scaffold::write(Path::new(name), &project.files).map_err(|err| match is_used {
        true => anyhow::anyhow!("{err:#}\nhint: `dhow init {name}` adopts the application that is there"),
        false => err,
    })?;
    output::line(format!("created {name}; the code is in {name}/{}. To run it:\n", project.source));
    output::line(format!("  cd {name}\n  dhow dev"));
    Ok(())
}
