//! The files of a Node.js project that get into its image: all but secrets, local data, tests and manifests.

use crate::packing::{APP_TABLE, Embedding, SET_SOURCES, named};
use crate::recipe::BUILD_DIRECTORY;
use crate::selection::{self, Kind, Selection};
use crate::sources::regex;
use crate::tools::Toolchain;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The products are listed because an incremental compiler does not write its unchanged results again. The defaults
/// select the ignored files that get a warning; `**/*.js` would also name those of coverage reports.
pub(super) const EMBEDDING: Embedding = Embedding {
    defaults: &[
        "*.js",
        "*.?js",
        "*config*.json",
        "*.crt",
        "*.key",
        "*.pem",
        "cert*",
        "config",
        "**/build",
        "**/gen*",
        "**/index.js",
        "**/lib",
        "**/out",
        "public",
        "src",
        "static",
        "views",
    ],
    products: &["**/dist", "**/dist-*", "build", ".output"],
    include_under: Some(APP_TABLE),
};

/// The hidden names that programs need. The last three keep a folder that has no other file.
const HIDDEN_PACKED: [&str; 7] =
    [".env.example", ".output", ".sequelizerc", ".well-known", ".gitignore", ".gitkeep", ".keep"];

/// The usual folders of a build's results. A `package.json` in them does not make their hidden files a tool's settings.
const RESULTS: &str = r"^(build|\.output)/|(^|/)dist(-[^/]*)?/";

/// What no server reads. A test runner would also find the copy of a test.
const UNUSED: &str = concat!(
    r"^(k8s|k8s\.dev|tests?|dhow\.toml|Dockerfile[^/]*|(docker-)?compose[^/]*\.ya?ml)$",
    r"|(^|/)(__tests__|__mocks__|\.DS_Store|package-lock\.json|pnpm-lock\.yaml|yarn\.lock)$",
    r"|\.(test|spec)\.[cm]?[jt]sx?$|\.(log|tsbuildinfo)$"
);

/// Variables and local databases, which stay out even if Git does not ignore them.
const PRIVATE: &str =
    r"\.env$|/\.(env\.|npmrc$|netrc$)|(^|[/.])env\.(dev|local|prod|stag)[a-z]*$|\.(db|sqlite3?)(-journal|-shm|-wal)?$";

pub(super) fn select(selection: &mut Selection<'_>, patterns: &[String]) -> Result<BTreeSet<PathBuf>, String> {
    let tree = selection.tree;
    let [unused, private, results] = [UNUSED, PRIVATE, RESULTS].map(regex);
    let is_hidden =
        |name: &OsStr| name.as_encoded_bytes().starts_with(b".") && !HIDDEN_PACKED.iter().any(|it| name == *it);
    let is_result = |path: &Path| results.is_match(&path.to_string_lossy());
    // The settings and caches of tools are beside a `package.json`.
    let is_at_top = |path: &Path| {
        path.parent() == Some(Path::new(""))
            || (tree.kind(&path.with_file_name("package.json")).is_some() && !is_result(path))
    };
    let skips = |path: &Path| {
        (path.file_name().is_some_and(is_hidden) && is_at_top(path))
            || path.ends_with(".git")
            || path.ends_with(BUILD_DIRECTORY)
            || unused.is_match(&path.to_string_lossy())
            || Toolchain::owns(path, &|marker| tree.kind(&path.join(marker)).is_some())
            || tree.kind(&path.join("CACHEDIR.TAG")).is_some()
    };
    let included = selection::included(selection, patterns)?;
    let mut found = BTreeSet::from_iter(selection::walk(tree, Path::new(""), &skips)?);
    found.retain(|path| tree.is_link(path) || matches!(tree.kind(path), Some(Kind::File { .. })));
    // The driver also compiles the files, and copies them into local packages.
    let mut packed = selection.withhold(included);
    let [mut omitted, mut hidden, mut built] = [const { BTreeSet::new() }; 3];
    for path in selection.withhold(&found - &packed) {
        let is_private = private.is_match(&path.to_string_lossy()) && !path.ends_with(".env.example");
        match path.ancestors().filter(|it| it.file_name().is_some_and(is_hidden)).last() {
            Some(outermost) if !tree.is_built(&path) => hidden.insert(outermost.to_owned()),
            // A link may lead to a secret, or out of the project.
            _ if is_private || tree.is_link(&path) => omitted.insert(path),
            Some(outermost) if !tree.has_sources() => built.insert(outermost.to_owned()),
            _ => packed.insert(path),
        };
    }
    let list = format!("list the files that are needed and hold no secrets in `include` under {APP_TABLE}");
    let remarks = [
        (omitted, "note: variables, databases and links are not packed", list.clone()),
        (hidden, "note: hidden files are not packed", list),
        (built, "warning: the build's hidden results are not packed", format!("to pack them, {SET_SOURCES}")),
    ];
    for (files, fact, hint) in remarks.iter().filter(|(files, ..)| !files.is_empty()) {
        selection.messages.push(format!("{fact}: {}\nhint: {hint}", named(files)));
    }
    Ok(packed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selection::tests::run;

    #[test]
    fn secrets_and_local_data_stay_out() {
        for (files, patterns, packed, says) in [
            ("a.js .env .npmrc .git/config d/.DS_Store node_modules/a.js", "", "a.js", ""),
            ("a/b/secret.json", "", "", "withheld: a/b/secret.json"),
            ("k8s/a.yaml compose.yaml test/a.js d/a.spec.ts d/test/a.js", "", "d/test/a.js", ""),
            (".env.example d/.well-known/a e/.gitkeep", "", ".env.example d/.well-known/a e/.gitkeep", ""),
            ("a.db d/prod.env link", "", "", "not packed: a.db, d/prod.env, link\n"),
            ("env.js env.production a.env.local", "", "env.js", "not packed: a.env.local, env.production\n"),
            ("a.db .env", "a.db .env", ".env a.db", ""),
            ("dist/.new d/.new/a .new p/package.json p/.new", "", "d/.new/a dist/.new p/package.json", ""),
            (".0.6 dist/.new/a", "", "", "hidden results are not packed: dist/.new\n"),
            ("build/.aws/key d/.env.local", "", "", "hidden files are not packed: build/.aws, d/.env.local\n"),
            (".0.6 build/.htpasswd dist/.hash", "dist/.hash", "dist/.hash", "not packed: build/.htpasswd\n"),
            ("d/.new/.env.test dist/.git/a d/.env.example", "", "d/.env.example", "not packed: d/.new/.env.test\n"),
            ("d/a d/secret", "d", "d/a", "withheld: d/secret"),
        ] {
            let (found, messages) = run(select, files, patterns).unwrap();
            assert_eq!(found, packed, "{files}");
            assert!(messages.contains(says) && messages.is_empty() == says.is_empty(), "{messages}");
        }
    }
}
