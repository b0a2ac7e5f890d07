//! The templates in JavaScript and TypeScript.

use crate::templates::File;
use crate::templates::catalog::*;

const BASE: Layer = folder!("javascript/templates/base");
const TSCONFIG: Layer = layer!("javascript/runtime": "tsconfig.json");
/// The web platform's APIs and the clients, for both languages and both kinds of adapter.
const SHARED: Layer = folder!("javascript/runtime/src/dhow" => "src/dhow/");
/// The rest of the adapter that projects without `[app]` contain.
const COPIED: Layer = layer!("javascript/released":
    "src/dhow/README.md", "src/dhow/password.ts", "src/dhow/sqlite.ts", "wit/deps/adapter.wit", "wit/world.wit"
);
const RUNTIME: Layer = folder!("javascript/runtime");
const INSTALLER: Layer = layer!("javascript/build": "build.sh", "package.json", "package-lock.json");
const DRIVER: Layer = folder!("javascript/build" => "build/");

/// Returns the files that a build adds to a project with `[app]`.
pub(super) fn build_files() -> Vec<File> {
    let interfaces = WIT.iter().copied().flatten().filter(|source| source.path.starts_with("wit/deps/"));
    let driver = DRIVER.iter().filter(|source| source.path.ends_with(".ts"));
    RUNTIME.iter().chain(INSTALLER).chain(driver).chain(interfaces).map(|source| JS.file(source, "")).collect()
}

const JS_ADAPTER: Adapter = Adapter {
    name: "javascript",
    layers: &[layer!("javascript/released": "src/main.js"), SHARED, COPIED, WIT_CRYPTO, WIT_POSTGRES, WIT_SQLITE],
    except: &[],
    unrecorded: Some(Unrecorded {
        sign: ("src/main.js", "app.fetch(event.request, env)"),
        files: &[("src/main.js", "c1bb16dd267de786"), ("wit/world.wit", "e122a3d828ee95fd")],
    }),
};

const JS: Template = Template {
    kind: "http",
    language: Some("js"),
    about: "An HTTP service in JavaScript, with Hono. It needs Node.js 26 or newer.",
    source: "src/app.js",
    test: "npm install\nnpm test",
    memory: "256Mi",
    wasi_version: Some("0.2.10"),
    reuses_instances: true,
    starts_in_root: false,
    adapters: &[&JS_ADAPTER],
    layers: &[
        BASE,
        TSCONFIG,
        folder!("javascript/templates/js/base"),
        folder!("javascript/templates/js/http"),
        DEPLOYMENT,
        SERVICE,
    ],
};

const TS_ADAPTER: Adapter = Adapter {
    name: "typescript",
    layers: &[layer!("javascript/released": "src/main.ts"), SHARED, COPIED, WIT_CRYPTO, WIT_POSTGRES, WIT_SQLITE],
    except: &[],
    unrecorded: Some(Unrecorded {
        sign: ("src/main.ts", "app.fetch(event.request, env)"),
        files: &[("src/main.ts", "51b9ffc5160c5653"), ("wit/world.wit", "e122a3d828ee95fd")],
    }),
};

const TS: Template = Template {
    language: Some("ts"),
    about: "An HTTP service in TypeScript, with Hono. It needs Node.js 26 or newer.",
    source: "src/app.ts",
    adapters: &[&TS_ADAPTER],
    layers: &[
        BASE,
        TSCONFIG,
        folder!("javascript/templates/ts/base"),
        folder!("javascript/templates/ts/http"),
        DEPLOYMENT,
        SERVICE,
    ],
    ..JS
};

pub(super) const TEMPLATES: &[Template] = &[
    JS,
    Template {
        kind: "postgres",
        about: "An HTTP service in JavaScript that keeps notes in PostgreSQL, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 26 or newer.",
        layers: &[
            BASE,
            TSCONFIG,
            folder!("javascript/templates/js/postgres"),
            folder!("javascript/templates/js/base"),
            folder!("javascript/templates/js/notes"),
            POSTGRES,
            SERVICE,
        ],
        ..JS
    },
    Template {
        kind: "sqlite",
        about: "An HTTP service in JavaScript that keeps notes in SQLite, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 26 or newer.",
        layers: &[
            BASE,
            TSCONFIG,
            folder!("javascript/templates/js/sqlite"),
            folder!("javascript/templates/js/base"),
            folder!("javascript/templates/js/notes"),
            SQLITE,
            SERVICE,
        ],
        ..JS
    },
    TS,
    Template {
        kind: "postgres",
        about: "An HTTP service in TypeScript that keeps notes in PostgreSQL, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 26 or newer.",
        layers: &[
            BASE,
            TSCONFIG,
            folder!("javascript/templates/ts/postgres"),
            folder!("javascript/templates/ts/base"),
            folder!("javascript/templates/ts/notes"),
            POSTGRES,
            SERVICE,
        ],
        ..TS
    },
    Template {
        kind: "sqlite",
        about: "An HTTP service in TypeScript that keeps notes in SQLite, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 26 or newer.",
        layers: &[
            BASE,
            TSCONFIG,
            folder!("javascript/templates/ts/sqlite"),
            folder!("javascript/templates/ts/base"),
            folder!("javascript/templates/ts/notes"),
            SQLITE,
            SERVICE,
        ],
        ..TS
    },
];
