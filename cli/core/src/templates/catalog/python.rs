//! The templates in Python.

use super::*;

const ADAPTER: Adapter = Adapter {
    name: "python",
    layers: &[layer!("python": "app.py", "wasi_wsgi.py")],
    unrecorded: Some(Unrecorded {
        sign: ("wasi_wsgi.py", "def serve("),
        files: &[("app.py", "a2a6c859b55c88d5"), ("wasi_wsgi.py", "f2307db936a538db")],
    }),
};

const HTTP: Template = Template {
    kind: "http",
    language: Some("python"),
    about: "An HTTP service in Python, with Flask. It needs Python 3.11 or newer, with `venv`.",
    source: "web.py",
    test: "dhow build   # creates .venv\n.venv/bin/python -m unittest",
    memory: "512Mi",
    wasi_version: None,
    reuses_instances: false,
    adapters: &[&ADAPTER],
    layers: &[
        layer!("python": ".gitignore.in", "pyproject.toml", "test_web.py", "web.py"),
        WIT_IO,
        WIT_WASI,
        WIT_DHOW,
        WIT_EXTRAS,
        DEPLOYMENT,
        SERVICE,
    ],
};

pub(super) const TEMPLATES: &[Template] = &[HTTP];
