//! The global allocator: mimalloc, using its unaligned functions whenever their default alignment is enough.
//!
//! [`MiMalloc`] always uses the aligned functions. When a size class has no free block, these functions allocate from a
//! larger class instead of refilling the empty class. That is slow, and it happens in a fifth of the allocations for
//! creating a pod.

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_malloc, mi_realloc};
use mimalloc::MiMalloc;
use pyo3::{Python, pyfunction};

/// mimalloc aligns every block to at least a word.
const BLOCK_ALIGNMENT: usize = align_of::<usize>();

// SAFETY: this is the signature in mimalloc.h, and any thread may call it at any time.
#[allow(unsafe_code)]
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Returns the core's free memory to the system. On its own, mimalloc would do so only during later allocations.
#[pyfunction]
pub(crate) fn release_memory(py: Python<'_>) {
    py.detach(|| mi_collect(true));
}

struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

// SAFETY: every block comes from mimalloc with at least the layout's alignment. mimalloc resizes and frees a block
// regardless of which of its functions allocated it.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe {
            if layout.align() <= BLOCK_ALIGNMENT { mi_malloc(layout.size()).cast() } else { MiMalloc.alloc(layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe {
            if layout.align() <= BLOCK_ALIGNMENT {
                mi_realloc(block.cast(), size).cast()
            } else {
                MiMalloc.realloc(block, layout, size)
            }
        }
    }
}
