//! Replaces each of the given modules by its bytecode. A file has its module's name, with `+` for `/` and `=` for `:`.

use rquickjs::loader::{ImportAttributes, Loader, Resolver};
use rquickjs::module::{Declared, WriteOptions};
use rquickjs::{CatchResultExt as _, Context, Ctx, Module, Result, Runtime};
use std::error::Error;
use std::path::PathBuf;

/// The engine loads a module's imports after compiling it, but the bytecode does not depend on them.
struct Empty;

impl Resolver for Empty {
    fn resolve<'js>(&mut self, _: &Ctx<'js>, _: &str, name: &str, _: Option<ImportAttributes<'js>>) -> Result<String> {
        Ok(name.to_owned())
    }
}

impl Loader for Empty {
    fn load<'js>(
        &mut self,
        ctx: &Ctx<'js>,
        name: &str,
        _: Option<ImportAttributes<'js>>,
    ) -> Result<Module<'js, Declared>> {
        Module::declare(ctx.clone(), name, "")
    }
}

fn main() -> std::result::Result<(), Box<dyn Error>> {
    for file in std::env::args_os().skip(1).map(PathBuf::from) {
        let name = file.file_name().unwrap_or_default().to_string_lossy().replace('+', "/").replace('=', ":");
        let source = std::fs::read(&file)?;
        let runtime = Runtime::new()?;
        runtime.set_loader(Empty, Empty);
        let code = Context::full(&runtime)?.with(|ctx| {
            let options = WriteOptions { strip_source: true, ..WriteOptions::default() };
            let code = Module::declare(ctx.clone(), &*name, source).and_then(|module| module.write(options));
            code.catch(&ctx).map_err(|err| format!("{name}: {err}"))
        })?;
        std::fs::write(file, code)?;
    }
    Ok(())
}
