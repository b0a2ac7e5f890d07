//! Interfaces that a program embedding a node offers to its Pods, and serial ports.
//!
//! Every function takes and returns [`Data`](data::Data), and states its [`Type`]. That type is compared with the WIT
//! when the node starts, and with a program's import when `link/interfaces.rs` links it. No type of Wasmtime is public.

pub(crate) mod call;
pub(crate) mod data;
pub(crate) mod drivers;
pub(crate) mod events;
pub(crate) mod handler;
pub(crate) mod health;
pub(crate) mod scope;
pub(crate) mod serial;
pub(crate) mod stream;
pub(crate) mod types;
pub(crate) mod value;
pub(crate) mod versions;
pub(crate) mod wit;

use std::any::TypeId;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dhow_tasks::{Shares, boxed};

use call::CallFailure;
use data::{Data, WitType};
use drivers::Pool;
use handler::{Body, Function, Handler};
use health::HealthCheck;
use types::Type;

/// The default time limit of a call. It is far beyond any transfer on a bus.
const CALL_MAX: Duration = Duration::from_secs(30);
/// The calls of one function that may occupy a thread at a time. Further ones wait, within their time limit.
const THREADS_MAX: usize = 16;

/// A WIT interface that the embedding program implements, and that programs on its node can import.
#[derive(Clone)]
pub struct Interface {
    pub(crate) name: String,
    pub(crate) functions: Vec<Function>,
    /// The WIT resources, each with its Rust type.
    resources: Vec<(String, TypeId)>,
    /// The extended resources, each with the node's count of it.
    pub(crate) counted: Vec<(Arc<str>, u16)>,
    /// The error types that can express a [`CallFailure`].
    pub(crate) errors: Vec<(Type, ConvertFailure)>,
    health_checks: Vec<HealthCheck>,
    pool: Pool,
    wit: Option<wit::Source>,
    serial: Option<Arc<serial::Device>>,
}

pub(crate) type ConvertFailure = Arc<dyn Fn(CallFailure) -> Data + Send + Sync>;

/// An extended resource of the node that a container requests.
#[derive(Clone)]
pub struct Granted {
    pub(crate) resource: Arc<str>,
    pub(crate) serial: Option<Arc<serial::Device>>,
}

impl Granted {
    /// Returns the resources of `interfaces` that are among the `requested` ones.
    pub fn among(interfaces: &[Interface], requested: &[String]) -> Vec<Self> {
        let mut granted = Vec::new();
        for interface in interfaces {
            for (resource, _) in &interface.counted {
                if requested.iter().any(|name| **name == **resource) {
                    granted.push(Self { resource: resource.clone(), serial: interface.serial.clone() });
                }
            }
        }
        granted
    }
}

impl Interface {
    /// Creates an interface without functions. `name` is the import's name, such as `example:greenhouse/climate@0.1.0`.
    pub fn new(name: impl Into<String>) -> Self {
        let empty = Self {
            name: name.into(),
            functions: Vec::new(),
            resources: Vec::new(),
            counted: Vec::new(),
            errors: Vec::new(),
            health_checks: Vec::new(),
            pool: Pool::Embedder,
            wit: None,
            serial: None,
        };
        empty.on_failure(|failure| failure.to_string()).on_failure(drop)
    }

    /// For the node's own devices, whose threads no embedder's driver can occupy. They must spawn no task that blocks.
    #[doc(hidden)]
    pub fn built_in(name: &str) -> Self {
        Self { pool: Pool::Node, ..Self::new(name) }
    }

    /// Adds the text of a WIT package. The node does not start unless the functions and resources are exactly those
    /// that the WIT declares for this interface. Add the packages that it depends on first.
    #[must_use]
    pub fn wit(mut self, text: impl Into<String>) -> Self {
        self.wit.get_or_insert_with(wit::Source::new).packages.push(text.into());
        self
    }

    /// Adds a function, such as `async move |call: Call, channel: u8| -> Result<f64, String> { … }`. It serves both a
    /// `func` and an `async func`.
    ///
    /// The functions of a resource `line` are named `[constructor]line`, `[method]line.set` and `[static]line.open`.
    ///
    /// The handler is cloned for each call, and calls run concurrently. It runs in a Tokio runtime, and may block.
    #[must_use]
    pub fn function<P, H: Handler<P>>(self, name: impl Into<String>, handler: H) -> Self {
        let start = Arc::new(move |call, arguments| handler.start(call, arguments));
        let body = Body::Driver { start, timeout: Some(CALL_MAX), pool: self.pool, threads: Shares::new(THREADS_MAX) };
        self.with(Function { name: name.into(), ty: Some(H::ty()), body })
    }

    fn with(mut self, function: Function) -> Self {
        self.functions.push(function);
        self
    }

    /// Sets the time limit of the function that was added last. The default is 30 s. `None` suits a function that waits
    /// for an event.
    #[must_use]
    pub fn timeout(mut self, limit: Option<Duration>) -> Self {
        if let Some(Function { body: Body::Driver { timeout, .. }, .. }) = self.functions.last_mut() {
            *timeout = limit;
        }
        self
    }

