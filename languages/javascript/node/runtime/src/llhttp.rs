//! Node's HTTP parser, with Node's limits. It returns events, so that no JavaScript runs inside it.

#[rustfmt::skip]
#[allow(warnings, reason = "these are the bindings of deno_node")]
#[path = "../crates/deno_node/ops/llhttp/sys.rs"]
mod sys;

use rquickjs::class::Trace;
use rquickjs::prelude::List;
use rquickjs::{Ctx, IntoJs, JsLifetime, Result, TypedArray, Value};
use std::ffi::{CStr, c_char, c_int};
use std::mem::{take, zeroed};
use sys::{HPE_OK, HPE_PAUSED, HPE_PAUSED_UPGRADE, HPE_USER, llhttp_t};

/// Node's limit for the extensions of one chunk. More is a parse error.
const EXTENSION_BYTES_MAX: usize = 16 << 10;

#[rquickjs::module]
pub mod native {
    pub use super::Parser;
}

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Parser {
    #[qjs(skip_trace)]
    raw: llhttp_t,
    #[qjs(skip_trace)]
    state: State,
}

#[derive(Default)]
struct State {
    /// The URL of a request, or the status text of a response.
    line: String,
    name: String,
    /// Names and values alternate.
    fields: Vec<String>,
    header_bytes: usize,
    header_bytes_max: usize,
    extension_bytes: usize,
    /// The code and the reason of an exceeded limit.
    overflow: Option<(&'static CStr, &'static CStr)>,
    events: Vec<Event>,
}

enum Event {
    Begin,
    Body { address: usize, length: usize },
    End { trailers: Vec<String> },
}

#[rquickjs::methods(rename_all = "camelCase")]
impl Parser {
    #[qjs(constructor)]
    pub fn new(kind: i32, header_bytes_max: f64, lenient_flags: u16) -> Self {
        // SAFETY: zero is valid for each field, and the settings outlive the parser.
        let mut raw = unsafe {
            let mut raw = zeroed();
            sys::llhttp_init(&mut raw, kind, &SETTINGS);
            raw
        };
        raw.lenient_flags = lenient_flags;
        Self { raw, state: State { header_bytes_max: header_bytes_max as usize, ..State::default() } }
    }

    /// Parses from `start` to the end of the data or of the next head.
    pub fn execute<'js>(&mut self, ctx: Ctx<'js>, data: TypedArray<'js, u8>, start: usize) -> Result<Vec<Value<'js>>> {
        // SAFETY: no JavaScript runs while the bytes are borrowed.
        let data = unsafe { data.as_bytes() }.unwrap_or_default();
        let rest = &data[start.min(data.len())..];
        self.raw.data = (&raw mut self.state).cast();
        // SAFETY: `raw.data` is what the callbacks expect.
        let code = unsafe { sys::llhttp_execute(&mut self.raw, rest.as_ptr().cast(), rest.len()) };
        self.report(&ctx, code, data)
    }

    pub fn finish<'js>(&mut self, ctx: Ctx<'js>) -> Result<Vec<Value<'js>>> {
        self.raw.data = (&raw mut self.state).cast();
        // SAFETY: as in `execute`.
        let code = unsafe { sys::llhttp_finish(&mut self.raw) };
        self.report(&ctx, code, &[])
    }

    /// Declares that no body follows the last head.
    pub fn skip_body(&mut self) {
        self.raw.flags |= sys::F_SKIPBODY;
    }

    /// Declares that another protocol follows the last head.
    pub fn upgrade(&mut self) {
        self.raw.upgrade = 1;
    }
}

