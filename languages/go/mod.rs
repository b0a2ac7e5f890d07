//! Go, whose adapter is an overlay of the standard library.

mod modules;
mod programs;
mod recipe;
mod sources;
mod templates;

use crate::libraries::Libraries;
use crate::tools::{Tool, Toolchain};
use crate::{Applications, Language};

pub(crate) static LANGUAGE: Language = Language {
    name: "Go",
    templates: templates::TEMPLATES,
    project: Some(("go.mod", recipe::recipe)),
    toolchain: Toolchain {
        install: &[
            ("go", "sudo apt install golang-go, or see https://go.dev/doc/install"),
            ("tinygo", "see https://tinygo.org/getting-started/install/"),
        ],
        default: || Some(("Go", vec![Tool::program("go")])),
        lock_files: &["go.sum"],
        ..Toolchain::NONE
    },
    libraries: Some(Libraries {
        table: include_str!("libraries.toml"),
        direct: |read| Ok(modules::direct(read)),
        graph: modules::graph,
        listing: Some(modules::LIST),
        are_linked: |_| true,
    }),
    applications: Some(Applications {
        rules: include_str!("doctor.toml"),
        is_used: |read| read("go.mod").is_some(),
        marker: "go.mod",
        is_entry: None,
        default_entry: Some("."),
        needs_project_file: true,
        is_handler: false,
        command_prefix: None,
        home: "",
        mounts_hide_files: true,
        vendored: &["/vendor/"],
        compiler: Some(programs::COMPILER),
        sources: sources::of,
        is_listed: |_, _, _| false,
        variant: None,
    }),
};
