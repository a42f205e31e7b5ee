//! Aligned tables, and figures with units. The functions are pure, apart from reading the clock.

use std::time::{Duration, SystemTime};

use unicode_width::UnicodeWidthStr;

use crate::app::language::render::one_line;

/// The text of a cell without a value.
const EMPTY: &str = "-";
/// The widest padding of a column. A longer cell shifts only its own row.
const COLUMN_WIDTH_MAX: usize = 48;

/// A title, and the function that gives an item's cell.
pub(super) type Column<T> = (&'static str, fn(&T) -> String);

/// One line of titles, and one line for each item, with control characters escaped. Nothing if
/// there are no items.
pub(super) fn table<T>(items: &[T], columns: &[Column<T>]) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![String::new(); items.len() + 1];
    for (title, cell_of) in columns {
        let mut cells = vec![(*title).to_owned()];
        cells.extend(items.iter().map(|item| one_line(&cell_of(item))));
        let widths = cells.iter().map(|cell| cell.width());
        let width = widths.max().unwrap_or(0).min(COLUMN_WIDTH_MAX);
        for (line, cell) in lines.iter_mut().zip(&cells) {
            let cell = if cell.is_empty() { EMPTY } else { cell };
            line.push_str(cell);
            line.push_str(&" ".repeat(width.saturating_sub(cell.width()) + 2));
        }
    }
    lines.iter().map(|line| line.trim_end().into()).collect()
}

/// Indents lines under an empty line and a title. Nothing if there are none.
pub(super) fn section(title: &str, lines: Vec<String>) -> Vec<String> {
    if lines.is_empty() {
        return lines;
    }
    let mut section = vec![String::new(), format!("{title}:")];
    section.extend(lines.iter().map(|line| format!("  {line}")));
    section
}

/// Several names in one cell.
pub(super) fn joined(names: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(names.into_iter().map(|name| name.to_string())).join(",")
}

pub(super) fn bytes(count: u64) -> String {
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

pub(super) fn millis(count: u64) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_with_wide_empty_and_escaped_cells() {
        let lines = table(
            &[("日本", 5), ("", 1536), ("a\nbcd", 20 << 20)],
            &[
                ("KEY", |row| row.0.to_owned()),
                ("SIZE", |row| bytes(row.1)),
            ],
        );
        assert_eq!(
            lines,
            [
                "KEY     SIZE",
                "日本    5B",
                "-       1.5KiB",
                "a\\nbcd  20MiB"
            ]
        );
        assert_eq!(
            [7, 300_000, 90_000_000].map(micros),
            ["7us", "300ms", "1.5m"]
        );
    }
}
