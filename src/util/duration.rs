//! Parses durations with units, for options and commands.

use std::time::Duration;

/// The units of a duration, each in milliseconds.
const UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];

/// Parses a duration of whole milliseconds, such as `500ms`, `1.5s` or `1m30s`. A bare number
/// counts in `bare_unit`.
pub fn parse_duration(text: &str, bare_unit: Duration) -> Result<Duration, String> {
    let ms = match text.parse::<u64>() {
        Ok(count) => count.checked_mul(bare_unit.as_millis() as u64),
        Err(_) => sum_of_terms_ms(text),
    };
    ms.map(Duration::from_millis)
        .ok_or_else(|| "give a duration, such as 500ms, 3s, 2m or 1h".to_owned())
}

/// Adds up terms such as `1.5s`. None if one is malformed, or the sum overflows.
fn sum_of_terms_ms(mut text: &str) -> Option<u64> {
    let mut sum = 0_u64;
    loop {
        let (number, remainder) = text.split_at(text.find(char::is_alphabetic)?);
        let (unit, unit_ms) = UNITS.iter().find(|(unit, _)| remainder.starts_with(unit))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
        let scale = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
        let scaled_ms = digits.checked_mul(*unit_ms).filter(|ms| ms % scale == 0)?;
        sum = sum.checked_add(scaled_ms / scale)?;
        text = &remainder[unit.len()..];
        if text.is_empty() {
            return Some(sum);
        }
    }
}
