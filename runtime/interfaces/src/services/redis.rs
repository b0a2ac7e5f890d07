//! Spin's Redis interfaces: `fermyon:spin/redis` without a version and at 2.0.0, and `spin:redis/redis@3.0.0`.

mod address;
pub(crate) mod connection;
pub(crate) mod session;
pub(crate) mod trigger;

use std::sync::Arc;

use dhow_host::{DialError, Guest, Wasi};
use redis::{Cmd, FromRedisValue, Value};
use wasmtime::component::{ComponentNamedList, ComponentType, Lift, Linker, LinkerInstance, Lower};
use wasmtime::component::{Resource, ResourceType};

use crate::row::Row;
use crate::services::broker::{Charge, define};
use crate::services::pool::Holder;
use connection::Failure;
use session::Session;

const UNVERSIONED: &str = "fermyon:spin/redis";
const UNVERSIONED_TYPES: &str = "fermyon:spin/redis-types";
const BLOCKING: &str = "fermyon:spin/redis@2.0.0";
const ASYNC: &str = "spin:redis/redis@3.0.0";

pub(crate) const ROWS: &[Row] = &[
    Row { names: &[UNVERSIONED, UNVERSIONED_TYPES], wasi: Wasi::P2, add_to_linker: link_unversioned },
    Row { names: &[BLOCKING], wasi: Wasi::P2, add_to_linker: |linker| link(linker, BLOCKING, Wasi::P2) },
    Row { names: &[ASYNC], wasi: Wasi::P3, add_to_linker: |linker| link(linker, ASYNC, Wasi::P3) },
];

#[derive(ComponentType, Lift, Lower, Debug, thiserror::Error)]
#[component(variant)]
enum Error {
    #[component(name = "invalid-address")]
    #[error("invalid-address")]
    InvalidAddress,
    #[component(name = "too-many-connections")]
    #[error("too-many-connections")]
    TooManyConnections,
    #[component(name = "type-error")]
    #[error("type-error")]
    Type,
    #[component(name = "other")]
    #[error("{0}")]
    Other(String),
}

#[derive(Clone, Copy, ComponentType, Lift, Lower, Debug, thiserror::Error)]
#[component(enum)]
#[repr(u8)]
#[allow(dead_code, reason = "the interface defines it")]
enum UnversionedError {
    #[component(name = "success")]
    #[error("success")]
    Success,
    #[component(name = "error")]
    #[error("error")]
    Error,
}

#[derive(ComponentType, Lift)]
#[component(variant)]
enum Parameter {
    #[component(name = "int64")]
    Int(i64),
    #[component(name = "binary")]
    Binary(Vec<u8>),
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum Element {
    #[component(name = "nil")]
    Nil,
    #[component(name = "status")]
    Status(String),
    #[component(name = "int64")]
    Int(i64),
    #[component(name = "binary")]
    Binary(Vec<u8>),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Address(_) | Failure::Dial(DialError::NotAllowed(_)) => Self::InvalidAddress,
            Failure::Exhausted(_) => Self::TooManyConnections,
            other => Self::Other(other.to_string()),
        }
    }
}

type Handle = Resource<Arc<Session>>;
type Decode<R> = fn(Value) -> Result<R, Failure>;

fn link(linker: &mut Linker<Guest>, interface: &str, wasi: Wasi) -> wasmtime::Result<()> {
    let mut l = linker.instance(interface)?;
    l.resource("connection", ResourceType::host::<Arc<Session>>(), |mut store, rep| {
        store.data_mut().table().delete(Handle::new_own(rep))?;
        Ok(())
    })?;
    define(
        &mut l,
        "[static]connection.open",
        wasi,
        |guest, (address,): (String,)| Ok(Session::open(guest.services.clone(), Holder::of(guest), address)),
        |guest, opened| match opened {
            Ok(session) => Ok(Ok(guest.table().push(Arc::new(session))?)),
            Err(failure) => Ok(Err(Error::from(failure))),
        },
    )?;
    let mut m = Methods { instance: l, wasi };
    m.add("publish", |(it, channel, payload)| (it, with_value("PUBLISH", channel, payload)), decode::<()>)?;
    m.add("get", |(it, key)| (it, with_key("GET", key)), decode_bytes)?;
    m.add("set", |(it, key, value)| (it, with_value("SET", key, value)), decode::<()>)?;
    m.add("incr", |(it, key)| (it, with_key("INCR", key)), decode::<i64>)?;
    m.add("del", |(it, keys)| (it, with_list(redis::cmd("DEL"), keys)), decode::<u32>)?;
    m.add("sadd", |(it, key, values)| (it, with_list(with_key("SADD", key), values)), decode::<u32>)?;
    m.add("smembers", |(it, key)| (it, with_key("SMEMBERS", key)), decode::<Vec<String>>)?;
    m.add("srem", |(it, key, values)| (it, with_list(with_key("SREM", key), values)), decode::<u32>)?;
    m.add("execute", |(it, name, parameters)| (it, with_parameters(name, parameters)), decode_elements)
}

