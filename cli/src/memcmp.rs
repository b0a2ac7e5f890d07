//! Replaces musl's `memcmp` and `bcmp`, which compare one byte at a time. Every comparison of strings calls them, and
//! the keys of objects have long common prefixes.
//!
//! This code must not compare slices or arrays: the compiler would turn that into a call of these functions.

use std::ffi::{c_int, c_void};

const WORD: usize = size_of::<u64>();

/// # Safety
///
/// Both pointers must be valid for reads of `len` bytes.
#[cfg_attr(target_env = "musl", unsafe(no_mangle))]
unsafe extern "C" fn memcmp(left: *const c_void, right: *const c_void, len: usize) -> c_int {
    // SAFETY: the caller makes the same promise.
    unsafe { compare(left.cast(), right.cast(), len) }
}

/// The body must differ from that of [`memcmp`]. LLVM would otherwise make one an alias of the other, and with fat
/// link-time optimization it crashes when it emits a call of an aliased `memcmp`.
///
/// # Safety
///
/// As for [`memcmp`].
#[cfg_attr(target_env = "musl", unsafe(no_mangle))]
unsafe extern "C" fn bcmp(left: *const c_void, right: *const c_void, len: usize) -> c_int {
    // SAFETY: the caller makes the same promise.
    c_int::from(unsafe { compare(left.cast(), right.cast(), len) } != 0)
}

#[inline]
unsafe fn compare(left: *const u8, right: *const u8, len: usize) -> c_int {
    let Some(last) = len.checked_sub(WORD) else {
        // SAFETY: each offset is below `len`.
        let mut differences = (0..len).map(|at| unsafe { c_int::from(*left.add(at)) - c_int::from(*right.add(at)) });
        return differences.find(|difference| *difference != 0).unwrap_or(0);
    };
    let mut at = 0;
    loop {
        // SAFETY: `at` is at most `len - WORD`.
        let word = |start: *const u8| unsafe { start.add(at).cast::<u64>().read_unaligned() };
        let one = word(left);
        let other = word(right);
        if one != other || at == last {
            return u64::from_be(one).cmp(&u64::from_be(other)) as c_int;
        }
        // The last word overlaps bytes that are known to be equal.
        at = (at + WORD).min(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_difference_within_the_length_decides() {
        for (len, at) in (0..40).flat_map(|len| (0..40).map(move |at| (len, at))) {
            let mut high = [1_u8; 41];
            let low = [1_u8; 41];
            (high[at], high[at + 1]) = (0xff, 0);
            let high = high.as_ptr().cast();
            let low = low.as_ptr().cast();
            // SAFETY: both arrays are longer than `len`.
            let found = unsafe { [memcmp(high, low, len), -memcmp(low, high, len), bcmp(low, high, len)] };
            assert_eq!(found.map(c_int::signum), [c_int::from(at < len); 3], "{len} bytes that differ at {at}");
        }
    }
}
