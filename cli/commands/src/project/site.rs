//! Recognizes the directory of a static site, and packs it with the built-in file server.

use super::program;
use dhow_image::{PackError, Upload};
use std::path::Path;

/// Whether the directory has an `index.html`, and no program or Spin manifest. A module that only a browser can run is
/// one of the site's files.
pub(crate) fn is_site(dir: &Path) -> bool {
    let is_program = |path: &Path| {
        let description = program::read(path).ok().and_then(|bytes| dhow_engine::describe(&bytes).ok());
        description.is_some_and(|found| found.kind != "module" || (found.entry.is_some() && found.missing.is_empty()))
    };
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut modules =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "wasm") && path.is_file());
    dir.join("index.html").is_file() && !dir.join("spin.toml").exists() && !modules.any(|path| is_program(&path))
}

pub(crate) fn pack(dir: &Path) -> Result<Upload, PackError> {
    dhow_image::pack_site(dir, dhow_toolbox::static_server::wasm())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_has_an_index_and_no_program() {
        let browser = wat::parse_str(r#"(module (import "wbg" "alert" (func)) (func (export "greet")))"#).unwrap();
        let command = wat::parse_str(r#"(module (memory 1) (func (export "_start")))"#).unwrap();
        for (files, expected) in [
            (&[("index.html", &b""[..])][..], true),
            (&[("index.html", b""), ("app_bg.wasm", &browser)], true),
            (&[("index.html", b""), ("app.wasm", &command)], false),
            (&[("index.html", b""), ("spin.toml", b"")], false),
            (&[("about.html", b"")], false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            files.iter().for_each(|(name, bytes)| std::fs::write(dir.path().join(name), bytes).unwrap());
            assert_eq!(is_site(dir.path()), expected, "{:?}", files.iter().map(|(name, _)| name).collect::<Vec<_>>());
        }
    }
}
