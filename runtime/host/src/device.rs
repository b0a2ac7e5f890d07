//! Device interfaces: functions over simple values that a program embedding a node provides to its Pods.
//!
//! Parameter and result types are derived from the program's imports; no WIT is needed at run time.

pub(crate) mod serial;
pub(crate) mod versions;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use wasmtime::component::types::{ComponentFunc, Type};
use wasmtime::component::{Linker, Val};

use serial::SERIAL_RESOURCE_PREFIX;

/// An argument or result of a [`HostInterface`] function.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No result, or an empty `option`.
    None,
    Bool(bool),
    /// `u8` to `u64` and `s8` to `s64`
    Integer(i64),
    /// `f32` and `f64`
    Float(f64),
    /// `string`, `char`, and the name of an `enum`'s case
    Text(String),
    List(Vec<Value>),
    /// `record`: its fields by name
    Record(Vec<(String, Value)>),
}

impl From<()> for Value {
    fn from((): ()) -> Self {
        Self::None
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Integer(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}

type Function = dyn Fn(&[Value]) -> Result<Value, String> + Send + Sync;

/// A WIT interface that the embedding program implements, and that programs on its node can import.
#[derive(Clone)]
pub struct HostInterface {
    name: String,
    functions: Vec<(String, Arc<Function>)>,
    /// The extended resource that a container has to request, and the node's count of it.
    resource: Option<(Arc<str>, u16)>,
    pub(crate) serial: Option<Arc<serial::Device>>,
}

impl HostInterface {
    /// Creates an interface without functions. `name` is the import's name, such as `example:greenhouse/climate@0.1.0`.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), functions: Vec::new(), resource: None, serial: None }
    }

    /// Offers the terminal device at `path` through `dhow:serial/ports`, as one unit of the resource
    /// `serial.dhow.dev/NAME`. The device is opened when a program asks for it.
    pub fn serial_port(name: &str, path: impl Into<PathBuf>) -> Self {
        let serial = Some(Arc::new(serial::Device::new(name, path.into())));
        let interface = Self { serial, ..Self::new(format!("{}@{}.0", serial::INTERFACE, serial::LINE)) };
        interface.resource(format!("{SERIAL_RESOURCE_PREFIX}{name}"), 1)
    }

    /// Advertises the interface as `count` units of the extended resource `name`, such as `example.com/climate`. Only
    /// containers that request it may then call the interface. Without this, every container on the node may.
    #[must_use]
    pub fn resource(mut self, name: impl Into<String>, count: u16) -> Self {
        self.resource = Some((name.into().into(), count));
        self
    }

    /// Returns the name and count of the interface's extended resource, if it has one.
    pub fn counted_as(&self) -> Option<(&str, u16)> {
        self.resource.as_ref().map(|(name, count)| (&**name, *count))
    }

    /// Adds a function. It may block, and several programs can call it concurrently.
    ///
    /// If the WIT function returns a `result`, an `Err` becomes its error: a `string`, or a case of an `enum`.
    /// Otherwise an `Err` ends the calling program, and appears in its log.
    #[must_use]
    pub fn function(
        mut self,
        name: impl Into<String>,
        call: impl Fn(&[Value]) -> Result<Value, String> + Send + Sync + 'static,
    ) -> Self {
        self.functions.push((name.into(), Arc::new(call)));
        self
    }

    /// Returns whether an import has this interface's name and a compatible version.
    pub fn serves(&self, import: &str) -> bool {
        let [own, import] = [&self.name, import].map(|name| name.split_once('+').map_or(name, |(name, _build)| name));
        own == import || versions::is_compatible(own, import)
    }

    /// Links the functions. `granted` returns the counted interfaces that the caller's container has requested.
    pub(crate) fn add_to_linker<T: Send + 'static>(
        &self,
        linker: &mut Linker<T>,
        granted: fn(&T) -> &[Self],
    ) -> wasmtime::Result<()> {
        if self.serial.is_some() {
            // Every linker has that interface.
            return Ok(());
        }
        let mut instance = linker.instance(&self.name)?;
        for (name, call) in &self.functions {
            let (call, resource) = (call.clone(), self.resource.clone());
            instance.func_new_async(name, move |store, ty, params, results| {
                let granted = granted(store.data());
                let call = match &resource {
                    Some((name, _)) if !granted.iter().any(|interface| interface.resource == resource) => {
                        Err(format!("access denied: add `{name}: 1` to the container's `resources.limits`"))
                    }
                    _ => Ok(call.clone()),
                };
                Box::new(async move { answer(call, &ty, params, results).await })
            })?;
        }
        Ok(())
    }
}

impl fmt::Debug for HostInterface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let functions: Vec<_> = self.functions.iter().map(|(name, _)| name).collect();
        f.debug_struct("HostInterface")
            .field("name", &self.name)
            .field("functions", &functions)
            .field("resource", &self.resource)
            .finish()
    }
}

