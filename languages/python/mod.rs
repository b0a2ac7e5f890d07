//! Python, whose adapter serves WSGI and ASGI applications as handlers, and runs commands such as uvicorn.

mod locks;
mod markers;
pub(crate) mod packing;
mod pathlib;
mod recipe;
mod requirements;
mod sources;
mod templates;

use crate::libraries::Libraries;
use crate::recipe::Read;
use crate::tools::{Tool, Toolchain};
use crate::{Applications, Language};

pub(crate) static LANGUAGE: Language = Language {
    name: "Python",
    templates: templates::TEMPLATES,
    project: Some(("pyproject.toml", recipe::recipe)),
    toolchain: Toolchain {
        install: &[
            ("python3", "sudo apt install python3 python3-venv"),
            ("componentize-py", "pip install componentize-py"),
        ],
        default: || Some(("Python", vec![Tool::program("python3"), venv()])),
        generated: &[".venv/", ".*_cache/", "__pycache__/", "*.egg-info/"],
        module_folders: &["__pycache__"],
        environment_marker: Some("pyvenv.cfg"),
        ..Toolchain::NONE
    },
    libraries: Some(LIBRARIES),
    applications: Some(Applications { variant: Some(&COMMANDS), ..HANDLERS }),
};

/// Programs whose `entry` is a command, such as `python main.py`.
static COMMANDS: Language = Language {
    project: Some(("pyproject.toml", recipe::recipe)),
    libraries: Some(LIBRARIES),
    applications: Some(Applications {
        rules: concat!(include_str!("doctor-command.toml"), include_str!("doctor-shared.toml")),
        is_entry: Some(|entry| sources::command_module(entry).is_some()),
        is_handler: false,
        sources: sources::of_command,
        ..HANDLERS
    }),
    ..Language::new("Python", templates::TEMPLATES)
};

const LIBRARIES: Libraries = Libraries {
    table: include_str!("libraries.toml"),
    direct: dependencies,
    graph: locks::graph,
    listing: None,
    are_linked: |_| true,
};

const HANDLERS: Applications = Applications {
    rules: concat!(include_str!("doctor.toml"), include_str!("doctor-shared.toml")),
    is_used: |read| requirements::FILES.iter().any(|(file, _)| read(file).is_some()),
    marker: "file of Python dependencies, such as requirements.txt",
    is_entry: Some(|entry| entry.split_once(':').is_some_and(|(module, _)| !module.trim().contains(' '))),
    default_entry: None,
    needs_project_file: false,
    is_handler: true,
    command_prefix: None,
    home: "/app",
    mounts_hide_files: false,
    vendored: &[],
    compiler: None,
    sources: sources::of,
    is_listed: sources::is_listed,
    variant: None,
};

fn dependencies(read: Read<'_>) -> Result<Vec<String>, String> {
    Ok(requirements::python(read)?.iter().filter_map(|line| requirements::package(line)).map(str::to_owned).collect())
}

/// Python's support for virtual environments, which Debian packages separately.
fn venv() -> Tool {
    Tool {
        name: "Python's venv module".to_owned(),
        check: "python3 -c 'import ensurepip'".to_owned(),
        install: "sudo apt install python3-venv".to_owned(),
    }
}
