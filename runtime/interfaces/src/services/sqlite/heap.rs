//! SQLite's allocator, which charges each allocation to the current connection.

use std::alloc::{Layout, alloc, dealloc};
use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

use dhow_host::Charge;
use dhow_sqlite as ffi;

use super::task::{Context, current};

/// The stack depth beyond which allocations fail. This ends a recursion that SQLite's own limits miss.
const DEPTH_BYTES_MAX: usize = 2 << 20;
/// The container's account is updated in steps of this size.
const STEP_BYTES: usize = 64 << 10;
/// SQLite does not report progress within an expression, so allocations larger than any page are checkpoints as well.
const LARGE_BYTES: usize = 128 << 10;
/// A value or a compiled statement of this size makes a statement expensive. Below it, the instructions between two
/// checkpoints cannot scan more than some tens of megabytes.
pub(super) const EXPENSIVE_BYTES: usize = 60 << 10;
/// Each allocation is preceded by its size.
const HEADER_BYTES: usize = 16;

pub(super) const METHODS: ffi::sqlite3_mem_methods = ffi::sqlite3_mem_methods {
    xMalloc: Some(allocate),
    xFree: Some(free),
    xRealloc: Some(reallocate),
    xSize: Some(size),
    xRoundup: Some(round_up),
    xInit: Some(init),
    xShutdown: None,
    pAppData: null_mut(),
};

/// The memory of one connection.
pub(super) struct Heap {
    used: Cell<usize>,
    /// Allocations of at least [`EXPENSIVE_BYTES`].
    expensive_blocks: Cell<usize>,
    /// The pages of the stack stay resident once they are touched.
    deepest: Cell<usize>,
    charge: RefCell<Charge>,
}

impl Heap {
    pub(super) fn new(charge: Charge) -> Self {
        Self { used: Cell::new(0), expensive_blocks: Cell::new(0), deepest: Cell::new(0), charge: RefCell::new(charge) }
    }

    /// An empty charge on the container's account.
    pub(super) fn charge(&self) -> Charge {
        self.charge.borrow().another()
    }

    pub(super) fn has_expensive_blocks(&self) -> bool {
        self.expensive_blocks.get() > 0
    }

    /// Returns freed memory to the container's account.
    pub(super) fn trim(&self) {
        let needed = self.needed(self.used.get());
        let mut charge = self.charge.borrow_mut();
        if needed < charge.bytes() {
            let _always_fits = charge.resize(needed);
        }
    }

    fn needed(&self, used: usize) -> usize {
        (used + self.deepest.get()).next_multiple_of(STEP_BYTES)
    }

    fn take(&self, bytes: usize, depth: usize) -> Result<(), String> {
        let used = self.used.get().saturating_add(bytes);
        if depth > DEPTH_BYTES_MAX {
            return Err("the statement is nested too deeply".to_owned());
        }
        self.deepest.set(self.deepest.get().max(depth));
        let needed = self.needed(used);
        let mut charge = self.charge.borrow_mut();
        if needed > charge.bytes() && !charge.resize(needed) {
            return Err("the container's memory limit is reached".to_owned());
        }
        self.used.set(used);
        self.expensive_blocks.set(self.expensive_blocks.get() + usize::from(bytes >= EXPENSIVE_BYTES));
        Ok(())
    }

    fn give_back(&self, bytes: usize) {
        self.used.set(self.used.get().saturating_sub(bytes));
        self.expensive_blocks.set(self.expensive_blocks.get().saturating_sub(usize::from(bytes >= EXPENSIVE_BYTES)));
    }
}

fn admit(context: &Context, bytes: usize) -> bool {
    (bytes < EXPENSIVE_BYTES || context.leave_shared_thread())
        && (bytes < LARGE_BYTES || context.checkpoint())
        && context.heap.take(bytes, context.stack_depth()).map_err(|reason| context.explain(reason)).is_ok()
}

unsafe extern "C" fn allocate(bytes: c_int) -> *mut c_void {
    let layout = usize::try_from(bytes).map(|bytes| Layout::from_size_align(bytes + HEADER_BYTES, HEADER_BYTES));
    let Ok(Ok(layout)) = layout else { return null_mut() };
    let context = current();
    if context.is_some_and(|context| !admit(context, layout.size())) {
        return null_mut();
    }
    // SAFETY: the layout is not empty, and has room and alignment for the header.
    unsafe {
        let block = alloc(layout);
        if block.is_null() {
            context.inspect(|context| context.heap.give_back(layout.size()));
            return null_mut();
        }
        block.cast::<c_int>().write(bytes);
        block.add(HEADER_BYTES).cast()
    }
}

unsafe extern "C" fn size(memory: *mut c_void) -> c_int {
    // SAFETY: SQLite passes what `allocate` returned.
    unsafe { memory.byte_sub(HEADER_BYTES).cast::<c_int>().read() }
}

unsafe extern "C" fn free(memory: *mut c_void) {
    // SAFETY: SQLite passes what `allocate` returned, so this is the layout of its block.
    unsafe {
        let layout = Layout::from_size_align_unchecked(size(memory) as usize + HEADER_BYTES, HEADER_BYTES);
        dealloc(memory.byte_sub(HEADER_BYTES).cast(), layout);
        current().inspect(|context| context.heap.give_back(layout.size()));
    }
}

unsafe extern "C" fn reallocate(old: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: SQLite passes what `allocate` returned, and both blocks have at least the length that is copied.
    unsafe {
        let new = allocate(bytes);
        if !new.is_null() {
            new.cast::<u8>().copy_from_nonoverlapping(old.cast(), size(old).min(bytes) as usize);
            free(old);
        }
        new
    }
}

extern "C" fn round_up(bytes: c_int) -> c_int {
    bytes.saturating_add(7) & !7
}

extern "C" fn init(_: *mut c_void) -> c_int {
    ffi::SQLITE_OK
}
