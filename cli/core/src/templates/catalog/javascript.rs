//! The templates in JavaScript and TypeScript.

use super::*;
use crate::templates::File;

const NODE: Layer = &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/base/.gitignore.in")) }, Source { path: "tsconfig.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/tsconfig.json")) }];
/// The web platform's APIs and the clients, for both languages and both kinds of adapter.
const SHARED: Layer = &[Source { path: "src/dhow/abort.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/abort.ts")) }, Source { path: "src/dhow/bindings.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/bindings.ts")) }, Source { path: "src/dhow/body.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/body.ts")) }, Source { path: "src/dhow/bytes.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/bytes.ts")) }, Source { path: "src/dhow/console.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/console.ts")) }, Source { path: "src/dhow/crypto.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/crypto.ts")) }, Source { path: "src/dhow/decompression.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/decompression.ts")) }, Source { path: "src/dhow/direct.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/direct.ts")) }, Source { path: "src/dhow/fetch.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/fetch.ts")) }, Source { path: "src/dhow/form.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/form.ts")) }, Source { path: "src/dhow/globals.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/globals.ts")) }, Source { path: "src/dhow/headers.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/headers.ts")) }, Source { path: "src/dhow/locale.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/locale.ts")) }, Source { path: "src/dhow/loop.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/loop.ts")) }, Source { path: "src/dhow/messages.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/messages.ts")) }, Source { path: "src/dhow/optional.d.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/optional.d.ts")) }, Source { path: "src/dhow/pbkdf2.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/pbkdf2.ts")) }, Source { path: "src/dhow/pg-types.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/pg-types.ts")) }, Source { path: "src/dhow/pg.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/pg.ts")) }, Source { path: "src/dhow/serve.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/serve.ts")) }, Source { path: "src/dhow/sql.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/sql.ts")) }, Source { path: "src/dhow/sqlite-values.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/sqlite-values.ts")) }, Source { path: "src/dhow/wasi.d.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/wasi.d.ts")) }, Source { path: "src/dhow/wire.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/dhow/wire.ts")) }];
/// The rest of the adapter that a build adds.
const BUILD: Layer = &[Source { path: "build.sh", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/build/build.sh")) }, Source { path: "build/bundle.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/build/bundle.ts")) }, Source { path: "build/main.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/build/main.ts")) }, Source { path: "build/tables.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/build/tables.ts")) }, Source { path: "build/tsconfig.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/build/tsconfig.json")) }, Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/build/package.json")) }, Source { path: "src/packages/better-sqlite3.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/packages/better-sqlite3.ts")) }, Source { path: "src/packages/dotenv.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/packages/dotenv.ts")) }, Source { path: "src/packages/drizzle-migrator.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/packages/drizzle-migrator.ts")) }, Source { path: "src/packages/hono-adapter.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/packages/hono-adapter.ts")) }, Source { path: "src/packages/hono-node-server.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/packages/hono-node-server.ts")) }, Source { path: "src/packages/process.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/packages/process.ts")) }, Source { path: "src/runtime/commands.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/commands.ts")) }, Source { path: "src/runtime/lines.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/lines.ts")) }, Source { path: "src/runtime/normalize.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/normalize.ts")) }, Source { path: "src/runtime/process.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/process.ts")) }, Source { path: "src/runtime/regexp.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/regexp.ts")) }, Source { path: "src/runtime/rejections.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/rejections.ts")) }, Source { path: "src/runtime/runtime.d.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/runtime.d.ts")) }, Source { path: "src/runtime/server.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/runtime/server.ts")) }, Source { path: "src/wasi.d.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/src/wasi.d.ts")) }, Source { path: "tsconfig.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/runtime/tsconfig.json")) }];
/// The rest of the adapter that projects without `[app]` contain.
const COPIED: Layer = &[Source { path: "src/dhow/README.md", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/src/dhow/README.md")) }, Source { path: "src/dhow/password.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/src/dhow/password.ts")) }, Source { path: "src/dhow/sqlite.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/src/dhow/sqlite.ts")) }, Source { path: "wit/deps/adapter.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/wit/deps/adapter.wit")) }, Source { path: "wit/world.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/wit/world.wit")) }];

/// Returns the files that a build adds to a project with `[app]`.
pub(crate) fn build_files() -> Vec<File> {
    let interfaces = WIT.iter().copied().flatten().filter(|source| source.path.starts_with("wit/deps/"));
    SHARED.iter().chain(BUILD).chain(interfaces).map(|source| JS.file(source, "")).collect()
}

const JS_ADAPTER: Adapter = Adapter {
    name: "javascript",
    layers: &[&[Source { path: "src/main.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/src/main.js")) }], SHARED, COPIED, WIT_CRYPTO, WIT_POSTGRES, WIT_SQLITE],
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
    layers: &[NODE, &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/base/dhow.toml")) }, Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/http/package.json")) }, Source { path: "src/app.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/http/src/app.js")) }, Source { path: "src/app.test.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/http/src/app.test.js")) }], DEPLOYMENT, SERVICE],
};

const TS_ADAPTER: Adapter = Adapter {
    name: "typescript",
    layers: &[&[Source { path: "src/main.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/released/src/main.ts")) }], SHARED, COPIED, WIT_CRYPTO, WIT_POSTGRES, WIT_SQLITE],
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
    layers: &[NODE, &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/base/dhow.toml")) }, Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/http/package.json")) }, Source { path: "src/app.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/http/src/app.ts")) }, Source { path: "src/app.test.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/http/src/app.test.ts")) }], DEPLOYMENT, SERVICE],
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
            &[Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/postgres/package.json")) }, Source { path: "src/app.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/postgres/src/app.js")) }, Source { path: "src/database.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/postgres/src/database.js")) }, Source { path: "src/migrations.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/postgres/src/migrations.js")) }],
            &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/base/dhow.toml")) }],
            &[Source { path: "src/app.test.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/notes/src/app.test.js")) }],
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
            &[Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/sqlite/package.json")) }, Source { path: "src/app.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/sqlite/src/app.js")) }, Source { path: "src/database.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/sqlite/src/database.js")) }],
            &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/base/dhow.toml")) }],
            &[Source { path: "src/app.test.js", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/js/notes/src/app.test.js")) }],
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
            &[Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/postgres/package.json")) }, Source { path: "src/app.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/postgres/src/app.ts")) }, Source { path: "src/database.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/postgres/src/database.ts")) }, Source { path: "src/migrations.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/postgres/src/migrations.ts")) }],
            &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/base/dhow.toml")) }],
            &[Source { path: "src/app.test.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/notes/src/app.test.ts")) }],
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
            &[Source { path: "package.json", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/sqlite/package.json")) }, Source { path: "src/app.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/sqlite/src/app.ts")) }, Source { path: "src/database.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/sqlite/src/database.ts")) }],
            &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/base/dhow.toml")) }],
            &[Source { path: "src/app.test.ts", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/javascript/templates/ts/notes/src/app.test.ts")) }],
            SQLITE,
            SERVICE,
        ],
        ..TS
    },
];
