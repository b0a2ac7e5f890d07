//! SQLite for preview 1 commands, which cannot import component interfaces.
//!
//! Requests and replies are sequences of values; `docs/reference/preview1.md` has the format. A statement does not block
//! the module, because it may be waiting for a transaction of that same module.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use dhow_host::{DHOW_MODULE, Guest, module_bytes};
use dhow_sqlite as ffi;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use wasmtime::component::Resource;
use wasmtime::{Caller, Linker};

use super::Error;
use super::drivers::{self, Failure, Outcome};
use super::names::Name;
use super::rules::ForeignKeys;
use super::session::Session;

type Value = super::Value<Vec<u8>>;

pub(crate) const FUNCTIONS: [&str; 4] = ["sqlite_open", "sqlite_connect", "sqlite_execute", "sqlite_close"];

/// The statement and SQLite's maximum of parameters. A request with more values is an error.
const VALUES_MAX: usize = 1 + 32_766;

const NULL: u8 = 0;
const INTEGER: u8 = 1;
const REAL: u8 = 2;
const TEXT: u8 = 3;
const BLOB: u8 = 4;

/// A connection, which its first statement opens.
#[derive(Clone)]
struct Connection {
    session: Shared<BoxFuture<'static, Result<Arc<Session>, Failure>>>,
    /// Whether replies have declared types and error codes, which released drivers do not expect.
    is_detailed: bool,
}

pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let [open, connect, execute, close] = FUNCTIONS;
    for (function, is_detailed) in [(open, false), (connect, true)] {
        linker.func_wrap(DHOW_MODULE, function, move |mut caller: Caller<'_, Guest>, name: u32, len: u32| {
            let name = str::from_utf8(module_bytes(&mut caller, name, len)?)?.to_owned();
            let (name, keys) =
                if is_detailed { (Name::parse(name), ForeignKeys::Off) } else { (Name::Label(name), ForeignKeys::On) };
            let session = drivers::open(caller.data(), name, keys).boxed().shared();
            wasmtime::error::Ok(caller.data_mut().table().push(Connection { session, is_detailed })?.rep())
        })?;
    }
    linker.func_wrap(DHOW_MODULE, execute, |mut caller: Caller<'_, Guest>, this: u32, request: u32, len: u32| {
        let request = decode(module_bytes(&mut caller, request, len)?);
        let Connection { session, is_detailed } =
            caller.data_mut().table().get(&Resource::<Connection>::new_borrow(this))?.clone();
        let outcome = async move {
            let why = "the statement has invalid UTF-8, too many parameters or a bad encoding";
            let (sql, values) = request.ok_or_else(|| Failure::new(Error::Io(why.to_owned()), ffi::SQLITE_ERROR))?;
            drivers::execute(&*session.await?, sql, values).await
        };
        let reply = outcome.map(move |outcome| match outcome {
            Ok(Outcome { columns, declared_types, rows, changes, last_insert_rowid }) => {
                let head = [changes.cast_signed(), last_insert_rowid, columns.len() as i64].map(Value::Integer);
                let texts = columns.into_iter().chain(declared_types.into_iter().filter(|_| is_detailed));
                encode(
                    head.into_iter()
                        .chain(texts.map(|text| Value::Text(text.into())))
                        .chain(rows.into_iter().flatten()),
                )
            }
            Err(Failure { code, message }) => encode(
                [Value::Text(message.into())].into_iter().chain(is_detailed.then_some(Value::Integer(code.into()))),
            ),
        });
        caller.data_mut().reply_descriptor(reply.map(Into::into).boxed())
    })?;
    linker.func_wrap_async(DHOW_MODULE, close, |mut caller: Caller<'_, Guest>, (this,): (u32,)| {
        Box::new(async move {
            let connection = caller.data_mut().table().delete(Resource::<Connection>::new_own(this))?;
            if let Some(Ok(session)) = connection.session.peek() {
                session.close().await;
            }
            wasmtime::error::Ok(())
        })
    })?;
    Ok(())
}

/// Returns the statement and its parameters.
fn decode(mut request: &[u8]) -> Option<(String, Vec<Value>)> {
    let mut values = Vec::new();
    while !request.is_empty() && values.len() < VALUES_MAX {
        let tag = request.try_get_u8().ok()?;
        let word = request.try_get_u64_le().ok()?;
        let mut content = || Some(request.split_off(..usize::try_from(word).ok()?)?.to_vec());
        values.push(match tag {
            NULL => Value::Null,
            INTEGER => Value::Integer(word.cast_signed()),
            REAL => Value::Real(f64::from_bits(word)),
            TEXT => Value::Text(content()?),
            BLOB => Value::Blob(content()?),
            _ => return None,
        });
    }
    let mut values = values.into_iter();
    match values.next()? {
        Value::Text(sql) if request.is_empty() => Some((String::from_utf8(sql).ok()?, values.collect())),
        _ => None,
    }
}

fn encode(values: impl IntoIterator<Item = Value>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for value in values {
        let (tag, word, content) = match value {
            Value::Null => (NULL, 0, Vec::new()),
            Value::Integer(number) => (INTEGER, number.cast_unsigned(), Vec::new()),
            Value::Real(number) => (REAL, number.to_bits(), Vec::new()),
            Value::Text(text) => (TEXT, text.len() as u64, text),
            Value::Blob(blob) => (BLOB, blob.len() as u64, blob),
        };
        bytes.put_u8(tag);
        bytes.put_u64_le(word);
        bytes.put_slice(&content);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_fixed_and_a_malformed_request_is_refused() {
        let request = b"\x03\x01\0\0\0\0\0\0\0?\0\0\0\0\0\0\0\0\0\x01\xfe\xff\xff\xff\xff\xff\xff\xff\
                        \x02\0\0\0\0\0\0\xf0\x3f\x04\x01\0\0\0\0\0\0\0\xff";
        let (sql, values) = decode(request).unwrap();
        assert!(matches!(values[..], [Value::Null, Value::Integer(-2), Value::Real(1.0), Value::Blob(_)]));
        assert_eq!(encode([Value::Text(sql.into())].into_iter().chain(values)), request);
        let too_many = [&request[..10], &vec![0; 9 * VALUES_MAX]].concat();
        for bad in [&[], &request[..9], &request[..11], &request[10..], &[3; 9], &[9; 9], &too_many[..]] {
            assert!(decode(bad).is_none(), "{} bytes", bad.len());
        }
    }
}
