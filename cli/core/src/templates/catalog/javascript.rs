//! The templates in JavaScript and TypeScript.

use super::*;

const NODE: Layer = layer!("node": ".gitignore.in", "src/wasi.d.ts", "tsconfig.json");
const POSTGRES_WORLD: Layer = layer!("node/postgres": "wit/world.wit");
const SQLITE_WORLD: Layer = layer!("node/sqlite": "wit/world.wit");
/// Both languages use these files. A bundle includes the database clients only if the application imports them.
const RUNTIME: Layer = layer!("node":
    "src/dhow/README.md", "src/dhow/abort.ts", "src/dhow/bindings.ts", "src/dhow/body.ts", "src/dhow/bytes.ts",
    "src/dhow/crypto.ts", "src/dhow/direct.ts", "src/dhow/fetch.ts", "src/dhow/form.ts", "src/dhow/globals.ts",
    "src/dhow/headers.ts", "src/dhow/locale.ts", "src/dhow/loop.ts", "src/dhow/messages.ts", "src/dhow/optional.d.ts",
    "src/dhow/password.ts", "src/dhow/pbkdf2.ts", "src/dhow/pg-types.ts", "src/dhow/pg.ts", "src/dhow/serve.ts",
    "src/dhow/sql.ts", "src/dhow/sqlite.ts", "src/dhow/wasi.d.ts", "src/dhow/wire.ts", "wit/deps/adapter.wit",
    "src/dhow/decompression.ts", "wit/world.wit"
);

const JS_ADAPTER: Adapter = Adapter {
    name: "javascript",
    layers: &[layer!("js": "src/main.js"), RUNTIME, WIT_CRYPTO, WIT_POSTGRES, WIT_SQLITE],
    unrecorded: Some(Unrecorded {
        sign: ("src/main.js", "app.fetch(event.request, env)"),
        files: &[("src/main.js", "c1bb16dd267de786"), ("wit/world.wit", "e122a3d828ee95fd")],
    }),
};

const JS: Template = Template {
    kind: "http",
    language: Some("js"),
    about: "An HTTP service in JavaScript, with Hono. It needs Node.js 20 or newer.",
    source: "src/app.js",
    test: "npm install\nnpm test",
    memory: "256Mi",
    wasi_version: Some("0.2.10"),
    reuses_instances: true,
    adapters: &[&JS_ADAPTER],
    layers: &[
        NODE,
        layer!("js": "package.json", "src/app.js", "src/app.test.js"),
        WIT_IO,
        WIT_WASI,
        DEPLOYMENT,
        SERVICE,
    ],
};

const TS_ADAPTER: Adapter = Adapter {
    name: "typescript",
    layers: &[layer!("ts": "src/main.ts"), RUNTIME, WIT_CRYPTO, WIT_POSTGRES, WIT_SQLITE],
    unrecorded: Some(Unrecorded {
        sign: ("src/main.ts", "app.fetch(event.request, env)"),
        files: &[("src/main.ts", "51b9ffc5160c5653"), ("wit/world.wit", "e122a3d828ee95fd")],
    }),
};

const TS: Template = Template {
    language: Some("ts"),
    about: "An HTTP service in TypeScript, with Hono. It needs Node.js 20 or newer.",
    source: "src/app.ts",
    adapters: &[&TS_ADAPTER],
    layers: &[
        NODE,
        layer!("ts": "package.json", "src/app.ts", "src/app.test.ts"),
        WIT_IO,
        WIT_WASI,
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
                the notes, and `POST /` adds the request's body. It needs Node.js 20 or newer.",
        layers: &[
            NODE,
            layer!("js/postgres": "package.json", "src/app.js", "src/database.js", "src/migrations.js"),
            layer!("js/notes": "src/app.test.js"),
            POSTGRES_WORLD,
            WIT_IO,
            WIT_WASI,
            POSTGRES,
            SERVICE,
        ],
        ..JS
    },
    Template {
        kind: "sqlite",
        about: "An HTTP service in JavaScript that keeps notes in SQLite, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 20 or newer.",
        layers: &[
            NODE,
            layer!("js/sqlite": "package.json", "src/app.js", "src/database.js"),
            layer!("js/notes": "src/app.test.js"),
            SQLITE_WORLD,
            WIT_IO,
            WIT_WASI,
            SQLITE,
            SERVICE,
        ],
        ..JS
    },
    TS,
    Template {
        kind: "postgres",
        about: "An HTTP service in TypeScript that keeps notes in PostgreSQL, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 20 or newer.",
        layers: &[
            NODE,
            layer!("ts/postgres": "package.json", "src/app.ts", "src/database.ts", "src/migrations.ts"),
            layer!("ts/notes": "src/app.test.ts"),
            POSTGRES_WORLD,
            WIT_IO,
            WIT_WASI,
            POSTGRES,
            SERVICE,
        ],
        ..TS
    },
    Template {
        kind: "sqlite",
        about: "An HTTP service in TypeScript that keeps notes in SQLite, with Hono and Kysely. `GET /` lists \
                the notes, and `POST /` adds the request's body. It needs Node.js 20 or newer.",
        layers: &[
            NODE,
            layer!("ts/sqlite": "package.json", "src/app.ts", "src/database.ts"),
            layer!("ts/notes": "src/app.test.ts"),
            SQLITE_WORLD,
            WIT_IO,
            WIT_WASI,
            SQLITE,
            SERVICE,
        ],
        ..TS
    },
];
