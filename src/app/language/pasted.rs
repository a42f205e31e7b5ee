//! Normalizes text pasted from a web page, a chat or a word processor. The functions are pure.
//!
//! There are two rules. Typographic quotes around a word, and typographic dashes before it, become
//! the ASCII ones. Invisible characters at the edges of a word are dropped, and so are line-break
//! hints within it.
//!
//! Everything else within a word is kept, since emoji and Persian need it. Between straight double
//! quotes, line-break hints are kept too. Any other invisible character in a name must be written
//! as an escape: `"\x{200b}x"`.

use std::ffi::OsString;

use crate::log::is_bidi_control;

/// A quote of any language, except the two straight ones.
pub(crate) fn is_typographic_quote(c: char) -> bool {
    is_double(c) || is_single(c)
}

/// A hyphen, dash or minus other than the ASCII one.
pub(crate) fn is_typographic_dash(c: char) -> bool {
    matches!(
        c,
        '\u{2010}'
            ..='\u{2015}'
                | '\u{2212}'
                | '\u{2e3a}'
                | '\u{2e3b}'
                | '\u{fe58}'
                | '\u{fe63}'
                | '\u{ff0d}'
    )
}

/// A character that is invisible at the edge of a word. Characters that modify the preceding letter
/// or emoji do not count.
pub(crate) fn is_invisible(c: char) -> bool {
    let is_format = matches!(c, '\u{ad}' | '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180e}'
        | '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{feff}' | '\u{ffa0}' | '\u{fff9}'..='\u{fffb}');
    is_format || is_bidi_control(c) || c.is_control() && !c.is_whitespace()
}

/// A line-break hint, such as a soft hyphen. Web pages put them within long words.
pub(crate) fn is_break(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}')
}

/// A character that means nothing at the edge of a line.
pub(crate) fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_invisible(c)
}

/// Normalizes a line. `is_edge` selects the characters that end a word.
pub(crate) fn normalized(line: &str, is_edge: fn(char) -> bool) -> String {
    let mut normalized = String::with_capacity(line.len());
    let mut remainder = line.trim_start_matches(is_invisible);
    // If one single quote is unclosed, so are all later ones. Searching again each time would take
    // quadratic time.
    let mut is_stray = false;
    // Each iteration starts where a word may start.
    while let Some(first) = remainder.chars().next() {
        let after = &remainder[first.len_utf8()..];
        let string = match is_edge(first) || is_stray && is_single(first) {
            true => None,
            false => quoted(remainder, is_edge),
        };
        remainder = if is_edge(first) {
            normalized.push(first);
            after
        } else if let Some(bracket) = bracket(&normalized, first, after) {
            normalized.push_str(bracket);
            after
        } else if let Some((quote, content, after)) = string {
            let is_straight = remainder.starts_with(quote);
            let content = match is_straight {
                true => content.to_owned(),
                false => content.replace(is_break, ""),
            };
            normalized.extend([quote, &content, quote]);
            after
        } else {
            is_stray |= is_single(first);
            let (word, after) =
                remainder.split_at(remainder.find(is_edge).unwrap_or(remainder.len()));
            let word = word.trim_end_matches(is_invisible).replace(is_break, "");
            normalized.push_str(&dashed(&word));
            after
        };
        remainder = remainder.trim_start_matches(is_invisible);
    }
    normalized
}

/// Normalizes a command-line argument. The system's shell removes only straight quotes.
pub(crate) fn argument(word: OsString) -> OsString {
    let Some(text) = word.to_str() else {
        return word;
    };
    let text = text.trim_matches(is_invisible);
    // In a command with straight quotes, the names must stay unchanged. The node normalizes the
    // remainder.
    let text = match text.contains('"') {
        true => dashed(text),
        false => dashed(&text.replace(is_break, "")),
    };
    // Accept a long option with a single dash, as other programs do.
    let is_long =
        |name: &str| name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphabetic());
    let text = match text.strip_prefix('-') {
        Some(name) if is_long(name) => format!("--{name}"),
        _ => text,
    };
    let (option, value) = match text.split_once('=') {
        Some((option, value)) if option.starts_with('-') => (format!("{option}="), value),
        _ => (String::new(), &*text),
    };
    let value = match quoted(value, |_| false) {
        Some((_, content, "")) if value.starts_with(is_typographic_quote) => content,
        _ => value,
    };
    format!("{option}{value}").into()
}

/// Maps guillemets to Erlang's `<<` and `>>` if they enclose other quotes. Word processors make
/// that substitution.
fn bracket(before: &str, c: char, after: &str) -> Option<&'static str> {
    let is_quote = |c: char| matches!(c, '"' | '\'') || is_typographic_quote(c);
    match c {
        '«' if after.trim_start().starts_with(is_quote) => Some("<<"),
        '»' if before.trim_end().ends_with('"') => Some(">>"),
        _ => None,
    }
}

