//! `dhow completion`: prints a shell completion script.

use crate::{Cli, command, output};
use clap::CommandFactory as _;
use clap_complete::Shell;

/// For which shell.
#[derive(clap::Args)]
#[command(after_help = "\
For the shell that runs now:  source <(dhow completion bash)
For every new one:            dhow completion bash > ~/.local/share/bash-completion/completions/dhow
zsh:   dhow completion zsh > \"${fpath[1]}/_dhow\"
fish:  dhow completion fish > ~/.config/fish/completions/dhow.fish")]
pub(crate) struct Args {
    /// The shell to generate the script for
    shell: Shell,
}

pub(crate) fn run(args: &Args) {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command::complete(Cli::command()), "dhow", &mut script);
    output::write_all(&script);
}
