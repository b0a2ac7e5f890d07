//! Reads the files and settings that decide what Git ignores. Without the program `git`, no file counts as tracked.

use dhow_cli_core::project::ignore::{Case, Rules};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Adds the `.gitignore` of a folder.
pub(super) fn with_folder(rules: Rules, folder: &Path) -> Rules {
    with_file(rules, folder, &folder.join(".gitignore"))
}

/// Adds the two sources that rank below `.gitignore` files: the user's global file, and then `info/exclude`.
pub(super) fn with_excludes(rules: Rules, top: &Path) -> Rules {
    let is_insensitive = setting(top, "bool", "core.ignoreCase").is_some_and(|value| value.as_os_str() == "true");
    let rules = rules.with_case(if is_insensitive { Case::Insensitive } else { Case::Sensitive });
    let global = setting(top, "path", "core.excludesFile").or_else(default_excludes);
    let own = common_directory(top).map(|directory| directory.join("info/exclude"));
    global.into_iter().chain(own).fold(rules, |rules, file| with_file(rules, top, &top.join(file)))
}

/// Checks whether a folder is the top of a repository, a submodule or a linked worktree.
pub(super) fn is_top(folder: &Path) -> bool {
    common_directory(folder).is_some()
}

/// Lists the tracked files and the submodules in a folder.
pub(super) fn tracked(folder: &Path) -> BTreeSet<PathBuf> {
    let listed = run(folder, &["ls-files", "-z", "--cached"]).unwrap_or_default();
    let names = listed.split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | b"./"));
    names.map(|name| folder.join(OsStr::from_bytes(name))).collect()
}

/// Git skips a file that it cannot read, too.
fn with_file(rules: Rules, directory: &Path, file: &Path) -> Rules {
    rules.with_text(directory, &std::fs::read(file).unwrap_or_default())
}

/// Finds the directory that all worktrees of a repository share.
fn common_directory(top: &Path) -> Option<PathBuf> {
    let read = |file: PathBuf| std::fs::read_to_string(file).unwrap_or_default();
    let link = read(top.join(".git"));
    let own = top.join(link.strip_prefix("gitdir:").map_or(".git", str::trim));
    own.join("HEAD").exists().then(|| own.join(read(own.join("commondir")).trim()))
}

fn default_excludes() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
    Some(config.join("git/ignore"))
}

fn setting(top: &Path, kind: &str, name: &str) -> Option<PathBuf> {
    let value = run(top, &["config", "-z", &format!("--{kind}"), "--get", name])?;
    Some(OsStr::from_bytes(value.strip_suffix(b"\0")?).into())
}

fn run(folder: &Path, args: &[&str]) -> Option<Vec<u8>> {
    let mut git = Command::new("git");
    git.args(args).current_dir(folder);
    // In a hook, these would make Git take the folder for the top of the repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    Some(git.output().ok().filter(|output| output.status.success())?.stdout)
}
