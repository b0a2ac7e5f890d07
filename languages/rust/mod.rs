//! Rust, which Cargo builds for WASI. For an application, a driver first edits copies of tokio and a few other crates.

mod crates;
mod program;
mod programs;
mod recipe;
mod sources;
mod templates;

use crate::libraries::Libraries;
use crate::tools::{Tool, Toolchain};
use crate::{Applications, Language};

pub use recipe::CARGO;

pub(crate) static LANGUAGE: Language = Language {
    name: "Rust",
    templates: templates::TEMPLATES,
    project: Some(("Cargo.toml", recipe::recipe)),
    toolchain: Toolchain {
        install: &[("cargo", "curl --proto '=https' -sSf https://sh.rustup.rs | sh")],
        default: || Some(("Rust", vec![Tool::program("cargo"), rust_target("wasm32-wasip2")])),
        of_arguments: targets,
        modernize: recipe::with_current_target,
        check_program: Some(program::check),
        lock_files: &["Cargo.lock"],
        generated: &["target/"],
        ..Toolchain::NONE
    },
    libraries: Some(Libraries {
        table: include_str!("libraries.toml"),
        direct: |read| Ok(crates::direct(read)),
        graph: crates::graph,
        listing: None,
        are_linked: |_| true,
    }),
    applications: Some(Applications {
        rules: include_str!("doctor.toml"),
        is_used: |read| read("Cargo.toml").is_some(),
        marker: "Cargo.toml",
        is_entry: Some(is_entry),
        default_entry: None,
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

fn is_entry(entry: &str) -> bool {
    entry.ends_with(".rs")
}

fn targets(program: &str, arguments: &[&str]) -> Vec<Tool> {
    arguments.iter().copied().filter(|it| program == "cargo" && it.starts_with("wasm32-")).map(rust_target).collect()
}

fn rust_target(target: &str) -> Tool {
    Tool {
        name: format!("the Rust target {target}"),
        check: format!("test -d \"$(rustc --print target-libdir --target {target})\""),
        install: format!("rustup target add {target}"),
    }
}