/// Splits a text that starts with a quote into the equivalent straight quote, the content, and the
/// text after the closing quote. None if the text starts with no quote, or the quote is unclosed.
fn quoted(text: &str, is_edge: fn(char) -> bool) -> Option<(&'static str, &str, &str)> {
    let open = text.chars().next()?;
    let content = &text[open.len_utf8()..];
    let closes = |c: char, after: &str| match open {
        '"' | '\'' => c == open,
        _ if is_double(open) => c == '"' || is_double(c),
        // Else it is an apostrophe.
        _ => (c == '\'' || is_single(c)) && after.chars().next().is_none_or(is_edge),
    };
    let quote = match open {
        '"' => "\"",
        '\'' => "'",
        _ if is_double(open) => "\"",
        _ if is_single(open) => "'",
        _ => return None,
    };
    let mut is_escaped = false;
    for (at, c) in content.char_indices() {
        let after = &content[at + c.len_utf8()..];
        if !is_escaped && closes(c, after) {
            let content = &content[..at];
            let content = match open {
                '"' | '\'' => content.trim_matches(is_invisible),
                // French quotes are padded with spaces on the inside.
                _ => content.trim_matches(is_blank),
            };
            return Some((quote, content, after));
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    None
}

/// Restores ASCII hyphens before a number or an option. A word processor turns the two hyphens of
/// an option into one dash.
fn dashed(word: &str) -> String {
    let bare = word.trim_start_matches(|c| c == '-' || is_typographic_dash(c));
    let dashes = &word[..word.len() - bare.len()];
    let meant = match bare.chars().next() {
        _ if dashes.is_ascii() => dashes,
        Some(c) if c.is_ascii_digit() => "-",
        Some(c) if c.is_ascii_alphabetic() && bare.len() == 1 => "-",
        Some(c) if c.is_ascii_alphabetic() => "--",
        _ => dashes,
    };
    format!("{meant}{bare}")
}

fn is_double(c: char) -> bool {
    matches!(c, '«' | '»' | '\u{201c}'..='\u{201f}' | '\u{2033}' | '\u{2036}' | '\u{275d}' | '\u{275e}' | '\u{2760}' | '\u{2e42}'
        | '\u{300a}'..='\u{300f}' | '\u{301d}'..='\u{301f}' | '\u{ff02}')
}

fn is_single(c: char) -> bool {
    matches!(
        c,
        '`' | '´' | '‹' | '›' | '\u{2018}'
            ..='\u{201b}'
                | '\u{2032}'
                | '\u{2035}'
                | '\u{275b}'
                | '\u{275c}'
                | '\u{275f}'
                | '\u{ff07}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(line: &str) -> String {
        normalized(line, char::is_whitespace)
    }

    #[test]
    fn quotes_of_all_languages_mean_straight_ones() {
        for quoted in [
            "“p 1”",
            "„p 1“",
            "”p 1”",
            "«p 1»",
            "»p 1«",
            "« p 1 »",
            "「p 1」",
            "《p 1》",
            "“p 1\"",
        ] {
            assert_eq!(line(&format!("kill {quoted} 5")), "kill \"p 1\" 5");
        }
        for quoted in ["‘o’brien’", "‚o’brien‘", "‹o’brien›", "`o’brien`"] {
            assert_eq!(line(quoted), "'o’brien'");
        }
        assert_eq!(line("«\"p\"» « “p” »"), "<<\"p\">> << \"p\" >>");
    }

    #[test]
    fn what_is_within_a_word_or_straight_quotes_stays() {
        for same in [
            "o’brien",
            "a—b",
            "5“",
            "می\u{200c}روم",
            "👩\u{200d}💻",
            "❤\u{fe0f}",
            "\"“x” —id\"",
            "\"\\x{200b}x\"",
            "— -",
        ] {
            assert_eq!(line(same), same);
        }
    }

    #[test]
    fn a_long_line_of_stray_quotes_stays_as_it_is() {
        let stray = "‘a ".repeat(100_000);
        assert_eq!(line(&stray), stray);
    }

    #[test]
    fn dashes_before_options_and_numbers_are_hyphens() {
        assert_eq!(line("p −5 —id –7 ––id"), "p -5 --id -7 --id");
    }

    #[test]
    fn line_break_hints_are_removed_from_a_word() {
        assert_eq!(line("re\u{ad}ward “play\u{200b}er1”"), "reward \"player1\"");
        // A name in straight quotes is taken literally.
        assert_eq!(line("\"play\u{ad}er1\""), "\"play\u{ad}er1\"");
    }

    #[test]
    fn what_nobody_sees_at_an_edge_is_dropped() {
        for unseen in [
            "\u{200b}", "\u{200d}", "\u{feff}", "\u{200e}", "\u{ad}", "\u{2060}", "\u{1a}", "\0",
        ] {
            let text = format!(
                "{unseen}kill{unseen} {unseen}\"{unseen}p{unseen}\"{unseen} {unseen}x{unseen}"
            );
            assert_eq!(line(&text), "kill \"p\" x", "{unseen:?}");
        }
    }

    #[test]
    fn command_line_arguments_are_normalized_too() {
        for (typed, meant) in [
            ("“app_node1”", "app_node1"),
            ("‘app_node1’", "app_node1"),
            ("\u{200b}app_node1\u{feff}", "app_node1"),
            ("—connect", "--connect"),
            ("–connect=“a”", "--connect=a"),
            ("–h", "-h"),
            ("-h", "-h"),
            ("-connect", "--connect"),
            ("-5", "-5"),
            ("app_\u{ad}node1", "app_node1"),
            ("reward_player “a” −5", "reward_player “a” −5"),
            ("kill \"a\u{ad}b\"", "kill \"a\u{ad}b\""),
            ("“a” “b”", "“a” “b”"),
            ("--", "--"),
        ] {
            assert_eq!(argument(typed.into()), OsString::from(meant), "{typed}");
        }
    }
}
