//! The templates in JavaScript and TypeScript.

use super::*;

const NODE: Layer = layer!("node": ".gitignore.in", "src/wasi.d.ts", "tsconfig.json", "wit/world.wit");

const JS: Adapter = Adapter {
    name: "javascript",
    layers: &[layer!("js": "src/main.js")],
    unrecorded: Some(Unrecorded {
        sign: ("src/main.js", "app.fetch(event.request, env)"),
        files: &[("src/main.js", "c1bb16dd267de786")],
    }),
};

const TS: Adapter = Adapter {
    name: "typescript",
    layers: &[layer!("ts": "src/main.ts")],
    unrecorded: Some(Unrecorded {
        sign: ("src/main.ts", "app.fetch(event.request, env)"),
        files: &[("src/main.ts", "51b9ffc5160c5653")],
    }),
};

const HTTP: Template = Template {
    kind: "http",
    language: Some("js"),
    about: "An HTTP service in JavaScript, with Hono. It needs Node.js 20 or newer.",
    source: "src/app.js",
    test: "npm install\nnpm test",
    memory: "256Mi",
    wasi_version: Some("0.2.10"),
    reuses_instances: false,
    adapters: &[&JS],
    layers: &[
        NODE,
        layer!("js": "package.json", "src/app.js", "src/app.test.js"),
        WIT_IO,
        WIT_WASI,
        DEPLOYMENT,
        SERVICE,
    ],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        language: Some("ts"),
        about: "An HTTP service in TypeScript, with Hono. It needs Node.js 20 or newer.",
        source: "src/app.ts",
        adapters: &[&TS],
        layers: &[
            NODE,
            layer!("ts": "package.json", "src/app.ts", "src/app.test.ts"),
            WIT_IO,
            WIT_WASI,
            DEPLOYMENT,
            SERVICE,
        ],
        ..HTTP
    },
];
