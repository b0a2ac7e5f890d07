//! The global allocator, which stores a block's owner next to it.

use std::alloc::{GlobalAlloc, Layout, handle_alloc_error, realloc};
use std::hint::black_box;
use std::ptr::{copy_nonoverlapping, null_mut};

use crate::ledger::{Kind, Ledger};
use crate::owner::{Owner, with_owner};
use crate::tag::Tag;

const TAG_BYTES: usize = 8;
/// The alignment that common allocators give to every block of more than 8 bytes.
const GRANULE: usize = 16;

/// Wraps a program's global allocator, so that the memory that a node holds for a container counts toward its limit.
#[derive(Debug)]
pub struct Allocator<A>(pub A);

/// The position of a block's tag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// At most 8 bytes, and never counted. The pointer to it takes as much, and is counted.
    Tiny,
    /// No owner. The address is a multiple of 16.
    Plain,
    /// The tag precedes the block, whose address is therefore an odd multiple of 8.
    Header,
    /// The alignment leaves no such bit in the address, so an optional tag always follows the block.
    Trailer,
}

impl Form {
    #[inline(always)]
    fn of(layout: Layout, has_owner: bool) -> Self {
        if layout.align() > TAG_BYTES {
            Self::Trailer
        } else if layout.size() <= TAG_BYTES {
            Self::Tiny
        } else if has_owner {
            Self::Header
        } else {
            Self::Plain
        }
    }

    /// Returns the layout for the inner allocator, or `None` if it would be too large.
    #[inline(always)]
    fn outer(self, layout: Layout) -> Option<Layout> {
        let (size, align) = match self {
            Self::Tiny => return Some(layout),
            Self::Plain => (layout.size(), GRANULE),
            Self::Header => (layout.size() + TAG_BYTES, GRANULE),
            Self::Trailer => (layout.size() + TAG_BYTES, layout.align()),
        };
        Some(Layout::from_size_align(size, align).ok()?.pad_to_align())
    }
}

/// An allocation of the inner allocator.
struct Block {
    start: *mut u8,
    outer: Layout,
    form: Form,
    tag: Option<Tag>,
}

impl Block {
    /// # Safety
    /// `pointer` must have come from [`Self::finish`] with this layout.
    #[inline(always)]
    unsafe fn at(pointer: *mut u8, layout: Layout) -> Self {
        let form = Form::of(layout, pointer.addr() & TAG_BYTES != 0);
        // SAFETY: `finish` has written the tag there, and `outer` has succeeded for this layout before.
        unsafe {
            let (start, tag) = match form {
                Form::Tiny | Form::Plain => (pointer, None),
                Form::Header => (pointer.sub(TAG_BYTES), pointer.sub(TAG_BYTES).cast::<Option<Tag>>().read()),
                Form::Trailer => (pointer, pointer.add(layout.size()).cast::<Option<Tag>>().read_unaligned()),
            };
            Self { start, outer: form.outer(layout).unwrap_unchecked(), form, tag }
        }
    }

    /// Tags and counts a new block, and returns the caller's pointer.
    ///
    /// # Safety
    /// `start` must be null or an allocation of `outer`, which is the form's for `layout`. The tag must be live.
    #[inline(always)]
    unsafe fn finish(self, layout: Layout) -> *mut u8 {
        let Self { start, outer, form, tag } = self;
        if start.is_null() || matches!(form, Form::Tiny | Form::Plain) {
            return start;
        }
        // SAFETY: `outer` has room for the tag.
        unsafe {
            if let Some(tag) = tag {
                tag.count(outer.size() as i64);
            }
            if form == Form::Header {
                start.cast::<Option<Tag>>().write(tag);
                return start.add(TAG_BYTES);
            }
            start.add(layout.size()).cast::<Option<Tag>>().write_unaligned(tag);
        }
        start
    }
}

/// # Safety
/// The tag must be live, and `inner` must return null or an allocation of the given layout.
#[inline(always)]
unsafe fn allocate(layout: Layout, tag: Option<Tag>, inner: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
    let form = Form::of(layout, tag.is_some());
    let Some(outer) = form.outer(layout) else { return null_mut() };
    // SAFETY: the caller's promise.
    unsafe { Block { start: inner(outer), outer, form, tag }.finish(layout) }
}

/// The rarer cases have functions of their own, so that the common ones save no registers and end in a jump.
impl<A: GlobalAlloc> Allocator<A> {
    /// # Safety
    /// As for [`GlobalAlloc::alloc`].
    #[inline(never)]
    unsafe fn alloc_any(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the current tag is live, and the outer layout is not empty.
        unsafe { allocate(layout, Tag::current_inline(), |outer| self.0.alloc(outer)) }
    }