impl Parser {
    fn report<'js>(&mut self, ctx: &Ctx<'js>, code: c_int, data: &[u8]) -> Result<Vec<Value<'js>>> {
        let Self { raw, state } = self;
        let offset = |address: usize| address.saturating_sub(data.as_ptr().addr()).min(data.len());
        let events = take(&mut state.events).into_iter().map(|event| match event {
            Event::Begin => List(("begin",)).into_js(ctx),
            Event::Body { address, length } => List(("body", offset(address), offset(address) + length)).into_js(ctx),
            Event::End { trailers } => List(("end", trailers)).into_js(ctx),
        });
        let position = offset(raw.error_pos.addr());
        let last = match code {
            HPE_OK => None,
            HPE_PAUSED => {
                // SAFETY: it only reads the parser.
                let keep_alive = unsafe { sys::llhttp_should_keep_alive(raw) } != 0;
                let number = if raw.type_ == sys::HTTP_REQUEST as u8 { raw.method.into() } else { raw.status_code };
                let line = take(&mut state.line);
                let fields = state.take_fields();
                let upgrade = raw.upgrade != 0;
                let head =
                    ("head", position, raw.http_major, raw.http_minor, fields, number, line, upgrade, keep_alive);
                Some(List(head).into_js(ctx))
            }
            HPE_PAUSED_UPGRADE => Some(List(("upgrade", position)).into_js(ctx)),
            _ => {
                // SAFETY: after an error, both are static strings.
                let own = || unsafe { (CStr::from_ptr(sys::llhttp_errno_name(code)), CStr::from_ptr(raw.reason)) };
                let (name, reason) = state.overflow.unwrap_or_else(own);
                Some(List(("error", position, &*name.to_string_lossy(), &*reason.to_string_lossy())).into_js(ctx))
            }
        };
        if matches!(code, HPE_PAUSED | HPE_PAUSED_UPGRADE) {
            raw.error = HPE_OK;
        }
        events.chain(last).collect()
    }
}

impl State {
    /// Appends Latin-1 text to a part of the head.
    fn append(&mut self, bytes: &[u8], part: fn(&mut Self) -> &mut String) -> c_int {
        self.header_bytes += bytes.len();
        if self.header_bytes >= self.header_bytes_max {
            self.overflow = Some((c"HPE_HEADER_OVERFLOW", c"Header overflow"));
            return HPE_USER;
        }
        part(self).extend(bytes.iter().copied().map(char::from));
        HPE_OK
    }

    fn count_extension(&mut self, bytes: &[u8]) -> c_int {
        self.extension_bytes += bytes.len();
        if self.extension_bytes > EXTENSION_BYTES_MAX {
            self.overflow = Some((c"HPE_CHUNK_EXTENSIONS_OVERFLOW", c"Chunk extensions overflow"));
            return HPE_USER;
        }
        HPE_OK
    }

    fn take_fields(&mut self) -> Vec<String> {
        self.header_bytes = 0;
        for field in &mut self.fields {
            field.truncate(field.trim_end_matches([' ', '\t']).len());
        }
        take(&mut self.fields)
    }

    fn push(&mut self, event: Event) -> c_int {
        self.events.push(event);
        HPE_OK
    }
}

/// Makes a callback of llhttp from an expression over the `State`.
macro_rules! callback {
    (|$state:ident $(, $bytes:ident)?| $body:expr) => {{
        unsafe extern "C" fn call(raw: *mut llhttp_t $(, $bytes: *const c_char, length: usize)?) -> c_int {
            // SAFETY: `execute` and `finish` lend the state, and llhttp passes a part of its input.
            let $state = unsafe { &mut *(*raw).data.cast::<State>() };
            $(let $bytes = unsafe { std::slice::from_raw_parts($bytes.cast::<u8>(), length) };)?
            $body
        }
        Some(call)
    }};
}

static SETTINGS: sys::llhttp_settings_t = sys::llhttp_settings_t {
    on_message_begin: callback!(|state| state.push(Event::Begin)),
    on_url: callback!(|state, bytes| state.append(bytes, |it| &mut it.line)),
    on_status: callback!(|state, bytes| state.append(bytes, |it| &mut it.line)),
    on_header_field: callback!(|state, bytes| state.append(bytes, |it| &mut it.name)),
    on_header_field_complete: callback!(|state| {
        state.fields.extend([take(&mut state.name), String::new()]);
        HPE_OK
    }),
    on_header_value: callback!(|state, bytes| state.append(bytes, |it| it.fields.last_mut().unwrap_or(&mut it.name))),
    on_headers_complete: callback!(|_state| HPE_PAUSED),
    on_chunk_extension_name: callback!(|state, bytes| state.count_extension(bytes)),
    on_chunk_extension_value: callback!(|state, bytes| state.count_extension(bytes)),
    on_chunk_header: callback!(|state| {
        state.extension_bytes = 0;
        HPE_OK
    }),
    on_body: callback!(|state, bytes| state.push(Event::Body { address: bytes.as_ptr().addr(), length: bytes.len() })),
    on_message_complete: callback!(|state| {
        let trailers = state.take_fields();
        state.push(Event::End { trailers })
    }),
    // SAFETY: each field is an optional function.
    ..unsafe { zeroed() }
};
