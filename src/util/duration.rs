//! Parses durations with units, for options and commands.

use std::time::Duration;

/// Parses a duration of a command, where a bare number is seconds.
pub(crate) fn parse_seconds(text: &str) -> Result<Duration, String> {
    parse_duration(text, Duration::from_secs(1))
}

/// Parses a duration of whole milliseconds, such as `500ms`, `1.5s` or `1m30s`. A bare number
/// counts in `bare_unit`.
pub(crate) fn parse_duration(text: &str, bare_unit: Duration) -> Result<Duration, String> {
    let duration = match text.parse::<u64>() {
        Ok(count) => count
            .checked_mul(bare_unit.as_millis() as u64)
            .map(Duration::from_millis),
        // humantime would read `1M` as a month, and `1 5s` as 15 seconds.
        Err(_) if text.contains('M') || text.contains(char::is_whitespace) => None,
        Err(_) => humantime::parse_duration(text).ok(),
    };
    // Callers count milliseconds in a `u64`, and some take 0 for "never".
    duration
        .filter(|duration| *duration == Duration::from_millis(duration.as_millis() as u64))
        .ok_or_else(|| "give a duration, such as 500ms, 3s, 2m or 1h".to_owned())
}
