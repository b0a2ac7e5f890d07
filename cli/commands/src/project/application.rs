//! Lists a folder's files, so that an existing application in it can be recognized.

use super::{read, with_gitignore};
use dhow_cli_core::application::{self, Application, Unrecognized};
use dhow_cli_core::project::ignore::Rules;
use dhow_languages::Language;
use dhow_languages::sources::Folder;
use dhow_languages::tools::Toolchain;
use dhow_types::ColdSort as _;
use std::collections::VecDeque;
use std::path::Path;

/// The files and folders of one application. More are an error, because manifests must not rest on a part of them.
const ENTRIES_MAX: usize = 200_000;

/// Passes the application in `directory` to `then`.
pub(crate) fn examine<T>(
    directory: &Path,
    then: impl FnOnce(Application<'_>) -> T,
) -> anyhow::Result<Result<T, Unrecognized>> {
    let read = |file: &str| read(directory, file);
    let paths = if application::is_candidate(&read) { list(directory)? } else { Vec::new() };
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    Ok(Application::examine(Folder { name: &name, paths: &paths, read: &read }).map(then))
}

/// Lists level by level, without hidden and ignored files, vendored code, virtual environments and links to folders.
fn list(root: &Path) -> anyhow::Result<Vec<String>> {
    let (mut paths, mut count) = (Vec::new(), 0);
    let vendored = Language::adoptable().flat_map(|(_, it)| it.vendored).copied();
    let markers: Vec<_> = Toolchain::all().filter_map(|it| it.environment_marker).collect();
    let mut pending = VecDeque::from([(root.to_owned(), Rules::default().with(root, vendored.chain([".*"])))]);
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
        for path in entries.into_iter().filter(|path| !rules.ignores(path, path.is_dir())) {
            if !path.is_dir() {
                paths.push(path.strip_prefix(root)?.to_string_lossy().into_owned());
            } else if !path.is_symlink() && !markers.iter().any(|marker| path.join(marker).exists()) {
                pending.push_back((path, rules.clone()));
            }
        }
    }
    Ok(paths)
}
