//! `docs/reference/troubleshooting.md` against the messages in the source.

use super::{read, rows, source, spans};

const PAGE: &str = "docs/reference/troubleshooting.md";

#[test]
fn each_message_occurs_in_the_source() {
    // In a string literal, a backslash at the end of a line skips the next line's indentation.
    let source = source("src") + &source(super::super::PROTOCOL);
    let source: String = source.split("\\\n").map(str::trim_start).collect();
    let source = source.replace("\\\"", "\"");
    let mut missing = Vec::new();
    for row in rows(&read(PAGE)) {
        let fragments = spans(&row[0]).flat_map(|span| span.split('…'));
        for fragment in fragments.map(str::trim).filter(|it| !source.contains(it)) {
            missing.push(format!("change the row {}: no '{fragment}' in src", row[0]));
        }
    }
    assert!(missing.is_empty(), "in {PAGE}:\n{}", missing.join("\n"));
}
