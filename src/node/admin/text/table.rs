//! Aligned tables. The functions are pure.

use unicode_width::UnicodeWidthStr;

use crate::log::one_line;

/// The text of a cell without a value.
const EMPTY: &str = "-";
/// The widest padding of a column. A longer cell shifts only its own row.
const COLUMN_WIDTH_MAX: usize = 48;

/// A title, and the function that gives an item's cell.
pub(crate) type Column<T> = (&'static str, fn(&T) -> String);

/// One line of titles, and one line for each item, with control characters escaped. Nothing if
/// there are no items.
pub(super) fn table<T>(items: &[T], columns: &[(&str, impl Fn(&T) -> String)]) -> Vec<String> {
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
pub(crate) fn joined(names: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(names.into_iter().map(|name| name.to_string())).join(",")
}

#[cfg(test)]
mod tests {
    use super::super::units::{bytes, micros};
    use super::*;

    #[test]
    fn columns_align_with_wide_empty_and_escaped_cells() {
        let columns: [Column<(&str, u64)>; 2] = [
            ("KEY", |row| row.0.to_owned()),
            ("SIZE", |row| bytes(row.1)),
        ];
        let lines = table(&[("日本", 5), ("", 1536), ("a\nbcd", 20 << 20)], &columns);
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
