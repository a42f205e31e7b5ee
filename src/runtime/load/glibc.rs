//! Two ways to return the free pages of glibc's heap to the kernel.
//!
//! A [`trim`] is thorough, but holds the heap's lock until it has visited every gap. A [`sweep`]
//! allocates the gaps, discards their pages without that lock, and frees them again. So it delays
//! other threads only as any allocation does, whatever the size of the heap. It also measures the
//! gaps, which `mallinfo2` would do under the lock.

#![expect(unsafe_code, reason = "these functions have no safe wrapper")]

use std::ffi::{c_int, c_void};
use std::hint::black_box;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, thread};

/// A sweep takes larger gaps in pieces of this size.
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// A measurement ignores smaller gaps, so that its list takes at most 3 % of what it measures.
const BLOCK_BYTES_MIN: usize = 512;

/// The heap's lock is not fair, so a sweep pauses whenever it has taken or freed so many blocks.
const BATCH: usize = 256;
const BATCH_PAUSE: Duration = Duration::from_micros(100);

const MADV_DONTNEED: c_int = 4;

/// Whether the process began with a limit of one arena. `app::main` removes the variable
/// afterwards, but this file keeps it.
pub(super) static HAS_ONE_ARENA: LazyLock<bool> = LazyLock::new(|| {
    let variables = fs::read("/proc/self/environ").unwrap_or_default();
    String::from_utf8_lossy(&variables)
        .split('\0')
        .any(|variable| {
            let tunables = variable.strip_prefix("GLIBC_TUNABLES=").unwrap_or_default();
            variable == "MALLOC_ARENA_MAX=1"
                || tunables
                    .split(':')
                    .any(|tunable| tunable == "glibc.malloc.arena_max=1")
        })
});

// SAFETY: These are the signatures in glibc's headers. The safe function takes no pointer, locks
// the heap itself, and changes no memory that is in use.
unsafe extern "C" {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    safe fn malloc_trim(pad: usize) -> c_int;
    fn malloc(bytes: usize) -> *mut c_void;
    fn free(block: *mut c_void);
    fn madvise(start: *mut c_void, bytes: usize, advice: c_int) -> c_int;
}

/// Returns all free pages, and blocks all allocations meanwhile.
pub(super) fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    malloc_trim(0);
}

/// Discards most free pages, and returns how many free bytes stay resident, since they share their
/// pages with blocks in use. Only if it `measures` does it visit gaps that are smaller than a page.
/// With several arenas, it does nothing and returns none.
pub(super) fn sweep(measures: bool) -> Option<u64> {
    let heap = main_arena().filter(|_| *HAS_ONE_ARENA)?;
    let page = rustix::param::page_size();
    let bytes_min = if measures { BLOCK_BYTES_MIN } else { page };
    let mut held = Vec::new();
    let mut resident = 0;
    // The header of each block keeps a page resident, so the large blocks come first.
    let mut bytes = BLOCK_BYTES_MAX;
    while bytes >= bytes_min {
        while let Some(block) = HeapBlock::within(&heap, bytes) {
            resident += bytes - block.discard_pages(page);
            held.push(block);
            if held.len().is_multiple_of(BATCH) {
                thread::sleep(BATCH_PAUSE);
            }
        }
        bytes -= bytes / 16;
    }
    while !held.is_empty() {
        held.truncate(held.len().saturating_sub(BATCH));
        // The next allocation sorts the freed blocks. That work must not pile up for a heartbeat.
        drop(HeapBlock::within(&heap, page));
        thread::sleep(BATCH_PAUSE);
    }
    Some(resident as u64)
}

/// Whether the global allocator serves this thread from the main arena.
pub(super) fn is_global_allocator() -> bool {
    let probe = black_box(Box::new(0_u8));
    main_arena().is_some_and(|heap| heap.contains(&(&raw const *probe).addr()))
}

/// The addresses of the main arena, which is the only one with `MALLOC_ARENA_MAX=1`.
fn main_arena() -> Option<Range<usize>> {
    if !cfg!(all(target_os = "linux", target_env = "gnu")) {
        return None;
    }
    let maps = fs::read("/proc/self/maps").ok()?;
    let address = |hex: &str| usize::from_str_radix(hex, 16).ok();
    String::from_utf8_lossy(&maps)
        .lines()
        .filter(|line| line.ends_with(" [heap]"))
        .filter_map(|line| line.split(' ').next()?.split_once('-'))
        .filter_map(|(start, end)| Some(address(start)?..address(end)?))
        .reduce(|first, last| first.start..last.end)
}

/// An allocation whose bytes nobody reads.
struct HeapBlock {
    start: *mut c_void,
    bytes: usize,
}

impl HeapBlock {
    /// Returns none if `heap` has no gap of this size left.
    fn within(heap: &Range<usize>, bytes: usize) -> Option<Self> {
        // SAFETY: `malloc` takes any size.
        let start = black_box(unsafe { malloc(bytes) });
        let block = Self { start, bytes };
        (heap.contains(&start.addr()) && start.addr() + bytes <= heap.end).then_some(block)
    }

    /// Returns the bytes of the pages that lie wholly inside this block.
    fn discard_pages(&self, page: usize) -> usize {
        let first = self.start.addr().next_multiple_of(page);
        let end = (self.start.addr() + self.bytes) / page * page;
        if first < end {
            // SAFETY: These pages lie wholly inside this block. After a failure they only stay.
            unsafe { madvise(self.start.with_addr(first), end - first, MADV_DONTNEED) };
        }
        end.saturating_sub(first)
    }
}

impl Drop for HeapBlock {
    fn drop(&mut self) {
        // SAFETY: The pointer is from `malloc`, and only this value has it.
        unsafe { free(self.start) };
    }
}
