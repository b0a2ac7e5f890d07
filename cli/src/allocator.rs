//! mimalloc, without its slower entry point for aligned blocks where that is not needed.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// `mi_malloc` aligns a block for any C type of its size, up to this.
const NATURAL_ALIGN_MAX: usize = 16;

/// Saves about half of the time that [`dhow_heap::Allocator`] adds to an allocation.
pub(crate) struct Mimalloc;

// SAFETY: all blocks are mimalloc's, and have the requested size and alignment.
unsafe impl GlobalAlloc for Mimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let is_natural = layout.align() <= NATURAL_ALIGN_MAX && layout.size() & (layout.align() - 1) == 0;
        // SAFETY: the caller's promises are those that mimalloc asks for; below likewise.
        unsafe { if is_natural { libmimalloc_sys::mi_malloc(layout.size()).cast() } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above.
        unsafe { MiMalloc.realloc(pointer, layout, size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_of_every_size_class_are_aligned() {
        for (size, align) in (1..4200).flat_map(|size| [(size, 8), (size, 16), (size, 64)]) {
            let layout = Layout::from_size_align(size, align).unwrap();
            // SAFETY: the layout is not empty, and each block is freed with it.
            unsafe {
                for block in [layout; 3].map(|layout| Mimalloc.alloc(layout)) {
                    assert_eq!(block.addr() % align, 0, "{layout:?}");
                    Mimalloc.dealloc(block, layout);
                }
            }
        }
    }
}
