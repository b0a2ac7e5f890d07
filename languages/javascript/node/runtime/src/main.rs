//! The program `node`: the engine and the native modules. It runs `lib/main.ts`.

mod library;

use upstream::internal::{async_exported_function, call_js_export};

fn main() {
    library::install();
    async_exported_function(call_js_export::<_, ()>("node", &["run"], ()));
}
