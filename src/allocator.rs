//! The global allocator: mimalloc, which is fast for the many small states and messages, and the
//! system's allocator for the sizes at which mimalloc wastes memory.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ops::RangeInclusive;
use std::ptr;

use mimalloc::MiMalloc;

/// mimalloc rounds these sizes up to slices of 64 KiB. With `MI_ENABLE_LARGE_PAGES`, it serves them
/// from pages of 4 MiB, and one live block keeps its page resident.
const SYSTEM_SIZES: RangeInclusive<usize> = (80 << 10) + 1..=512 << 10;

#[global_allocator]
static ALLOCATOR: SizeSplitAllocator = SizeSplitAllocator;

/// Chooses the allocator by the size of the block.
struct SizeSplitAllocator;

// SAFETY: A block is freed and resized with the size that it has, so it reaches the allocator that
// has made it. Each method passes the guarantees of its caller on.
#[expect(unsafe_code, reason = "the trait is unsafe")]
unsafe impl GlobalAlloc for SizeSplitAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match is_for_system(layout.size()) {
            true => unsafe { System.alloc(layout) },
            false => unsafe { MiMalloc.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match is_for_system(layout.size()) {
            true => unsafe { System.alloc_zeroed(layout) },
            false => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match is_for_system(layout.size()) {
            true => unsafe { System.dealloc(block, layout) },
            false => unsafe { MiMalloc.dealloc(block, layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match (is_for_system(layout.size()), is_for_system(size)) {
            (true, true) => unsafe { System.realloc(block, layout, size) },
            (false, false) => unsafe { MiMalloc.realloc(block, layout, size) },
            // SAFETY: The caller guarantees that `size` is valid for the alignment. Both blocks
            // have the copied bytes, and the old one stays valid if there is no new one.
            (true, false) | (false, true) => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, size.min(layout.size()));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

fn is_for_system(size: usize) -> bool {
    SYSTEM_SIZES.contains(&size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_bytes_when_it_changes_its_allocator() {
        let (first, last) = SYSTEM_SIZES.into_inner();
        let byte = |at: usize| (at % 251) as u8;
        let mut bytes = Vec::new();
        for len in [first - 1, first, last, last + 1, last, first, first - 1] {
            bytes.truncate(len);
            bytes.reserve_exact(len - bytes.len());
            bytes.extend((bytes.len()..len).map(byte));
            bytes.shrink_to_fit();
            assert!(bytes.iter().copied().eq((0..len).map(byte)), "at {len}");
        }
    }
}
