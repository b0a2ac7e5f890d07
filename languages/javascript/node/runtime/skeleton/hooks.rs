//! The functions that `edits` make the skeleton call.

use rquickjs::{Ctx, Error, Function, Object, Result, Value};
use std::io;

/// Returns whether the engine compiles a source as the body of a CommonJS module.
pub fn is_commonjs(ctx: &Ctx<'_>, source: &str) -> bool {
    let body = if source.starts_with("#!") { format!("//{source}") } else { source.to_owned() };
    let parameters = "exports, require, module, __filename, __dirname";
    let constructor = ctx.globals().get::<_, Function>("Function");
    let compiled = constructor.and_then(|it| it.call::<_, Value>((parameters, body)));
    compiled.map_err(|_| ctx.catch()).is_ok()
}

/// Reads the source of an ES module. A comment may be in another encoding than UTF-8.
pub fn read_module(ctx: &Ctx<'_>, path: &str) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    let source = String::from_utf8(bytes).unwrap_or_else(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    if !path.contains("/bcryptjs/") {
        return Ok(source);
    }
    let adapt = ctx.globals().get::<_, Function>("__dhow_adapt_source");
    adapt.and_then(|it| it.call((path, source))).map_err(io::Error::other)
}

/// Returns whether the loader may remember what it finds at a path. Packages do not change while a program runs.
pub fn may_cache(is_in_require: bool, path: &str) -> bool {
    is_in_require || path.contains("/node_modules/")
}

/// Throws Node's error for a text that is no URL.
pub fn invalid_url(ctx: &Ctx<'_>, input: String) -> Error {
    let make = || -> Result<Value<'_>> {
        let error: Object = ctx.globals().get::<_, Function>("TypeError")?.call(("Invalid URL",))?;
        error.set("code", "ERR_INVALID_URL")?;
        error.set("input", input)?;
        Ok(error.into_value())
    };
    make().map_or_else(|failure| failure, |error| ctx.throw(error))
}
