//! Follows the imports of a JavaScript or TypeScript program.

use crate::sources::{Folder, Sources, code_lines, is_within, join, parent, regex};
use std::collections::BTreeSet;

/// The endings that a bundler tries for an import.
const SCRIPT_ENDINGS: [&str; 9] = [".ts", ".tsx", ".js", ".jsx", ".mts", ".mjs", ".cjs", "/index.ts", "/index.js"];

pub(super) fn of(folder: Folder<'_>, entry: &str) -> Sources {
    let import = regex(r#"(?:(?:^|[\s}])from|^\s*import|\b(?:import|require)\s*\()\s*['"`]([^'"`\s]+)['"`]"#);
    let paths: BTreeSet<&str> = folder.paths.iter().map(String::as_str).collect();
    // TypeScript's imports name the compiled file.
    let resolve = |path: &str| {
        let stem = path.trim_end_matches(".js").trim_end_matches(".mjs");
        let tried = SCRIPT_ENDINGS.iter().map(|ending| join(".", &format!("./{stem}{ending}")));
        [path.to_owned()].into_iter().chain(tried).find(|path| paths.contains(path.as_str()))
    };
    let packages = crate::libraries::direct(&super::LANGUAGE, folder.read).unwrap_or_default();
    let mut sources = Sources::default();
    let mut pending = Vec::from_iter(resolve(&join(".", entry)));
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let Some(text) = folder.text(&path).filter(|_| seen.insert(path.clone())) else { continue };
        let lines =
            code_lines(&text).filter(|(_, line)| ["from", "import", "require"].iter().any(|it| line.contains(it)));
        for (_, line) in lines.filter(|(_, line)| !line.contains("import type ") && !line.contains("export type ")) {
            for name in import.captures_iter(line).filter_map(|groups| Some(groups.get(1)?.as_str())) {
                // The usual aliases of `tsconfig.json`. Others are not followed.
                let alias = name.trim_start_matches(['@', '~', '#']).trim_start_matches('/');
                let own = match name.starts_with('.') {
                    true => resolve(&join(parent(&path), name)),
                    false if packages.iter().any(|package| is_within(name, package)) => None,
                    false if alias == name && !name.contains('/') => None,
                    false => resolve(&format!("src/{alias}")).or_else(|| resolve(alias)),
                };
                pending.extend(own);
            }
        }
        sources.files.push((path, text));
    }
    sources
}
