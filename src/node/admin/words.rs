//! The words of a line: reads them, and quotes them. The functions are pure.
//!
//! Whitespace separates words, and `#` or `%` begins a comment. A word in double quotes may hold
//! anything. Nothing is repaired: a bare word that is probably not what its author meant is
//! refused.

use std::str::Chars;

use crate::log::is_harmful;

/// One word of a line.
pub(crate) struct Word {
    /// The word without its quotes.
    pub(crate) text: String,
    pub(crate) is_quoted: bool,
}

/// Reads the next word, and advances `rest` past it. None at the end of the line, or at a comment.
pub(crate) fn next_word(rest: &mut &str) -> Result<Option<Word>, String> {
    *rest = rest.trim_start();
    if rest.is_empty() || rest.starts_with(['#', '%']) {
        return Ok(None);
    }
    let Some(inner) = rest.strip_prefix('"') else {
        let (text, after) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
        *rest = after;
        return Ok(Some(Word {
            text: text.to_owned(),
            is_quoted: false,
        }));
    };
    let mut chars = inner.chars();
    let mut text = String::new();
    loop {
        match chars.next().ok_or("a closing quote (\") is missing")? {
            '"' => break,
            '\\' => text.push(read_escape(&mut chars)?),
            c => text.push(c),
        }
    }
    *rest = chars.as_str();
    if rest.starts_with(|c: char| !c.is_whitespace()) {
        return Err("a space is missing after the closing quote".to_owned());
    }
    Ok(Some(Word {
        text,
        is_quoted: true,
    }))
}

/// The word with which a line begins, if it is well-formed.
pub(crate) fn first_word(line: &str) -> Option<String> {
    Some(next_word(&mut without_prompt(line)).ok()??.text)
}

/// The line without the prompt that was copied with it: `(app_node1@host)6> `, `6> ` or
/// `app_node1> `.
pub(crate) fn without_prompt(line: &str) -> &str {
    let line = line.trim();
    let end = match line.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
        Some((name, rest)) if name.contains('@') => rest,
        _ => line,
    };
    let is_prompt = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '@');
    let rest = end.trim_start_matches(is_prompt);
    match rest.strip_prefix('>') {
        Some(command) if rest.len() < end.len() => command.trim_start(),
        _ => line,
    }
}

/// A name as it must be typed.
pub fn quoted(name: &str) -> String {
    let is_plain = !name.is_empty()
        && !name.starts_with(['#', '%', '"'])
        && !name.starts_with(is_dash)
        && !name.contains(char::is_whitespace)
        && !has_pasted_marks(name)
        && !has_stray_punctuation(name);
    if is_plain {
        return name.to_owned();
    }
    let mut quoted = String::from('"');
    for c in name.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if is_invisible(c) => quoted += &format!("\\x{{{:x}}}", u32::from(c)),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Whether a word has the quotes or the invisible characters of a web page or a word processor.
/// Joiners count only at its edges, since emoji and Persian need them.
pub(crate) fn has_pasted_marks(word: &str) -> bool {
    let is_mark = |c: char| {
        matches!(
            c,
            '`' | '´' | '«' | '»' | '‹' | '›' | '\u{2018}'..='\u{201f}'
        ) || matches!(c, '\u{300a}'..='\u{300f}' | '\u{200c}' | '\u{200d}')
    };
    word.starts_with(is_mark) || word.ends_with(is_mark) || word.contains(is_invisible)
}

/// Whether a word has the punctuation of another language at its edge, as in `'ann',` or `>file`.
pub(crate) fn has_stray_punctuation(word: &str) -> bool {
    word.starts_with(['<', '>', '|', '\'']) || word.ends_with([',', '.'])
}

/// The option that a word spells with any dashes, such as `--json` for `-json` or `—json`.
pub(crate) fn meant_option(word: &str) -> Option<String> {
    let name = word.trim_start_matches(is_dash);
    let dashes = if name.len() == 1 { "-" } else { "--" };
    let is_option = name.len() < word.len() && name.starts_with(|c: char| c.is_ascii_alphabetic());
    is_option.then(|| format!("{dashes}{name}"))
}

fn is_dash(c: char) -> bool {
    matches!(c, '-' | '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{ff0d}')
}

/// A control character, or a hint for a line break.
fn is_invisible(c: char) -> bool {
    is_harmful(c) || matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}')
}

/// Reads what follows a backslash: `\n`, `\r`, `\t`, `\x{HHHH}`, or any sign.
fn read_escape(chars: &mut Chars<'_>) -> Result<char, &'static str> {
    let escaped = match chars.next() {
        Some('n') => Some('\n'),
        Some('r') => Some('\r'),
        Some('t') => Some('\t'),
        Some('x') if chars.next() == Some('{') => {
            let digits: String = chars.take_while(|c| *c != '}').take(8).collect();
            let code = u32::from_str_radix(&digits, 16);
            code.ok().and_then(char::from_u32)
        }
        sign => sign.filter(|c| !c.is_alphanumeric()),
    };
    escaped.ok_or("unknown escape: write \\\\ for a backslash, or \\x{HHHH} for any character")
}
