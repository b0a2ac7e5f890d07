//! The templates in Python.

use crate::templates::File;
use crate::templates::catalog::*;

/// The adapter as projects without `[app]` contain it.
const ADAPTER: Adapter = Adapter {
    name: "python",
    layers: &[
        layer!("python/runtime": "app.py", "wit/deps/python.wit"),
        folder!("python/runtime"),
        WIT_SQLITE,
        WIT_TLS,
    ],
    except: &[
        "dhow_wasi/database_files.py",
        "dhow_wasi/nesting.base64",
        "dhow_wasi/nesting.py",
        "dhow_wasi/node_sqlite.py",
        "dhow_wasi/own_sqlite.py",
        "dhow_wasi/serial_port.py",
        "dhow_wasi/vfs.base64",
    ],
    unrecorded: Some(Unrecorded {
        sign: ("wasi_wsgi.py", "def serve("),
        files: &[("app.py", "a2a6c859b55c88d5"), ("wasi_wsgi.py", "f2307db936a538db")],
    }),
};

const BUILD: &[Layer] = &[
    folder!("python/build"),
    folder!("python/runtime"),
    layer!("python": "libraries.toml"),
    WIT_IO,
    WIT_WASI,
    WIT_DATABASE,
    WIT_SERIAL,
    WIT_SQLITE,
    WIT_TLS,
];

/// Returns the files that a build adds to a project with `[app]`.
pub(super) fn build_files() -> Vec<File> {
    BUILD.iter().copied().flatten().map(|source| HTTP.file(source, "")).collect()
}

const COMMON: Layer = folder!("python/templates/base");
const NOTES_TEST: Layer = folder!("python/templates/notes");

const HTTP: Template = Template {
    kind: "http",
    language: Some("python"),
    about: "An HTTP service in Python, with Flask. It needs Python 3.15 or newer, with `venv`.",
    source: "web.py",
    test: "dhow build   # installs the dependencies\n.dhow/venv/bin/python -m unittest",
    memory: "512Mi",
    wasi_version: None,
    reuses_instances: true,
    starts_in_root: false,
    adapters: &[&ADAPTER],
    layers: &[COMMON, folder!("python/templates/http"), DEPLOYMENT, SERVICE],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "postgres",
        about: "A service for notes, with Flask, SQLAlchemy and PostgreSQL. It needs Python 3.15 or newer, with `venv`.",
        layers: &[COMMON, folder!("python/templates/postgres"), NOTES_TEST, POSTGRES, POSTGRES_MIGRATIONS, SERVICE],
        ..HTTP
    },
    Template {
        kind: "sqlite",
        about: "A service for notes, with Flask and SQLite. It needs Python 3.15 or newer, with `venv`.",
        layers: &[
            COMMON,
            layer!("python/templates/http": "pyproject.toml"),
            folder!("python/templates/sqlite"),
            NOTES_TEST,
            SQLITE,
            SERVICE,
        ],
        ..HTTP
    },
];
