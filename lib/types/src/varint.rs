//! Unsigned LEB128 integers, as in protobuf and in stored transactions.

/// Appends `value` in its shortest encoding.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Decodes one integer from the bytes that `next` returns, ignoring bits above the 64th. Returns `None` if the integer
/// is truncated or longer than ten bytes.
#[inline]
pub fn read_varint(mut next: impl FnMut() -> Option<u8>) -> Option<u64> {
    let mut value = 0;
    for index in 0..10 {
        let byte = next()?;
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
