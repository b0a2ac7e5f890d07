//! JavaScript and TypeScript, as handlers whose adapter provides the web platform's APIs. `server` has programs for Node.js.

mod locks;
mod recipe;
mod server;
mod sources;
mod templates;

use crate::libraries::Libraries;
use crate::recipe::Read;
use crate::tools::{Tool, Toolchain};
use crate::{Applications, Language};

pub(crate) static LANGUAGE: Language = Language {
    name: "JavaScript",
    templates: templates::TEMPLATES,
    project: Some(("package.json", recipe::recipe)),
    toolchain: Toolchain {
        install: &[
            ("node", "sudo apt install nodejs npm, or see https://nodejs.org/en/download"),
            ("npm", "sudo apt install npm, or see https://nodejs.org/en/download"),
            ("npx", "sudo apt install npm, or see https://nodejs.org/en/download"),
            ("pnpm", "npm install --global pnpm"),
            ("yarn", "npm install --global yarn"),
        ],
        default: || Some(("JavaScript and TypeScript", vec![Tool::program("node"), Tool::program("npm")])),
        lock_files: &["package-lock.json", "pnpm-lock.yaml", "yarn.lock"],
        generated: &["node_modules/"],
        module_folders: &["node_modules"],
        ..Toolchain::NONE
    },
    libraries: Some(Libraries {
        table: include_str!("libraries.toml"),
        direct: dependencies,
        graph: locks::graph,
        listing: None,
        are_linked: has_compiler,
    }),
    applications: Some(Applications { variant: Some(&server::LANGUAGE), ..HANDLERS }),
};

const HANDLERS: Applications = Applications {
    rules: concat!(include_str!("doctor.toml"), include_str!("doctor-shared.toml")),
    is_used: |read| read("package.json").is_some(),
    marker: "package.json",
    is_entry: Some(is_script),
    default_entry: None,
    needs_project_file: true,
    is_handler: true,
    command_prefix: Some("node "),
    home: "",
    mounts_hide_files: false,
    vendored: &[],
    compiler: None,
    sources: |folder, entry| Some(sources::of(folder, entry)),
    is_listed: |_, _, _| false,
    variant: None,
};

fn dependencies(read: Read<'_>) -> Result<Vec<String>, String> {
    let package = serde_json::from_str(read("package.json").as_deref().unwrap_or("{}"));
    let package: serde_json::Value = package.map_err(|err| format!("package.json: {err}"))?;
    Ok(package["dependencies"].as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect())
}

/// Without a component's toolchain, the dependencies are those of a site, and run in a browser.
fn has_compiler(read: Read<'_>) -> bool {
    read("package.json").is_some_and(|text| ["componentize", "jco", "j2w"].iter().any(|it| text.contains(it)))
}

fn is_script(path: &str) -> bool {
    matches!(path.rsplit_once('.'), Some((_, "js" | "mjs" | "cjs" | "jsx" | "ts" | "mts" | "cts" | "tsx")))
}
