//! Sizes and times with their units. The functions are pure, apart from reading the clock.

use std::time::{Duration, SystemTime};

pub(crate) fn bytes(count: u64) -> String {
    let units = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)];
    scaled(count, "B", &units)
}

pub(super) fn micros(count: u64) -> String {
    const SECOND: u64 = 1_000_000;
    let units = [
        ("ms", 1000),
        ("s", SECOND),
        ("m", 60 * SECOND),
        ("h", 3600 * SECOND),
        ("d", 86_400 * SECOND),
    ];
    scaled(count, "us", &units)
}

pub(crate) fn millis(count: u64) -> String {
    match count {
        0..1000 => format!("{count}ms"),
        _ => micros(count.saturating_mul(1000)),
    }
}

/// The time of a Unix timestamp in milliseconds.
pub(super) fn time_of(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}

/// The time since `time`. Zero if another node's clock is ahead.
pub(super) fn age(time: SystemTime) -> String {
    millis(time.elapsed().unwrap_or_default().as_millis() as u64)
}

/// A Unix timestamp as `in 5.0s` or `5.0s ago`.
pub(super) fn relative(unix_ms: u64) -> String {
    match time_of(unix_ms).duration_since(SystemTime::now()) {
        Ok(ahead) => format!("in {}", millis(ahead.as_millis() as u64)),
        Err(_) => format!("{} ago", age(time_of(unix_ms))),
    }
}

/// A count in the largest unit that it reaches, with at least two digits.
fn scaled(count: u64, base: &str, units: &[(&str, u64)]) -> String {
    match units.iter().rfind(|(_, size)| count >= *size) {
        Some((unit, size)) => {
            let decimals = usize::from(count < 10 * size);
            format!("{:.decimals$}{unit}", count as f64 / *size as f64)
        }
        None => format!("{count}{base}"),
    }
}
