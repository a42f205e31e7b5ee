//! Software prefetching. Unlike a load, a prefetch does not hold up the instructions behind it.

use std::ptr;

use branches::prefetch_read_data;

const LINE_BYTES: usize = 64;

/// Only so much of a value is prefetched. The processor follows a longer sequential read by itself.
const BYTES_MAX: usize = 8 * LINE_BYTES;

/// The cache level nearest to the core.
const L1: i32 = 0;

/// Begins to load a value into the CPU cache. This follows no pointers in the value.
#[inline(always)]
pub fn prefetch<T: ?Sized>(value: &T) {
    let Some(last) = size_of_val(value).min(BYTES_MAX).checked_sub(1) else {
        return;
    };
    let start = ptr::from_ref(value).cast::<u8>();
    for line in 0..last.div_ceil(LINE_BYTES) {
        prefetch_read_data::<_, L1>(start.wrapping_add(line * LINE_BYTES));
    }
    // A value that is not aligned may end in one more line.
    prefetch_read_data::<_, L1>(start.wrapping_add(last));
}
