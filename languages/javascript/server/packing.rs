//! The files of a Node.js project that get into its image: all but secrets, local data, tests and manifests.

use crate::packing::{APP_TABLE, Embedding, named};
use crate::selection::{self, Kind, Selection};
use crate::sources::regex;
use crate::tools::Toolchain;
use std::collections::BTreeSet;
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

/// What no server reads. A test runner would also find the copy of a test.
const UNUSED: &str = concat!(
    r"^(k8s|k8s\.dev|tests?|dhow\.toml|Dockerfile[^/]*|(docker-)?compose[^/]*\.ya?ml)$",
    r"|(^|/)(__tests__|__mocks__|package-lock\.json|pnpm-lock\.yaml|yarn\.lock)$",
    r"|\.(test|spec)\.[cm]?[jt]sx?$|\.(log|tsbuildinfo)$"
);

/// Variables and local databases, which stay out even if Git does not ignore them.
const PRIVATE: &str = r"\.env$|(^|[/.])env\.(dev|local|prod|stag)[a-z]*$|\.(db|sqlite3?)(-journal|-shm|-wal)?$";

pub(super) fn select(selection: &mut Selection<'_>, patterns: &[String]) -> Result<BTreeSet<PathBuf>, String> {
    let (tree, [unused, private]) = (selection.tree, [UNUSED, PRIVATE].map(regex));
    let skips = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        (name.starts_with('.') && !HIDDEN_PACKED.contains(&&*name))
            || unused.is_match(&path.to_string_lossy())
            || Toolchain::owns(path, &|marker| tree.kind(&path.join(marker)).is_some())
            || tree.kind(&path.join("CACHEDIR.TAG")).is_some()
    };
    let (mut packed, mut omitted) = (selection::included(selection, patterns)?, BTreeSet::new());
    // The driver also compiles the files, and copies them into local packages.
    packed.retain(|file| !tree.is_withheld(file));
    for path in selection::walk(tree, Path::new(""), &skips)? {
        match tree.kind(&path) {
            _ if packed.contains(&path) || tree.is_withheld(&path) => {}
            // A link may lead to a secret, or out of the project.
            _ if tree.is_link(&path) => omitted.extend([path]),
            Some(Kind::File { .. }) if private.is_match(&path.to_string_lossy()) => omitted.extend([path]),
            Some(Kind::File { .. }) => packed.extend([path]),
            _ => {}
        }
    }
    if !omitted.is_empty() {
        selection.messages.push(format!(
            "note: variables, databases and links are not packed: {}\nhint: list the files that are needed and hold no \
             secrets in `include` under {APP_TABLE}",
            named(&omitted)
        ));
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
            ("a.js .env .npmrc .git/config d/.env.local secret.js node_modules/a.js", "", "a.js", ""),
            ("k8s/a.yaml compose.yaml test/a.js d/a.spec.ts d/test/a.js", "", "d/test/a.js", ""),
            (".env.example d/.well-known/a e/.gitkeep", "", ".env.example d/.well-known/a e/.gitkeep", ""),
            ("a.db d/prod.env link", "", "", "not packed: a.db, d/prod.env, link\n"),
            ("env.js env.production a.env.local", "", "env.js", "not packed: a.env.local, env.production\n"),
            ("a.db .env", "a.db .env", ".env a.db", ""),
            ("d/a d/secret", "d", "d/a", ""),
        ] {
            let (found, messages) = run(select, files, patterns).unwrap();
            assert_eq!(found, packed, "{files}");
            assert!(messages.contains(says) && messages.is_empty() == says.is_empty(), "{messages}");
        }
    }
}
