//! Lists a folder's files, so that an existing application in it can be recognized.

use super::{git, read, with_gitignore};
use crate::kube;
use dhow_cli_core::application::{self, Application, Host, Unrecognized};
use dhow_cli_core::project::ignore::Rules;
use dhow_languages::Language;
use dhow_languages::sources::{Ask, Folder, ROOT};
use dhow_languages::tools::Toolchain;
use dhow_types::ColdSort as _;
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The files and folders of one application. More are an error, because manifests must not rest on a part of them.
const ENTRIES_MAX: usize = 200_000;

/// Passes the application in `directory` to `then`.
pub(crate) fn examine<T>(
    directory: &Path,
    then: impl FnOnce(Application<'_>) -> T,
) -> anyhow::Result<Result<T, Unrecognized>> {
    examine_with(directory, &|words| ask(directory, words), then)
}

/// Checks for a server that needs `dhow init`. Every build does so, and therefore no tool is asked.
pub(crate) fn needs_adapter(directory: &Path) -> bool {
    matches!(examine_with(directory, &|_| None, |found| found.needs_adapter()), Ok(Ok(true)))
}

/// Checks a folder for manifests that `dhow deploy` applies. Those in subfolders, such as a chart's, do not count.
pub(crate) fn has_manifests(directory: &Path) -> bool {
    let entries = directory.read_dir();
    entries.is_ok_and(|entries| entries.flatten().any(|entry| kube::is_manifest(&entry.path())))
}

fn examine_with<T>(
    directory: &Path,
    ask: Ask<'_>,
    then: impl FnOnce(Application<'_>) -> T,
) -> anyhow::Result<Result<T, Unrecognized>> {
    let read = |file: &str| read(directory, file);
    let found = if application::is_candidate(&read) { list(directory)? } else { Listed::default() };
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let folder = Folder { name: &name, paths: &found.paths, read: &read };
    Ok(Application::examine(folder, Host { ask, outward_links: &found.outward_links }).map(then))
}

/// Runs a tool in `/`, where no file of the project can choose another program in its place.
fn ask(directory: &Path, words: &[&str]) -> Option<String> {
    let root = directory.to_str()?;
    let variables: Vec<_> = words.iter().map_while(|word| word.split_once('=')).collect();
    let (program, arguments) = words[variables.len()..].split_first()?;
    let mut command = Command::new(program);
    command.args(arguments.iter().map(|word| word.replace(ROOT, root))).envs(variables).current_dir("/");
    let output = command.stdin(Stdio::null()).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).replace(root, ROOT))
}

/// The relative paths in a folder.
#[derive(Default)]
struct Listed {
    paths: Vec<String>,
    outward_links: Vec<String>,
}

/// Lists level by level, without hidden and ignored files, vendored code, virtual environments and links to folders.
fn list(root: &Path) -> anyhow::Result<Listed> {
    let mut found = Listed::default();
    let mut count = 0;
    let vendored = Language::adoptable().flat_map(|(_, it)| it.vendored).copied();
    let markers: Vec<_> = Toolchain::all().filter_map(|it| it.environment_marker).collect();
    let own = Rules::default().with(root, vendored.chain([".*", "!/.docker/"]));
    let mut pending = VecDeque::from([(root.to_owned(), own.clone())]);
    while let Some((folder, rules)) = pending.pop_front() {
        let rules = with_gitignore(rules, &folder);
        let entries = folder.read_dir().map_err(|err| anyhow::anyhow!("reading `{}`: {err}", folder.display()))?;
        let mut entries: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        count += entries.len();
        anyhow::ensure!(
            count <= ENTRIES_MAX,
            "`{}` has more than {ENTRIES_MAX} files that are not ignored",
            root.display()
        );
        entries.cold_sort();
        let leads_out =
            |path: &&PathBuf| path.is_symlink() && !path.canonicalize().is_ok_and(|it| it.starts_with(root));
        for link in entries.iter().filter(leads_out) {
            found.outward_links.push(link.strip_prefix(root)?.to_string_lossy().into_owned());
        }
        for path in entries.into_iter().filter(|path| !rules.ignores(path, path.is_dir())) {
            if !path.is_dir() {
                found.paths.push(path.strip_prefix(root)?.to_string_lossy().into_owned());
            } else if !path.is_symlink() && !markers.iter().any(|marker| path.join(marker).exists()) {
                pending.push_back((path, rules.clone()));
            }
        }
    }
    // `.gitignore` does not apply to tracked files.
    let listed: BTreeSet<_> = found.paths.iter().map(|path| root.join(path)).collect();
    for file in git::tracked(root).difference(&listed).filter(|file| file.is_file() && !file.is_symlink()) {
        let mut parts = file.ancestors().take_while(|path| *path != root);
        if !parts.any(|path| own.ignores(path, path != file)) {
            found.paths.push(file.strip_prefix(root)?.to_string_lossy().into_owned());
        }
    }
    Ok(found)
}
