//! Streams of the zlib library. `lib/zlib.ts` drives them as Node.js does.

use libz_sys as z;
use rquickjs::class::Trace;
use rquickjs::{Ctx, Exception, JsLifetime, Result, TypedArray};
use std::ffi::CStr;
use std::mem::MaybeUninit;

use crate::bytes::contents;

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Stream {
    /// The library keeps its address. It refuses a stream that is closed or of the other direction.
    #[qjs(skip_trace)]
    raw: Box<MaybeUninit<z::z_stream>>,
    deflates: bool,
}

#[rquickjs::methods(rename_all = "camelCase")]
impl Stream {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, deflates: bool, bits: i32, level: i32, memory: i32, strategy: i32) -> Result<Self> {
        let mut stream = Self { raw: Box::new(MaybeUninit::zeroed()), deflates };
        let raw = stream.raw.as_mut_ptr();
        let size = size_of::<z::z_stream>() as i32;
        // SAFETY: zeros select the default allocator.
        let status = unsafe {
            if deflates {
                z::deflateInit2_(raw, level, z::Z_DEFLATED, bits, memory, strategy, z::zlibVersion(), size)
            } else {
                z::inflateInit2_(raw, bits, z::zlibVersion(), size)
            }
        };
        if status == z::Z_OK { Ok(stream) } else { Err(Exception::throw_message(&ctx, "Initialization failed")) }
    }

    /// Returns the status, and how much of the input and of the output is left.
    pub fn process(&mut self, flush: i32, input: TypedArray<'_, u8>, output: TypedArray<'_, u8>) -> Vec<i32> {
        let raw = self.raw.as_mut_ptr();
        let input = contents(&input);
        let output = contents(&output);
        // SAFETY: both arrays outlive the call, and the stream does not keep them.
        unsafe {
            ((*raw).next_in, (*raw).avail_in) = (input.cast(), input.len() as u32);
            ((*raw).next_out, (*raw).avail_out) = (output.cast(), output.len() as u32);
            let status = if self.deflates { z::deflate(raw, flush) } else { z::inflate(raw, flush) };
            let result = vec![status, (*raw).avail_in as i32, (*raw).avail_out as i32];
            ((*raw).avail_in, (*raw).avail_out) = (0, 0);
            result
        }
    }

    pub fn message(&self) -> Option<String> {
        // SAFETY: the message is null or a static string.
        unsafe {
            let message = (*self.raw.as_ptr()).msg;
            (!message.is_null()).then(|| CStr::from_ptr(message).to_string_lossy().into_owned())
        }
    }

    pub fn set_dictionary(&mut self, dictionary: TypedArray<'_, u8>) -> i32 {
        let raw = self.raw.as_mut_ptr();
        let bytes = contents(&dictionary);
        let set = if self.deflates { z::deflateSetDictionary } else { z::inflateSetDictionary };
        // SAFETY: the library copies the dictionary.
        unsafe { set(raw, bytes.cast::<u8>(), bytes.len() as u32) }
    }

    pub fn params(&mut self, level: i32, strategy: i32) {
        if self.deflates {
            // SAFETY: see `raw`.
            unsafe { z::deflateParams(self.raw.as_mut_ptr(), level, strategy) };
        }
    }

    pub fn reset(&mut self) {
        let reset = if self.deflates { z::deflateReset } else { z::inflateReset };
        // SAFETY: see `raw`.
        unsafe { reset(self.raw.as_mut_ptr()) };
    }

    pub fn close(&mut self) {
        let end = if self.deflates { z::deflateEnd } else { z::inflateEnd };
        // SAFETY: see `raw`.
        unsafe { end(self.raw.as_mut_ptr()) };
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.close();
    }
}

#[rquickjs::module]
pub mod native {
    pub use super::Stream;

    #[rquickjs::function]
    pub fn crc32(bytes: rquickjs::TypedArray<'_, u8>, initial: f64) -> f64 {
        let bytes = super::contents(&bytes);
        // SAFETY: the array outlives the call.
        f64::from(unsafe { libz_sys::crc32(initial as u32, bytes.cast::<u8>(), bytes.len() as u32) })
    }
}