/// Calls the function, or passes on the reason why the program may not, as the function's error.
async fn answer(
    call: Result<Arc<Function>, String>,
    ty: &ComponentFunc,
    params: &[Val],
    results: &mut [Val],
) -> wasmtime::Result<()> {
    let said = match call {
        Ok(call) => {
            let params = params.iter().map(lift).collect::<wasmtime::Result<Vec<_>>>()?;
            let said = dhow_tasks::spawn_blocking(move || call(&params)).await;
            said.unwrap_or_else(|_| Err("the device's function panicked".to_owned()))
        }
        Err(denied) => Err(denied),
    };
    let (Some(result), Some(ty)) = (results.first_mut(), ty.results().next()) else {
        return said.map(drop).map_err(wasmtime::Error::msg);
    };
    *result = match (&ty, said) {
        (Type::Result(either), Ok(value)) => Val::Result(Ok(boxed(value, either.ok())?)),
        (Type::Result(either), Err(why)) => Val::Result(Err(boxed(Value::Text(why), either.err())?)),
        (ty, said) => lower(said.map_err(wasmtime::Error::msg)?, ty)?,
    };
    Ok(())
}

fn boxed(value: Value, ty: Option<Type>) -> wasmtime::Result<Option<Box<Val>>> {
    ty.map(|ty| lower(value, &ty).map(Box::new)).transpose()
}

/// What a program gave.
fn lift(value: &Val) -> wasmtime::Result<Value> {
    Ok(match value {
        Val::Bool(value) => Value::Bool(*value),
        Val::S8(value) => Value::Integer((*value).into()),
        Val::U8(value) => Value::Integer((*value).into()),
        Val::S16(value) => Value::Integer((*value).into()),
        Val::U16(value) => Value::Integer((*value).into()),
        Val::S32(value) => Value::Integer((*value).into()),
        Val::U32(value) => Value::Integer((*value).into()),
        Val::S64(value) => Value::Integer(*value),
        Val::U64(value) => Value::Integer(i64::try_from(*value)?),
        Val::Float32(value) => Value::Float((*value).into()),
        Val::Float64(value) => Value::Float(*value),
        Val::Char(value) => Value::Text(value.to_string()),
        Val::String(value) | Val::Enum(value) => Value::Text(value.clone()),
        Val::List(values) => Value::List(values.iter().map(lift).collect::<wasmtime::Result<_>>()?),
        Val::Record(fields) => {
            let fields = fields.iter().map(|(name, value)| Ok((name.clone(), lift(value)?)));
            Value::Record(fields.collect::<wasmtime::Result<_>>()?)
        }
        Val::Option(None) => Value::None,
        Val::Option(Some(value)) => lift(value)?,
        _ => return Err(wasmtime::Error::msg("device functions do not support parameters of this type")),
    })
}

fn integer<T: TryFrom<i64>>(value: i64) -> wasmtime::Result<T> {
    T::try_from(value).map_err(|_| wasmtime::Error::msg(format!("the device returned {value}, which is out of range")))
}

/// What the device answered, as the program wants it.
fn lower(value: Value, ty: &Type) -> wasmtime::Result<Val> {
    Ok(match (ty, value) {
        (Type::Option(_), Value::None) => Val::Option(None),
        (Type::Option(some), value) => Val::Option(Some(Box::new(lower(value, &some.ty())?))),
        (Type::Bool, Value::Bool(value)) => Val::Bool(value),
        (Type::S8, Value::Integer(value)) => Val::S8(integer(value)?),
        (Type::U8, Value::Integer(value)) => Val::U8(integer(value)?),
        (Type::S16, Value::Integer(value)) => Val::S16(integer(value)?),
        (Type::U16, Value::Integer(value)) => Val::U16(integer(value)?),
        (Type::S32, Value::Integer(value)) => Val::S32(integer(value)?),
        (Type::U32, Value::Integer(value)) => Val::U32(integer(value)?),
        (Type::S64, Value::Integer(value)) => Val::S64(value),
        (Type::U64, Value::Integer(value)) => Val::U64(integer(value)?),
        (Type::Float32, Value::Float(value)) => Val::Float32(value as f32),
        (Type::Float64, Value::Float(value)) => Val::Float64(value),
        (Type::String, Value::Text(value)) => Val::String(value),
        (Type::Char, Value::Text(value)) if value.chars().count() == 1 => {
            Val::Char(value.chars().next().unwrap_or(' '))
        }
        (Type::Enum(cases), Value::Text(value)) if cases.names().any(|name| name == value) => Val::Enum(value),
        (Type::List(list), Value::List(values)) => {
            let ty = list.ty();
            Val::List(values.into_iter().map(|value| lower(value, &ty)).collect::<wasmtime::Result<_>>()?)
        }
        (Type::Record(record), Value::Record(mut values)) => {
            let field = |field: wasmtime::component::types::Field<'_>| {
                let at = values.iter().position(|(name, _)| name == field.name);
                let missing = || wasmtime::Error::msg(format!("the device's result has no field `{}`", field.name));
                let (name, value) = values.swap_remove(at.ok_or_else(missing)?);
                Ok((name, lower(value, &field.ty)?))
            };
            Val::Record(record.fields().map(field).collect::<wasmtime::Result<_>>()?)
        }
        (_, value) => {
            return Err(wasmtime::Error::msg(format!("the device returned {value:?}, which has the wrong type")));
        }
    })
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
            assert_eq!(HostInterface::new(offered).serves(import), expected, "{offered} {import}");
        }
    }
}
