//! `dhow completion`: prints a shell completion script, which asks this program for candidates.

mod candidates;

use crate::{Cli, command, output};
use clap::CommandFactory as _;
use clap_complete::env::Shells;
use clap_complete::{CompleteEnv, Shell};

/// The script sets this variable to the shell's name.
const SHELL_ENV: &str = "DHOW_COMPLETE";

/// The library's script only registers its function, so the Tab that loads it from `fpath` would do nothing.
const ZSH_AUTOLOAD: &str = "if [[ $funcstack[1] == _dhow ]]; then _clap_dynamic_completer_dhow \"$@\"; fi\n";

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

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let shells = Shells::builtins();
    let mut script = Vec::new();
    let shell = shells.completer(&args.shell.to_string()).ok_or_else(|| anyhow::anyhow!("unsupported shell"))?;
    shell.write_registration(SHELL_ENV, "dhow", "dhow", "dhow", &mut script)?;
    if args.shell == Shell::Zsh {
        script.extend(ZSH_AUTOLOAD.bytes());
    }
    output::write_all(&script);
    Ok(())
}

/// Prints the candidates and exits, if the script has started this process. Call it before there are other threads.
pub(crate) fn answer_shell() {
    let definitions = || candidates::attach(command::complete(Cli::command()), "");
    CompleteEnv::with_factory(definitions).var(SHELL_ENV).complete();
}
