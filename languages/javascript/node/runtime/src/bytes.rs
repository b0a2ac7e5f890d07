//! The loops of `Buffer` that are too slow in an interpreter.

use rquickjs::{Error, Result, TypedArray, qjs};
use std::ptr::NonNull;

/// Returns an array's bytes, which are valid until JavaScript runs. A detached array has none.
pub fn contents(array: &TypedArray<'_, u8>) -> *mut [u8] {
    array.as_raw().unwrap_or(NonNull::slice_from_raw_parts(NonNull::dangling(), 0)).as_ptr()
}

/// Converts a string's UTF-16 code units, which need not be well formed.
fn convert<'js>(text: &rquickjs::String<'js>, to_bytes: fn(&[u16]) -> Vec<u8>) -> Result<TypedArray<'js, u8>> {
    let ctx = text.ctx().as_raw().as_ptr();
    let mut length = 0;
    // SAFETY: the units are valid until they are freed.
    let bytes = unsafe {
        let units = qjs::JS_ToCStringLenUTF16(ctx, &mut length, text.as_raw());
        if units.is_null() {
            return Err(Error::Exception);
        }
        let bytes = to_bytes(std::slice::from_raw_parts(units, length as usize));
        qjs::JS_FreeCStringUTF16(ctx, units);
        bytes
    };
    TypedArray::new_copy(text.ctx().clone(), bytes)
}

/// Accepts both alphabets, skips other characters and stops at padding, as Node.js does.
fn base64(units: &[u16]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(units.len() / 4 * 3 + 2);
    let mut bits = 0u32;
    let mut count = 0;
    for &unit in units {
        let digit = match unit as u8 {
            it @ b'A'..=b'Z' => it - b'A',
            it @ b'a'..=b'z' => it - b'a' + 26,
            it @ b'0'..=b'9' => it - b'0' + 52,
            b'+' | b'-' => 62,
            b'/' | b'_' => 63,
            b'=' => break,
            _ => continue,
        };
        (bits, count) = (bits << 6 | u32::from(digit), count + 6);
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    bytes
}

/// Stops at the first invalid pair, as Node.js does.
fn hex(units: &[u16]) -> Vec<u8> {
    let digit = |unit: u16| char::from(unit as u8).to_digit(16);
    let (pairs, _) = units.as_chunks();
    pairs.iter().map_while(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8)).collect()
}

#[rquickjs::module]
pub mod native {
    use super::{contents, convert};
    use rquickjs::{Result, TypedArray};

    #[rquickjs::function]
    pub fn from_latin1<'js>(text: rquickjs::String<'js>) -> Result<TypedArray<'js, u8>> {
        convert(&text, |units| units.iter().map(|&unit| unit as u8).collect())
    }

    #[rquickjs::function]
    pub fn from_utf16<'js>(text: rquickjs::String<'js>) -> Result<TypedArray<'js, u8>> {
        convert(&text, |units| units.iter().flat_map(|unit| unit.to_le_bytes()).collect())
    }

    #[rquickjs::function]
    pub fn from_base64<'js>(text: rquickjs::String<'js>) -> Result<TypedArray<'js, u8>> {
        convert(&text, super::base64)
    }

    #[rquickjs::function]
    pub fn from_hex<'js>(text: rquickjs::String<'js>) -> Result<TypedArray<'js, u8>> {
        convert(&text, super::hex)
    }

    #[rquickjs::function]
    pub fn to_latin1(bytes: TypedArray<'_, u8>, mask: u8) -> String {
        // SAFETY: no JavaScript runs meanwhile.
        unsafe { &*contents(&bytes) }.iter().map(|byte| char::from(byte & mask)).collect()
    }

    #[rquickjs::function]
    pub fn compare(left: TypedArray<'_, u8>, right: TypedArray<'_, u8>) -> i32 {
        // SAFETY: no JavaScript runs meanwhile.
        unsafe { Ord::cmp(&*contents(&left), &*contents(&right)) as i32 }
    }

    #[rquickjs::function]
    pub fn find(bytes: TypedArray<'_, u8>, needle: TypedArray<'_, u8>, from: usize) -> Option<usize> {
        // SAFETY: no JavaScript runs meanwhile.
        let (bytes, needle) = unsafe { (&*contents(&bytes), &*contents(&needle)) };
        memchr::memmem::find(bytes.get(from..)?, needle).map(|at| from + at)
    }
}
