//! The templates in Python.

use super::*;
use crate::templates::File;

/// The adapter as projects without `[app]` contain it.
const ADAPTER: Adapter = Adapter {
    name: "python",
    layers: &[
        &[Source { path: "app.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/app.py")) }, Source { path: "wit/deps/python.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/wit/deps/python.wit")) }, Source { path: "dhow_wasi/__init__.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/__init__.py")) }, Source { path: "dhow_wasi/application.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/application.py")) }, Source { path: "dhow_wasi/asgi.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/asgi.py")) }, Source { path: "dhow_wasi/command.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/command.py")) }, Source { path: "dhow_wasi/connection.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/connection.py")) }, Source { path: "dhow_wasi/django_setup.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/django_setup.py")) }, Source { path: "dhow_wasi/django_sqlite.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/django_sqlite.py")) }, Source { path: "dhow_wasi/files.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/files.py")) }, Source { path: "dhow_wasi/hashing.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/hashing.py")) }, Source { path: "dhow_wasi/http.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/http.py")) }, Source { path: "dhow_wasi/imports.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/imports.py")) }, Source { path: "dhow_wasi/kdf.base64", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/kdf.base64")) }, Source { path: "dhow_wasi/libpq.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/libpq.py")) }, Source { path: "dhow_wasi/libraries.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/libraries.py")) }, Source { path: "dhow_wasi/loop.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/loop.py")) }, Source { path: "dhow_wasi/snapshot.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/snapshot.py")) }, Source { path: "dhow_wasi/sockets.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/sockets.py")) }, Source { path: "dhow_wasi/sqlite.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/sqlite.py")) }, Source { path: "dhow_wasi/ssl.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/ssl.py")) }, Source { path: "dhow_wasi/wsgi.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/wsgi.py")) }],
        WIT_SQLITE,
        WIT_TLS,
    ],
    unrecorded: Some(Unrecorded {
        sign: ("wasi_wsgi.py", "def serve("),
        files: &[("app.py", "a2a6c859b55c88d5"), ("wasi_wsgi.py", "f2307db936a538db")],
    }),
};

/// The files that a build adds besides [`ADAPTER`].
const BUILD: &[Layer] = &[
    &[Source { path: "build.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/build/build.py")) }, Source { path: "wit/world.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/build/wit/world.wit")) }],
    &[Source { path: "dhow_wasi/databases.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/runtime/dhow_wasi/databases.py")) }],
    WIT_IO,
    WIT_WASI,
    WIT_DATABASE,
];

/// Returns the files that a build adds to a project with `[app]`.
pub(crate) fn build_files() -> Vec<File> {
    ADAPTER.layers.iter().chain(BUILD).copied().flatten().map(|source| HTTP.file(source, "")).collect()
}

const COMMON: Layer = &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/base/.gitignore.in")) }, Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/base/dhow.toml")) }];
const NOTES_TEST: Layer = &[Source { path: "test_web.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/notes/test_web.py")) }];

const HTTP: Template = Template {
    kind: "http",
    language: Some("python"),
    about: "An HTTP service in Python, with Flask. It needs Python 3.11 or newer, with `venv`.",
    source: "web.py",
    test: "dhow build   # installs the dependencies\n.dhow/venv/bin/python -m unittest",
    memory: "512Mi",
    wasi_version: None,
    reuses_instances: true,
    adapters: &[&ADAPTER],
    layers: &[COMMON, &[Source { path: "pyproject.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/http/pyproject.toml")) }, Source { path: "test_web.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/http/test_web.py")) }, Source { path: "web.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/http/web.py")) }], DEPLOYMENT, SERVICE],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "postgres",
        about: "A service for notes, with Flask, SQLAlchemy and PostgreSQL. It needs Python 3.11 or newer, with `venv`.",
        layers: &[
            COMMON,
            &[Source { path: "database.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/postgres/database.py")) }, Source { path: "pyproject.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/postgres/pyproject.toml")) }, Source { path: "web.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/postgres/web.py")) }],
            NOTES_TEST,
            POSTGRES,
            POSTGRES_MIGRATIONS,
            SERVICE,
        ],
        ..HTTP
    },
    Template {
        kind: "sqlite",
        about: "A service for notes, with Flask and the node's SQLite. It needs Python 3.11 or newer, with `venv`.",
        layers: &[
            COMMON,
            &[Source { path: "pyproject.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/http/pyproject.toml")) }],
            &[Source { path: "web.py", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/python/templates/sqlite/web.py")) }],
            NOTES_TEST,
            SQLITE,
            SERVICE,
        ],
        ..HTTP
    },
];