/// The methods of the `connection` resource.
struct Methods<'a> {
    instance: LinkerInstance<'a, Guest>,
    wasi: Wasi,
}

impl Methods<'_> {
    fn add<P, R>(&mut self, name: &str, encode: fn(P) -> (Handle, Cmd), decode: Decode<R>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
        R: Send + 'static,
        Result<R, Error>: Lower,
    {
        let start = move |guest: &mut Guest, params| {
            let (handle, command) = encode(params);
            let session = guest.table().get(&handle)?.clone();
            Ok(async move { decoded(session.call(command).await, decode).map_err(Error::from) })
        };
        define(&mut self.instance, &format!("[method]connection.{name}"), self.wasi, start, |_, result| Ok(result))
    }
}

fn link_unversioned(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(UNVERSIONED_TYPES)?;
    let mut f = Functions(linker.instance(UNVERSIONED)?);
    f.add("publish", |(at, channel, payload)| (at, with_value("PUBLISH", channel, payload)), decode::<()>)?;
    f.add("get", |(at, key)| (at, with_key("GET", key)), |reply| Ok(decode_bytes(reply)?.unwrap_or_default()))?;
    f.add("set", |(at, key, value)| (at, with_value("SET", key, value)), decode::<()>)?;
    f.add("incr", |(at, key)| (at, with_key("INCR", key)), decode::<i64>)?;
    f.add("del", |(at, keys)| (at, with_list(redis::cmd("DEL"), keys)), decode::<i64>)?;
    f.add("sadd", |(at, key, values)| (at, with_list(with_key("SADD", key), values)), decode::<i64>)?;
    f.add("smembers", |(at, key)| (at, with_key("SMEMBERS", key)), decode::<Vec<String>>)?;
    f.add("srem", |(at, key, values)| (at, with_list(with_key("SREM", key), values)), decode::<i64>)?;
    f.add("execute", |(at, name, parameters)| (at, with_parameters(name, parameters)), decode_elements)
}

/// The functions of the unversioned interface, each of which takes an address.
struct Functions<'a>(LinkerInstance<'a, Guest>);

impl Functions<'_> {
    fn add<P, R>(&mut self, name: &str, encode: fn(P) -> (String, Cmd), decode: Decode<R>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
        R: Send + 'static,
        Result<R, UnversionedError>: Lower,
    {
        let start = move |guest: &mut Guest, params| {
            let (address, command) = encode(params);
            let services = guest.services.clone();
            let holder = Holder::of(guest);
            Ok(async move { decoded(Session::open(services, holder, address).await?.call(command).await, decode) })
        };
        define(&mut self.0, name, Wasi::P2, start, |_, result| Ok(result.map_err(|_| UnversionedError::Error)))
    }
}

fn with_key(name: &str, key: String) -> Cmd {
    let mut command = redis::cmd(name);
    command.arg(key);
    command
}

fn with_value(name: &str, key: String, value: Vec<u8>) -> Cmd {
    let mut command = with_key(name, key);
    command.arg(value);
    command
}

fn with_list(mut command: Cmd, items: Vec<String>) -> Cmd {
    command.arg(items);
    command
}

fn with_parameters(name: String, parameters: Vec<Parameter>) -> Cmd {
    let mut command = redis::cmd(&name);
    for parameter in parameters {
        match parameter {
            Parameter::Int(number) => command.arg(number),
            Parameter::Binary(bytes) => command.arg(bytes),
        };
    }
    command
}

fn decoded<R>(reply: Result<(Value, Charge), Failure>, decode: Decode<R>) -> Result<R, Failure> {
    let (value, _charge) = reply?;
    decode(value)
}

fn decode<R: FromRedisValue>(reply: Value) -> Result<R, Failure> {
    // The decoder's message would contain the whole reply.
    R::from_redis_value(reply).map_err(|_| Failure::Reply("it is of another type".to_owned()))
}

fn decode_bytes(reply: Value) -> Result<Option<Vec<u8>>, Failure> {
    match reply {
        Value::BulkString(bytes) => Ok(Some(bytes)),
        other => decode(other),
    }
}

/// Flattens nested arrays, as Spin does.
fn decode_elements(reply: Value) -> Result<Vec<Element>, Failure> {
    let mut elements = Vec::new();
    let mut stack = vec![reply];
    while let Some(value) = stack.pop() {
        elements.push(match value {
            Value::Nil => Element::Nil,
            Value::Int(number) => Element::Int(number),
            Value::Boolean(is_true) => Element::Int(is_true.into()),
            Value::Okay => Element::Status("OK".to_owned()),
            Value::SimpleString(status) => Element::Status(status),
            Value::BulkString(bytes) => Element::Binary(bytes),
            Value::Double(number) => Element::Binary(number.to_string().into()),
            Value::Array(values) | Value::Set(values) => {
                stack.extend(values.into_iter().rev());
                continue;
            }
            _ => return Err(Failure::Reply("the interface cannot represent its RESP3 type".to_owned())),
        });
    }
    Ok(elements)
}