    /// Implements the WIT resource `name` with `T`. Functions pass it as [`Own<T>`](crate::Own) and
    /// [`Borrowed<T>`](crate::Borrowed). It is dropped with its handle, on a thread that may block.
    #[must_use]
    pub fn resource<T: Send + Sync + 'static>(mut self, name: impl Into<String>) -> Self {
        self.resources.push((name.into(), TypeId::of::<T>()));
        self
    }

    /// Advertises `units` of an extended resource, such as `example.com/climate`. Only containers that request one of
    /// the interface's extended resources may call it. Without any, every container on the node may.
    #[must_use]
    pub fn counted(mut self, resource: impl Into<String>, units: u16) -> Self {
        self.counted.push((resource.into().into(), units));
        self
    }

    /// Reports a [`CallFailure`] to the caller of each function that returns `Result<_, E>`. The errors `String` and `()`
    /// need no conversion. In other functions, a failure ends the calling instance.
    #[must_use]
    pub fn on_failure<E: WitType>(mut self, convert: fn(CallFailure) -> E) -> Self {
        self.errors.insert(0, (E::ty(), Arc::new(move |failure| convert(failure).into_data())));
        self
    }

    /// Runs `check` when the node starts, and then every 5 s. An error shows in the Node's status, with the name
    /// `device`, until a check passes.
    #[must_use]
    pub fn health_check<F: Future<Output = Result<(), String>> + Send + 'static>(
        mut self,
        device: impl Into<String>,
        check: impl FnOnce() -> F + Clone + Send + Sync + 'static,
    ) -> Self {
        let start = Arc::new(move || {
            let check = check.clone();
            boxed(async move { check().await.into_data() })
        });
        self.health_checks.push(HealthCheck { device: device.into(), start });
        self
    }

    /// Returns the name and count of each extended resource.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u16)> {
        self.counted.iter().map(|(name, count)| (&**name, *count))
    }

    /// Returns whether an import has this interface's name and a compatible version.
    pub fn serves(&self, import: &str) -> bool {
        let [own, import] = [&self.name, import].map(|name| name.split_once('+').map_or(name, |(name, _build)| name));
        own == import || versions::is_compatible(own, import)
    }

    /// Whether it has anything to link. Serial ports have not: every linker has their interface.
    pub(crate) fn has_items(&self) -> bool {
        !self.functions.is_empty() || !self.resources.is_empty()
    }

    pub(crate) fn resource_type(&self, name: &str) -> Option<TypeId> {
        self.resources.iter().find(|(own, _)| own == name).map(|(_, id)| *id)
    }
}

impl fmt::Debug for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let functions: Vec<_> = self.functions.iter().map(|function| &function.name).collect();
        f.debug_struct("Interface")
            .field("name", &self.name)
            .field("functions", &functions)
            .field("counted", &self.counted)
            .finish()
    }
}

/// Checks the interfaces of a node against each other and against their WIT. The error lists all faults.
pub fn check_interfaces(interfaces: &[Interface]) -> Result<(), String> {
    let mut messages = Vec::new();
    let mut defined = Vec::new();
    for interface in interfaces {
        let mut faults = interface.wit.as_ref().map(|wit| wit.faults(interface, interfaces)).unwrap_or_default();
        let functions = interface.functions.iter().map(|function| &function.name);
        for name in functions.chain(interface.resources.iter().map(|(name, _)| name)) {
            if defined.contains(&(&interface.name, name)) {
                faults.push(format!("`{name}` is defined twice"));
            }
            defined.push((&interface.name, name));
        }
        let is_declared = |id| interfaces.iter().flat_map(|other| &other.resources).any(|(_, known)| *known == id);
        for Function { name, ty, .. } in &interface.functions {
            if let Some(resource) = ty.as_ref().and_then(|ty| ty.undeclared_resource(&is_declared)) {
                faults.push(format!("`{name}` uses `{resource}`, which is not declared with `Interface::resource`"));
            }
        }
        if !faults.is_empty() {
            messages.push(format!("the interface `{}` is invalid: {}", interface.name, faults.join("; ")));
        }
    }
    if !messages.is_empty() {
        return Err(messages.join("\n"));
    }
    let has_driver = |interface: &Interface| {
        let mut bodies = interface.functions.iter().map(|function| &function.body);
        !interface.health_checks.is_empty() || bodies.any(|body| matches!(body, Body::Driver { .. }))
    };
    if interfaces.iter().any(has_driver) { drivers::start() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_finds_an_interface_of_a_compatible_version() {
        for (offered, import, expected) in [
            ("a:b/c@0.1.0", "a:b/c@0.1.7", true),
            ("a:b/c@0.1.0", "a:b/c@0.2.0", false),
            ("a:b/c@1.2.0", "a:b/c@1.0.0", true),
            ("a:b/c@1.2.0", "a:b/c@2.0.0", false),
            ("a:b/c@0.0.1", "a:b/c@0.0.2", false),
            ("a:b/c@1.0.0-rc.1", "a:b/c@1.0.0", false),
            ("a:b/c", "a:b/c", true),
            ("a:b/c@1.0.0", "a:b/d@1.0.0", false),
        ] {
            assert_eq!(Interface::new(offered).serves(import), expected, "{offered} {import}");
        }
    }
}
