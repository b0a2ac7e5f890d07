//! `dhow wit`: writes the WIT files of the interfaces that containers can use.

use crate::{output, scaffold};
use dhow_languages::templates;
use std::path::PathBuf;

/// The destination.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The directory to write to
    #[arg(default_value = "wit")]
    dir: PathBuf,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let written = scaffold::write(&args.dir, &templates::interfaces())?;
    output::line(format!("wrote {written} files to {}", args.dir.display()));
    Ok(())
}
