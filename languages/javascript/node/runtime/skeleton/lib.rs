//! Stands for the root that wasm-rquickjs generates for each application, and makes its skeleton a library.

#![allow(warnings, reason = "Cargo turns lints off only for the crates of a registry")]

mod builtin;
mod hooks;
pub mod internal;
pub mod wrappers;

static JS_EXPORT_MODULE_NAME: &str = "__wasm_rquickjs_builtin/dhow/main";
static JS_ADDITIONAL_MODULES: [(&str, fn() -> String); 0] = [];

/// It is not used, because the main module has a built-in name.
fn js_export_module() -> &'static str {
    ""
}

pub mod modules {
    use rquickjs::loader::{BuiltinResolver, ImportAttributes, Loader};
    use rquickjs::{Ctx, Module, Result};
    use std::sync::OnceLock;

    /// The built-in modules, which take precedence over the skeleton's native ones.
    #[derive(Clone, Copy)]
    pub struct Library {
        pub names: fn() -> Vec<String>,
        pub load: for<'js> fn(&Ctx<'js>, &str) -> Result<Module<'js>>,
    }

    pub static LIBRARY: OnceLock<Library> = OnceLock::new();

    impl Loader for Library {
        fn load<'js>(&mut self, ctx: &Ctx<'js>, name: &str, _: Option<ImportAttributes<'js>>) -> Result<Module<'js>> {
            (self.load)(ctx, name)
        }
    }

    pub fn module_loader() -> Library {
        *LIBRARY.get().expect("the program sets it first")
    }

    pub fn add_native_module_resolvers(resolver: BuiltinResolver) -> BuiltinResolver {
        (module_loader().names)().into_iter().fold(resolver, BuiltinResolver::with_module)
    }
}
