//! Chooses the folder at which a claim keeps a written file.

use dhow_languages::sources::is_within;

/// Folders that are too general for a mount. Those below them can have one.
const GENERAL: &str = "/etc /home /mnt /opt /root /srv /usr /usr/local /usr/share /usr/src /var /var/lib";

/// Folders that belong to a runtime or the node, with all below them.
const RESERVED: [&str; 4] = ["/etc/ssl", "/proc", "/sys", "/usr/lib"];

/// The names of folders whose files are disposable. The node does not even list those in `/tmp` and the like.
const TEMPORARY: [&str; 4] = ["tmp", "temp", ".tmp", ".temp"];

/// The names of folders for assets and build results. A start that writes among their packed files generates more of them.
const GENERATED: [&str; 4] = ["build", "dist", "public", "static"];

/// Files that only keep an empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

/// Checks for a file that need not outlive its Pod.
pub(super) fn is_disposable(file: &str, packed: &[String]) -> bool {
    let is_database = [".db", ".sqlite"].iter().any(|extension| file.contains(extension));
    let is_asset = file.rsplit('/').skip(1).any(|folder| GENERATED.contains(&folder)) && !is_database;
    is_temporary(file) || (is_asset && mount_for(file, packed).is_none())
}

fn is_temporary(file: &str) -> bool {
    // A log could fill the claim that also holds the data.
    is_within(file, "/var/log") || file.rsplit('/').skip(1).any(|folder| TEMPORARY.contains(&folder))
}

/// Returns the outermost folder of a file that has none of the `packed` files, which a mount would hide.
pub(super) fn mount_for<'a>(file: &'a str, packed: &[String]) -> Option<&'a str> {
    let is_needed = |path: &&String| !path.rsplit('/').next().is_some_and(|name| PLACEHOLDERS.contains(&name));
    let is_free = |folder: &&str| {
        !GENERAL.split(' ').any(|general| general == *folder)
            && !RESERVED.iter().any(|reserved| is_within(folder, reserved))
            && !folder.split('/').any(|name| name == "node_modules")
            && !packed.iter().filter(is_needed).any(|path| is_within(path, folder))
    };
    file.match_indices('/').skip(1).map(|(end, _)| &file[..end]).find(is_free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_hides_no_packed_file() {
        let packed = ["/app/dist/index.js", "/app/uploads/.gitkeep"].map(str::to_owned);
        for (file, expected) in [
            ("/data/store/1/a", Some("/data")),
            ("/var/lib/shop/a", Some("/var/lib/shop")),
            ("/app/uploads/a", Some("/app/uploads")),
            ("/app/dist/state/a", Some("/app/dist/state")),
            ("/app/dist/a", None),
            ("/app/node_modules/a/b", None),
            ("/app/a.db", None),
            ("/etc/ssl/certs/a", None),
            ("/a", None),
        ] {
            assert_eq!(mount_for(file, &packed), expected, "{file}");
        }
        for (file, expected) in
            [("/app/dist/a", true), ("/app/dist/a.db", false), ("/app/dist/new/a", false), ("/app/a", false)]
        {
            assert_eq!(is_disposable(file, &packed), expected, "{file}");
        }
    }
}
