//! [`HostInterface`]: an [`Interface`] of blocking functions over untyped values, which take the types of each import.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dhow_tasks::{BoxFuture, boxed};

use super::Interface;
use super::call::{Call, CallFailure, Caller};
use super::data::{Data, WitType};
use super::events::EventQueue;
use super::handler::{Body, Function, function_type, next};
use super::serial::{self, SERIAL_RESOURCE_PREFIX};
use super::types::{Kind, Type};

/// An argument or result of a [`HostInterface`] function.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No result, or an empty `option`.
    None,
    Bool(bool),
    /// `u8` to `u64` and `s8` to `s64`. A number that does not fit on the other side ends the calling program.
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

/// An interface with blocking functions over [`Value`]s. An [`Interface`] has async functions over your own types, and
/// the two convert into each other.
#[derive(Clone)]
pub struct HostInterface(Interface);

impl From<Interface> for HostInterface {
    fn from(interface: Interface) -> Self {
        Self(interface)
    }
}

impl From<HostInterface> for Interface {
    fn from(interface: HostInterface) -> Self {
        interface.0
    }
}

impl HostInterface {
    /// Creates an interface without functions. `name` is the import's name, such as `example:greenhouse/climate@0.1.0`.
    pub fn new(name: impl Into<String>) -> Self {
        Self(Interface::new(name))
    }

    /// Offers the terminal device at `path` through `dhow:serial/ports`, as one unit of the resource
    /// `serial.dhow.dev/NAME`. The device is opened when a program asks for it.
    pub fn serial_port(name: &str, path: impl Into<PathBuf>) -> Self {
        let serial = Some(Arc::new(serial::Device::new(name, path.into())));
        let interface = Interface { serial, ..Interface::new(format!("{}@{}.0", serial::INTERFACE, serial::LINE)) };
        Self(interface.counted(format!("{SERIAL_RESOURCE_PREFIX}{name}"), 1))
    }

    /// Advertises the interface as `count` units of the extended resource `name`, such as `example.com/climate`. Only
    /// containers that request it may then call the interface. Without this, every container on the node may.
    #[must_use]
    pub fn resource(mut self, name: impl Into<String>, count: u16) -> Self {
        self.0.counted.clear();
        Self(self.0.counted(name, count))
    }

    /// Returns the name and count of the interface's extended resource, if it has one.
    pub fn counted_as(&self) -> Option<(&str, u16)> {
        self.0.counts().next()
    }

    /// Adds a function. It may block, and several programs can call it concurrently.
    ///
    /// If the WIT function returns a `result`, an `Err` becomes its error: a `string`, or a case of an `enum`.
    /// Otherwise an `Err` ends the calling program, and appears in its log.
    #[must_use]
    pub fn function(
        self,
        name: impl Into<String>,
        call: impl Fn(&[Value]) -> Result<Value, String> + Send + Sync + 'static,
    ) -> Self {
        self.function_with_caller(name, move |_, params| call(params))
    }

    /// Adds a function as [`function`](Self::function) does, and tells it which container calls.
    #[must_use]
    pub fn function_with_caller(
        self,
        name: impl Into<String>,
        call: impl Fn(&Caller, &[Value]) -> Result<Value, String> + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(call);
        self.with(name.into(), None, move |call, arguments, ty| {
            let handler = handler.clone();
            boxed(async move {
                let values = arguments.into_iter().zip(ty.parameters()).map(|(data, ty)| to_value(data, ty));
                let values = values.collect::<Result<Vec<_>, _>>()?;
                answer(run(move || handler(call.caller(), &values)).await, ty.result())
            })
        })
    }

    /// Adds a function of the WIT type `func(data: list<u8>) -> result<list<u8>, string>`, whose bytes are copied as one
    /// block. It may block, and several programs can call it concurrently.
    #[must_use]
    pub fn bytes_function(
        self,
        name: impl Into<String>,
        call: impl Fn(&Caller, Vec<u8>) -> Result<Vec<u8>, String> + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(call);
        self.with(name.into(), Some(function_type::<Vec<u8>, Result<Vec<u8>, String>>()), move |call, arguments, _| {
            let handler = handler.clone();
            let bytes = next(&mut arguments.into_iter());
            boxed(async move { Ok(run(move || handler(call.caller(), bytes)).await.into_data()) })
        })
    }

    /// Adds a function of the WIT type `func(timeout-ms: u32) -> option<list<u8>>`, which waits for the next event that
    /// `queue` has for the calling Pod.
    #[must_use]
    pub fn events(self, name: impl Into<String>, queue: &EventQueue) -> Self {
        let queue = queue.clone();
        self.with(name.into(), Some(function_type::<u32, Option<Vec<u8>>>()), move |call, arguments, _| {
            let inbox = queue.listen(&call);
            let timeout = Duration::from_millis(next::<u32>(&mut arguments.into_iter()).into());
            boxed(async move { Ok(inbox.next(timeout, &call.0.stop).await.into_data()) })
        })
    }

    fn with(
        self,
        name: String,
        ty: Option<Type>,
        start: impl Fn(Call, Vec<Data>, &Type) -> BoxFuture<'_, Result<Data, String>> + Send + Sync + 'static,
    ) -> Self {
        Self(self.0.with(Function { name, ty, body: Body::Direct(Arc::new(start)) }))
    }

    /// Returns whether an import has this interface's name and a compatible version.
    pub fn serves(&self, import: &str) -> bool {
        self.0.serves(import)
    }
}

