//! The names by which guests ask for databases.

use std::path::{Component, Path, PathBuf};

use percent_encoding::percent_decode_str;

/// A guest's name for a database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Name {
    Label(String),
    /// An absolute path in the container, without `.` or `..`.
    Path(String),
    /// A database that ends with the container.
    Scratch(String),
}

/// The way in which a database is opened.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Access {
    /// As the database of a connection. It is created with its directories, as by Dhow 0.5.
    Connect,
    /// It is created in a directory that exists.
    Create,
    Write,
    Read,
}

impl Name {
    /// Reads a name of Dhow's own interfaces. In Spin's, every name is a label.
    pub(super) fn parse(name: String) -> Self {
        match name {
            path if path.starts_with('/') => Self::path("/", &path),
            name if name.starts_with(":memory:") => Self::Scratch(name),
            label => Self::Label(label),
        }
    }

    /// Reads the file name of `ATTACH` or `VACUUM INTO`, which may be a URI.
    ///
    /// SQLite must not read URIs itself: their parameters `vfs` and `cache` lead out of the container.
    pub(super) fn parse_file(directory: &str, name: &str) -> Result<(Self, Access), String> {
        let Some(uri) = name.strip_prefix("file:") else { return Ok((Self::path(directory, name), Access::Create)) };
        let uri = uri.split('#').next().unwrap_or_default();
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let path = path.strip_prefix("//localhost").unwrap_or(path);
        if path.is_empty() || path == ":memory:" || (path.starts_with("//") && !path.starts_with("///")) {
            return Err(format!("`{name}` names no file; a database in memory is `:memory:`"));
        }
        let mut access = Access::Create;
        for parameter in query.split('&') {
            access = match parameter.split_once('=') {
                Some(("mode", "ro") | ("immutable", "1" | "true")) => Access::Read,
                Some(("mode", "rw")) => Access::Write,
                Some(("mode", "rwc")) => access,
                Some(("mode" | "vfs", _)) => return Err(format!("the parameter `{parameter}` is not supported")),
                _ => access,
            };
        }
        Ok((Self::path(directory, &percent_decode_str(path).decode_utf8_lossy()), access))
    }

    fn path(directory: &str, name: &str) -> Self {
        let mut path = PathBuf::from("/");
        for part in Path::new(directory).join(name).components() {
            match part {
                Component::Normal(name) => path.push(name),
                Component::ParentDir => _ = path.pop(),
                _ => {}
            }
        }
        Self::Path(path.to_string_lossy().into_owned())
    }

    pub(super) fn text(&self) -> &str {
        let (Self::Label(text) | Self::Path(text) | Self::Scratch(text)) = self;
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_become_paths_of_the_container() {
        for (name, expected) in [
            ("a.db", Some(("/app/a.db", Access::Create))),
            ("../../../etc/./a?b", Some(("/etc/a?b", Access::Create))),
            ("file:a%20b.db?cache=shared&mode=ro#x", Some(("/app/a b.db", Access::Read))),
            ("file:///%2e%2e/a?mode=rw", Some(("/a", Access::Write))),
            ("file://localhost/a", Some(("/a", Access::Create))),
            ("file://host/a", None),
            ("file:a?vfs=unix", None),
            ("file:a?mode=memory", None),
            ("file::memory:", None),
        ] {
            let expected = expected.map(|(path, access)| (Name::Path(path.to_owned()), access));
            assert_eq!(Name::parse_file("/app", name).ok(), expected, "{name}");
        }
    }
}
