//! Calls `dhow:sqlite/database`. The types have the layout of the canonical ABI.
//!
//! They are written by hand, because building a generator for four functions would add minutes to a first build.

use crate::owned::{Bytes, throw};
use rquickjs::class::Trace;
use rquickjs::{Array, BigInt, Ctx, Exception, IntoJs as _, JsLifetime, Object, Result, Type, Value};
use std::mem::MaybeUninit;

#[rquickjs::module]
pub mod native {
    pub use super::Connection;
}

#[link(wasm_import_module = "dhow:sqlite/database@0.1.0")]
unsafe extern "C" {
    #[link_name = "[static]connection.open"]
    fn host_open(name: *const u8, length: usize, reply: *mut Reply<u32>);
    #[link_name = "[method]connection.execute"]
    fn host_execute(
        handle: u32,
        sql: *const u8,
        length: usize,
        cells: *const Cell,
        count: usize,
        reply: *mut Reply<Outcome>,
    );
    #[link_name = "[method]connection.in-transaction"]
    safe fn host_in_transaction(handle: u32) -> u32;
    #[link_name = "[resource-drop]connection"]
    safe fn host_drop(handle: u32);
}

#[repr(C, u8)]
#[allow(dead_code, reason = "the host constructs it")]
enum Reply<T> {
    Done(T),
    Failed(u32, List<u8>),
}

#[repr(C)]
struct Outcome {
    columns: List<List<u8>>,
    declared_types: List<List<u8>>,
    rows: List<List<Cell>>,
    changes: u64,
    last_insert_rowid: i64,
}

#[repr(C, u8)]
enum Cell {
    Integer(i64),
    Real(f64),
    Text(List<u8>),
    Blob(List<u8>),
    Null,
}

/// A boxed slice. The host allocates its lists with the global allocator too.
#[repr(C)]
struct List<T>(*mut T, usize);

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Connection {
    #[qjs(skip_trace)]
    handle: Option<u32>,
}

#[rquickjs::methods(rename_all = "camelCase")]
impl Connection {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, name: String) -> Result<Self> {
        // SAFETY: the name outlives the call, which writes the reply.
        let handle = unsafe { call(&ctx, |reply| host_open(name.as_ptr(), name.len(), reply)) }?;
        Ok(Self { handle: Some(handle) })
    }

    pub fn execute<'js>(
        &self,
        ctx: Ctx<'js>,
        sql: String,
        values: Vec<Value<'js>>,
        bigints: bool,
    ) -> Result<Object<'js>> {
        let handle = self.handle.ok_or_else(|| throw(&ctx, "the connection is closed"))?;
        let cells = values.iter().map(Cell::encode).collect::<Result<Vec<_>>>()?;
        // SAFETY: the text and the cells outlive the call, which writes the reply.
        let outcome = unsafe {
            call(&ctx, |reply| host_execute(handle, sql.as_ptr(), sql.len(), cells.as_ptr(), cells.len(), reply))
        }?;
        let names = |list: &List<List<u8>>| list.map(&ctx, |name| name.text().into_js(&ctx));
        let result = Object::new(ctx.clone())?;
        result.set("columns", names(&outcome.columns)?)?;
        result.set("types", names(&outcome.declared_types)?)?;
        result.set("rows", outcome.rows.map(&ctx, |row| row.map(&ctx, |cell| cell.decode(&ctx, bigints)))?)?;
        result.set("changes", outcome.changes)?;
        result.set("lastInsertRowid", Cell::Integer(outcome.last_insert_rowid).decode(&ctx, bigints)?)?;
        Ok(result)
    }

    pub fn in_transaction(&self) -> bool {
        self.handle.is_some_and(|handle| host_in_transaction(handle) != 0)
    }

    pub fn close(&mut self) {
        if let Some(handle) = self.handle.take() {
            host_drop(handle);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

/// # Safety
/// The function must initialize the reply.
unsafe fn call<T>(ctx: &Ctx<'_>, function: impl FnOnce(*mut Reply<T>)) -> Result<T> {
    let mut reply = MaybeUninit::uninit();
    function(reply.as_mut_ptr());
    // SAFETY: the caller has promised it.
    match unsafe { reply.assume_init() } {
        Reply::Done(value) => Ok(value),
        Reply::Failed(code, message) => {
            let error = Exception::from_message(ctx.clone(), message.text())?;
            error.as_object().set("resultCode", code)?;
            Err(error.throw())
        }
    }
}

impl Cell {
    fn encode(value: &Value<'_>) -> Result<Self> {
        Ok(match value.type_of() {
            Type::Null | Type::Undefined => Self::Null,
            Type::Int | Type::Float => Self::Real(value.get()?),
            Type::BigInt => Self::Integer(value.get::<BigInt>()?.to_i64()?),
            Type::String => Self::Text(List::new(value.get::<String>()?.into_bytes())),
            _ => Self::Blob(List::new(value.get::<Bytes>()?.0)),
        })
    }

    fn decode<'js>(&self, ctx: &Ctx<'js>, bigints: bool) -> Result<Value<'js>> {
        match self {
            Self::Integer(number) if bigints => BigInt::from_i64(ctx.clone(), *number).map(BigInt::into_value),
            Self::Integer(number) => Ok(Value::new_number(ctx.clone(), *number as f64)),
            Self::Real(number) => Ok(Value::new_float(ctx.clone(), *number)),
            Self::Text(text) => text.text().into_js(ctx),
            Self::Blob(bytes) => Bytes(bytes.items().to_vec()).into_js(ctx),
            Self::Null => Ok(Value::new_null(ctx.clone())),
        }
    }
}

impl<T> List<T> {
    fn new(items: Vec<T>) -> Self {
        let items = Box::into_raw(items.into_boxed_slice());
        Self(items.cast(), items.len())
    }

    fn items(&self) -> &[T] {
        // SAFETY: the list owns its items. The host may give an empty list any address.
        if self.1 == 0 { &[] } else { unsafe { std::slice::from_raw_parts(self.0, self.1) } }
    }

    fn map<'js>(&self, ctx: &Ctx<'js>, convert: impl Fn(&T) -> Result<Value<'js>>) -> Result<Value<'js>> {
        let array = Array::new(ctx.clone())?;
        for (index, item) in self.items().iter().enumerate() {
            array.set(index, convert(item)?)?;
        }
        Ok(array.into_value())
    }
}

impl List<u8> {
    fn text(&self) -> &str {
        std::str::from_utf8(self.items()).expect("the host's strings are UTF-8")
    }
}

impl<T> Drop for List<T> {
    fn drop(&mut self) {
        if self.1 > 0 {
            // SAFETY: the list owns an allocation of exactly this length.
            drop(unsafe { Box::from_raw(std::ptr::slice_from_raw_parts_mut(self.0, self.1)) });
        }
    }
}