impl fmt::Debug for HostInterface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Calls a handler on a blocking thread.
async fn run<T: Send + 'static>(handler: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    dhow_tasks::spawn_blocking(handler).await.unwrap_or_else(|_| Err(CallFailure::Panicked.to_string()))
}

/// Converts a handler's result to the type that the program expects.
fn answer(said: Result<Value, String>, ty: &Type) -> Result<Data, String> {
    match (ty.kind, said) {
        (Kind::Result, Ok(value)) => Ok(Data::case(0, to_data(value, ty.part(0))?)),
        (Kind::Result, Err(why)) => Ok(Data::case(1, to_data(Value::Text(why), ty.part(1))?)),
        (_, said) => to_data(said?, ty),
    }
}

fn to_value(data: Data, ty: &Type) -> Result<Value, String> {
    Ok(match (ty.kind, data) {
        (_, Data::Unit) => Value::None,
        (_, Data::Bool(value)) => Value::Bool(value),
        (_, Data::Signed(value)) => Value::Integer(value),
        (_, Data::Unsigned(value)) => Value::Integer(
            i64::try_from(value)
                .map_err(|_| format!("a `Value` cannot hold {value}; implement the function in an `Interface`"))?,
        ),
        (_, Data::Float(value)) => Value::Float(value),
        (_, Data::Char(value)) => Value::Text(value.to_string()),
        (_, Data::Text(value)) => Value::Text(value),
        (_, Data::Bytes(bytes)) => Value::List(bytes.into_iter().map(|byte| Value::Integer(byte.into())).collect()),
        (Kind::Enum, Data::Case(index, _)) => Value::Text(ty.parts[index].0.clone()),
        (Kind::Option, Data::Case(index, payload)) => to_value(*payload, ty.part(index))?,
        (Kind::List, Data::Parts(items)) => {
            Value::List(items.into_iter().map(|item| to_value(item, ty.part(0))).collect::<Result<_, _>>()?)
        }
        (Kind::Record, Data::Parts(fields)) => {
            let fields = fields.into_iter().zip(&ty.parts);
            let fields = fields.map(|(data, (name, ty))| Ok((name.clone(), to_value(data, ty)?)));
            Value::Record(fields.collect::<Result<_, String>>()?)
        }
        _ => return Err(format!("a `Value` cannot hold `{ty}`; implement the function in an `Interface`")),
    })
}

fn to_data(value: Value, ty: &Type) -> Result<Data, String> {
    Ok(match (ty.kind, value) {
        (Kind::Unit, _) => Data::Unit,
        (Kind::Option, Value::None) => Data::case(0, Data::Unit),
        (Kind::Option, value) => Data::case(1, to_data(value, ty.part(1))?),
        (Kind::Bool, Value::Bool(value)) => Data::Bool(value),
        (Kind::S8, Value::Integer(value)) => integer::<i8>(value)?,
        (Kind::U8, Value::Integer(value)) => integer::<u8>(value)?,
        (Kind::S16, Value::Integer(value)) => integer::<i16>(value)?,
        (Kind::U16, Value::Integer(value)) => integer::<u16>(value)?,
        (Kind::S32, Value::Integer(value)) => integer::<i32>(value)?,
        (Kind::U32, Value::Integer(value)) => integer::<u32>(value)?,
        (Kind::S64, Value::Integer(value)) => Data::Signed(value),
        (Kind::U64, Value::Integer(value)) => integer::<u64>(value)?,
        (Kind::F32 | Kind::F64, Value::Float(value)) => Data::Float(value),
        (Kind::String, Value::Text(value)) => Data::Text(value),
        (Kind::Char, Value::Text(ref text)) if let Ok(value) = text.parse() => Data::Char(value),
        (Kind::Enum, Value::Text(ref text)) if let Some(index) = ty.parts.iter().position(|(name, _)| name == text) => {
            Data::case(index, Data::Unit)
        }
        (Kind::List, Value::List(values)) => {
            let items = values.into_iter().map(|value| to_data(value, ty.part(0)));
            match ty.part(0).kind {
                Kind::U8 => {
                    let bytes = items.filter_map(|item| item.map(u8::from_data).transpose());
                    Data::Bytes(bytes.collect::<Result<_, _>>()?)
                }
                _ => Data::Parts(items.collect::<Result<_, _>>()?),
            }
        }
        (Kind::Record, Value::Record(mut values)) => {
            let field = |(name, ty): &(String, Type)| {
                let at = values.iter().position(|(given, _)| given == name);
                let at = at.ok_or_else(|| format!("the device's result has no field `{name}`"))?;
                to_data(values.swap_remove(at).1, ty)
            };
            Data::Parts(ty.parts.iter().map(field).collect::<Result<_, _>>()?)
        }
        (_, value) => return Err(format!("the device returned {value:?}, which has the wrong type")),
    })
}

fn integer<T: TryFrom<i64> + WitType>(value: i64) -> Result<Data, String> {
    T::try_from(value).map(T::into_data).map_err(|_| format!("the device returned {value}, which is out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_keeps_its_value_or_is_refused() {
        for (kind, number, fits) in
            [(Kind::U64, i64::MAX, true), (Kind::U64, -1, false), (Kind::S64, -1, true), (Kind::U8, 256, false)]
        {
            let ty = Type::simple(kind);
            let back = to_data(Value::Integer(number), &ty).and_then(|data| to_value(data, &ty));
            assert_eq!(back.ok(), fits.then_some(Value::Integer(number)), "{number} as {ty}");
        }
        assert!(to_value(Data::Unsigned(u64::MAX), &Type::simple(Kind::U64)).is_err());
    }
}
