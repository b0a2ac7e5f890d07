//! Loads the built-in modules. Those in JavaScript are files of bytecode, so an unused one costs nothing.

use rquickjs::{Ctx, Error, Module, Result};
use std::collections::HashSet;
use std::sync::LazyLock;
use upstream::modules::{LIBRARY, Library};

const FOLDER: &str = "/usr/lib/node";

/// A module in `lib` imports one as `./native/NAME.js`.
const NATIVE: &[(&str, Declare)] = &[
    ("brotli", |ctx, name| Module::declare_def::<crate::brotli::js_native, _>(ctx, name)),
    ("bytes", |ctx, name| Module::declare_def::<crate::bytes::js_native, _>(ctx, name)),
    ("crypto", |ctx, name| Module::declare_def::<crate::crypto::js_native, _>(ctx, name)),
    ("realm", |ctx, name| Module::declare_def::<crate::realm::js_native, _>(ctx, name)),
    ("files", |ctx, name| Module::declare_def::<crate::files::js_native, _>(ctx, name)),
    ("zlib", |ctx, name| Module::declare_def::<crate::zlib::js_native, _>(ctx, name)),
    ("zones", |ctx, name| Module::declare_def::<crate::zones::js_native, _>(ctx, name)),
    ("password", |ctx, name| Module::declare_def::<crate::password::js_native, _>(ctx, name)),
    ("sqlite", |ctx, name| Module::declare_def::<crate::sqlite::js_native, _>(ctx, name)),
    ("llhttp", |ctx, name| Module::declare_def::<crate::llhttp::js_native, _>(ctx, name)),
    ("tcp", |ctx, name| Module::declare_def::<crate::tcp::js_native, _>(ctx, name)),
    ("tls", |ctx, name| Module::declare_def::<crate::tls::js_native, _>(ctx, name)),
    ("engine", |ctx, name| Module::declare_def::<crate::engine::js_native, _>(ctx, name)),
];
const NATIVE_PREFIX: &str = "__wasm_rquickjs_builtin/dhow/native/";

type Declare = for<'js> fn(Ctx<'js>, &str) -> Result<Module<'js>>;

static INDEX: LazyLock<HashSet<String>> =
    LazyLock::new(|| String::from_utf8_lossy(&read("index")).lines().map(str::to_owned).collect());

pub fn install() {
    LIBRARY.get_or_init(|| Library { names, load });
}

fn names() -> Vec<String> {
    NATIVE.iter().map(|(name, _)| format!("{NATIVE_PREFIX}{name}")).chain(INDEX.iter().cloned()).collect()
}

fn load<'js>(ctx: &Ctx<'js>, name: &str) -> Result<Module<'js>> {
    if let Some((_, declare)) = NATIVE.iter().find(|(it, _)| name.strip_prefix(NATIVE_PREFIX) == Some(it)) {
        return declare(ctx.clone(), name);
    }
    if !INDEX.contains(name) {
        return Err(Error::new_loading(name));
    }
    // SAFETY: the same engine wrote the bytecode, and it copies what it keeps.
    unsafe { Module::load(ctx.clone(), &read(&name.replace('/', "+").replace(':', "="))) }
}

fn read(file: &str) -> Vec<u8> {
    std::fs::read(format!("{FOLDER}/{file}")).unwrap_or_else(|err| {
        eprintln!("node: cannot read {FOLDER}/{file}: {err}\nhint: no volume may hide that folder");
        std::process::exit(1)
    })
}
