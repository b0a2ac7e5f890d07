//! Loads the built-in modules. Those in JavaScript are files of bytecode, so an unused one costs nothing.

use rquickjs::{Ctx, Error, Module, Result};
use std::collections::HashSet;
use std::sync::LazyLock;
use upstream::modules::{LIBRARY, Library};

const FOLDER: &str = "/usr/lib/node";

/// A module in `lib` imports one as `./native/NAME.js`.
const NATIVE: &[(&str, Declare)] = &[
    // ("example", |ctx, name| Module::declare_def::<crate::example::js_native, _>(ctx, name)),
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