    /// # Safety
    /// As for [`GlobalAlloc::dealloc`].
    #[inline(never)]
    unsafe fn dealloc_any(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the block is from this allocator, and keeps its tag live until it is subtracted.
        unsafe {
            let Block { start, outer, tag, .. } = Block::at(pointer, layout);
            if let Some(tag) = tag {
                tag.count(-(outer.size() as i64));
            }
            self.0.dealloc(start, outer);
        }
    }

    /// # Safety
    /// `size` must be the outer size of a [`Form::Header`], and counted for the current tag.
    #[inline(never)]
    unsafe fn alloc_counted(&self, size: usize, tag: Tag) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe {
            let start = self.0.alloc(Layout::from_size_align_unchecked(size, GRANULE));
            if start.is_null() {
                tag.publish(-(size as i64));
                return start;
            }
            start.cast::<Tag>().write(tag);
            start.add(TAG_BYTES)
        }
    }
}

/// The outer layout of a [`Form::Plain`] or, with the tag's bytes added, a [`Form::Header`].
///
/// # Safety
/// The rounded size must not exceed `isize::MAX`.
#[inline(always)]
unsafe fn granules(size: usize) -> Layout {
    // SAFETY: the caller's promise.
    unsafe { Layout::from_size_align_unchecked((size + GRANULE - 1) & !(GRANULE - 1), GRANULE) }
}

// SAFETY: each block lies within one of the inner allocator, with the requested size and alignment, and is returned to
// it with the layout that it was allocated with. Nothing here unwinds. No method may be inlined; see `crate::tag`.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Allocator<A> {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let size = layout.size();
        // SAFETY: these are the layouts of `Form::outer`, and the size is far from overflowing.
        unsafe {
            if layout.align() > TAG_BYTES || size > 1 << 30 {
                return self.alloc_any(layout);
            }
            if size <= TAG_BYTES {
                return self.0.alloc(layout);
            }
            let Some(tag) = Tag::current_inline() else { return self.0.alloc(granules(size)) };
            let size = granules(size + TAG_BYTES).size();
            if tag.count_locally(size as i64) { self.alloc_counted(size, tag) } else { self.alloc_any(layout) }
        }
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the current tag is live, and the outer layout is not empty.
        unsafe { allocate(layout, Tag::current_inline(), |outer| self.0.alloc_zeroed(outer)) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as in `Block::at`.
        unsafe {
            match Form::of(layout, pointer.addr() & TAG_BYTES != 0) {
                Form::Tiny => return self.0.dealloc(pointer, layout),
                Form::Plain => return self.0.dealloc(pointer, granules(layout.size())),
                Form::Header => {
                    let start = pointer.sub(TAG_BYTES);
                    let outer = granules(layout.size() + TAG_BYTES);
                    if start.cast::<Tag>().read().count_locally(-(outer.size() as i64)) {
                        return self.0.dealloc(start, outer);
                    }
                }
                Form::Trailer => {}
            }
            self.dealloc_any(pointer, layout);
        }
    }

    /// Moves the block to the current owner, if there is one.
    #[inline(never)]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises a block of this allocator and a valid size. The old block is subtracted last, so
        // its tag stays live. Blocks of one form have the same outer alignment and offset.
        unsafe {
            let old = Block::at(pointer, layout);
            let wanted = Layout::from_size_align_unchecked(size, layout.align());
            let tag = Tag::current_inline().or(old.tag);
            if Form::of(wanted, tag.is_some()) == old.form {
                let new = allocate(wanted, tag, |outer| self.0.realloc(old.start, old.outer, outer.size()));
                if let (Some(tag), false) = (old.tag, new.is_null()) {
                    tag.count(-(old.outer.size() as i64));
                }
                return new;
            }
            let new = allocate(wanted, tag, |outer| self.0.alloc(outer));
            if !new.is_null() {
                copy_nonoverlapping(pointer, new, size.min(layout.size()));
                self.dealloc(pointer, layout);
            }
            new
        }
    }
}

/// Moves a buffer to the current owner and frees its spare capacity. One that has an owner is usually not copied.
pub fn adopt(bytes: Vec<u8>) -> Vec<u8> {
    let bytes = bytes.into_boxed_slice();
    let layout = Layout::for_value(&*bytes);
    if bytes.is_empty() {
        return Vec::new();
    }
    // SAFETY: the box is an allocation of the global allocator with this layout, and so is the result.
    unsafe {
        let moved = realloc(Box::into_raw(bytes).cast(), layout, layout.size());
        if moved.is_null() {
            handle_alloc_error(layout);
        }
        Vec::from_raw_parts(moved, layout.size(), layout.size())
    }
}

/// Whether the program's global allocator is an [`Allocator`].
pub fn is_installed() -> bool {
    let owner = Owner::new(Ledger::new(u64::MAX), Kind::Guest);
    // SAFETY: an allocation suspends nothing.
    let _block = unsafe { with_owner(Some(&owner), || black_box(Box::new([0_u8; GRANULE]))) };
    owner.bytes() > 0
}
