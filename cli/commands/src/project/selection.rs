//! Tells a build driver which files to pack. `languages/common/build/select.sh` is the other side.

use super::ignored::{Choice, Ignored, resolve};
use dhow_files::{Access, if_found};
use dhow_languages::recipe::BUILD_DIRECTORY;
use dhow_languages::selection::{Kind, Selection, Selector, Tree};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time between two checks for a request.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Removes a file when it is dropped.
struct Marker(PathBuf);

impl Drop for Marker {
    fn drop(&mut self) {
        // If it stays, a driver that runs on its own only waits for some seconds.
        let _removed = std::fs::remove_file(&self.0);
    }
}

/// Answers requests until the future is dropped. It is ready for them after its first poll.
pub(super) async fn serve(directory: &Path, selector: Selector, ignored: &Ignored<'_>) -> io::Result<Infallible> {
    let folder = directory.join(BUILD_DIRECTORY).join("selection");
    let [ready, asked, busy] = ["ready", "asked", "busy"].map(|name| Marker(folder.join(name)));
    std::fs::create_dir_all(&folder)?;
    // Another build of this project removes the markers when it ends, and perhaps a request among them.
    let has_lost_markers = || ![&ready, &asked, &busy].iter().any(|it| it.0.exists()) && folder.exists();
    // The first list is for a driver that cannot ask, because it runs in a copy of the project.
    loop {
        let disk = Disk { directory, ignored, withheld: ignored.withheld() };
        answer(&folder, selector, &disk)?;
        if_found(std::fs::remove_file(&busy.0))?;
        std::fs::write(&ready.0, "")?;
        while std::fs::rename(&asked.0, &busy.0).is_err() && !has_lost_markers() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Writes `messages`, and `files` unless the selection fails.
fn answer(folder: &Path, selector: Selector, tree: &Disk<'_>) -> io::Result<()> {
    let mut selection = Selection::new(tree);
    let list = folder.join("files");
    match selector(&mut selection, &tree.ignored.packing.include) {
        Ok(files) => {
            let parts: Vec<_> = files.iter().flat_map(|file| [file.as_os_str().as_encoded_bytes(), b"\0"]).collect();
            dhow_files::write(&list, &parts.concat(), Access::Public)?;
            tree.ignored.record(Choice { packed: files, withheld: selection.withheld });
        }
        Err(problem) => {
            selection.messages.push(format!("error: {problem}"));
            if_found(std::fs::remove_file(list))?;
        }
    }
    std::fs::write(folder.join("messages"), selection.messages.into_iter().map(|it| it + "\n").collect::<String>())
}

struct Disk<'a> {
    directory: &'a Path,
    withheld: BTreeSet<PathBuf>,
    ignored: &'a Ignored<'a>,
}

impl Tree for Disk<'_> {
    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, String> {
        let entries = self.directory.join(folder).read_dir();
        let paths = entries.and_then(|entries| entries.map(|entry| Ok(folder.join(entry?.file_name()))).collect());
        paths.map_err(|err| format!("reading `{}`: {err}", folder.display()))
    }

    fn kind(&self, path: &Path) -> Option<Kind> {
        Some(match self.directory.join(path).metadata().ok()? {
            found if found.is_file() => Kind::File { bytes: found.len() },
            found if found.is_dir() => Kind::Folder,
            _ => Kind::Other,
        })
    }

    fn is_link(&self, path: &Path) -> bool {
        self.directory.join(path).is_symlink()
    }

    fn is_withheld(&self, file: &Path) -> bool {
        let folder = file.parent().and_then(|folder| resolve(self.directory, folder));
        folder.zip(file.file_name()).is_some_and(|(folder, name)| self.withheld.contains(&folder.join(name)))
    }

    fn is_excluded(&self, file: &Path) -> bool {
        self.ignored.is_excluded(file)
    }

    fn is_built(&self, file: &Path) -> bool {
        self.ignored.is_built(file)
    }

    fn has_sources(&self) -> bool {
        self.ignored.packing.sources.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_languages::packing::Packing;
    use dhow_languages::selection::{included, script};

    #[tokio::test]
    async fn a_driver_gets_the_files_that_exist_when_it_asks() {
        let project = tempfile::tempdir().unwrap();
        let ask = async |before: &str| {
            let mut shell = tokio::process::Command::new("sh");
            shell.arg("-c").arg(format!("{before}\n{}", script().text)).current_dir(&project);
            let output = shell.output().await.unwrap();
            (output.status.success(), String::from_utf8([output.stderr, output.stdout].concat()).unwrap())
        };
        let packing = Packing { include: vec!["*.js".to_owned()], ..Packing::default() };
        let ignored = Ignored::find(project.path(), packing).unwrap();
        let driver = async {
            assert_eq!(ask("touch a.js 'b c.js'").await, (true, "a.js\0b c.js\0".to_owned()));
            assert!(matches!(ask("rm *.js").await, (false, text) if text.contains("`*.js` matches no file")));
            assert_eq!(ask("touch d.js").await, (true, "d.js\0".to_owned()));
            assert_eq!(ask("export CDPATH=.").await, (true, "d.js\0".to_owned()));
            // Another build has ended.
            let other =
                "rm .dhow/selection/ready; timeout 60 sh -c 'until [ -e .dhow/selection/ready ]; do sleep 0.01; done'";
            assert_eq!(ask(&format!("{other}; mv d.js e.js")).await, (true, "e.js\0".to_owned()));
        };
        tokio::select! {
            biased;
            Err(err) = serve(project.path(), included, &ignored) => panic!("{err}"),
            () = driver => {}
        }
        assert!(matches!(ask("").await, (true, text) if text.ends_with("are not packed\ne.js\0")));
    }
}
