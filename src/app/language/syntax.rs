//! The shell's tokenizer: splits a line into words, in the shell's own syntax and in Erlang's, and
//! quotes names. The functions are pure.

use std::iter::Peekable;
use std::ops::Range;
use std::str::Chars;

use crate::app::language::pasted::{
    self, is_blank, is_break, is_invisible, is_typographic_dash, is_typographic_quote,
};
use crate::log::is_bidi_control;

/// One word of a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Word {
    /// The word's value, without quotes.
    pub text: String,
    /// The word as it was typed, for an argument that must arrive unchanged. It differs from `text`
    /// only in Erlang's syntax, where `"5"` is a string and `5` a number. In the shell's own
    /// syntax, quotes only hold a word together.
    pub typed: String,
    /// Whether it was typed without quotes, in the shell's own syntax.
    pub(crate) bare: bool,
    /// Whether the word is a single well-formed value. In Erlang's syntax, `"a"x` and `a”` are not.
    pub(crate) whole: bool,
}

impl Word {
    /// Whether Erlang's quotes, commas or full stops got into the shell's own syntax, where they
    /// would belong to a name.
    pub(crate) fn is_half_erlang(&self) -> bool {
        self.bare && looks_erlang(&self.text)
    }

    /// Whether the word has an unmatched typographic quote.
    pub(crate) fn has_stray_quote(&self) -> bool {
        self.bare && has_stray_quote(&self.text)
    }
}

/// The words of a line, the first being the command; none if it is empty or a comment.
pub(crate) fn words(line: &str) -> Result<Vec<Word>, String> {
    let line = without_prompt(line.trim_matches(is_blank));
    let head = line.find(|c: char| !is_name(c) && !is_break(c));
    let head = head.unwrap_or(line.len());
    match line[head..].strip_prefix('(') {
        Some(remainder) if head > 0 => {
            let mut words = vec![plain(&line[..head].replace(is_break, ""), false)];
            words.extend(arguments(&pasted::normalized(remainder, ends_term))?);
            Ok(words)
        }
        Some(_) | None => own(&pasted::normalized(line, char::is_whitespace)),
    }
}

/// Where the words of a line are, in the shell's own syntax. The line may be incomplete.
pub(crate) fn spans(line: &str) -> Vec<Range<usize>> {
    let (mut spans, mut start) = (Vec::new(), None);
    let (mut quoted, mut escaped) = (false, false);
    for (at, c) in line.char_indices() {
        if c.is_whitespace() && !quoted {
            spans.extend(start.take().map(|start| start..at));
            continue;
        }
        // A quote opens only at the start of a word.
        quoted = match c {
            '"' if start.is_none() => true,
            '"' if !escaped => false,
            _ => quoted,
        };
        escaped = quoted && c == '\\' && !escaped;
        start.get_or_insert(at);
    }
    spans.extend(start.map(|start| start..line.len()));
    spans
}

/// The line without the prompt that was copied with it: `(app_node1@host)6> `, or `6> ` of a node
/// without a name, or `app_node1> ` as in some texts.
pub(crate) fn without_prompt(line: &str) -> &str {
    let end = match line
        .strip_prefix('(')
        .and_then(|remainder| remainder.split_once(')'))
    {
        Some((name, remainder)) if name.contains('@') => remainder,
        _ => line,
    };
    let is_prompt = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '@');
    let remainder = end.trim_start_matches(is_prompt);
    match remainder.strip_prefix('>') {
        Some(command) if remainder.len() < end.len() => command.trim_start(),
        _ => line,
    }
}

/// Quotes and escapes `name` as needed for the shell's own syntax.
pub fn quoted(name: &str) -> String {
    let plain = !name.is_empty()
        && !looks_erlang(name)
        && !name.starts_with(['#', '%', '"'])
        && !name.starts_with("--")
        && !name.starts_with(is_typographic_dash)
        && !name.starts_with(is_invisible)
        && !name.ends_with(is_invisible)
        && !name.chars().any(|c| c.is_whitespace() || is_escaped(c));
    if plain {
        name.to_owned()
    } else {
        in_quotes(name)
    }
}

/// Puts a text in double quotes, with the escapes that it needs there.
pub(super) fn in_quotes(name: &str) -> String {
    // At the edges, an invisible character survives parsing only as an escape.
    let seen = name.trim_start_matches(is_invisible);
    let begin = name.len() - seen.len();
    let end = begin + seen.trim_end_matches(is_invisible).len();
    let mut quoted = String::from("\"");
    for (at, c) in name.char_indices() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            c if is_escaped(c) || !(begin..end).contains(&at) => {
                quoted.push_str(&format!("\\x{{{:x}}}", u32::from(c)))
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

/// Whether this character must be escaped in a name: it is invisible, or would not be read back
/// unchanged.
pub(crate) fn is_escaped(c: char) -> bool {
    c.is_control() || is_bidi_control(c) || is_break(c)
}

/// Whether a word has an unmatched typographic quote.
fn has_stray_quote(word: &str) -> bool {
    word.starts_with(is_typographic_quote) || word.ends_with(is_typographic_quote)
}

/// Whether a word has a piece of Erlang's syntax at its edge, or a stray quote.
fn looks_erlang(word: &str) -> bool {
    has_stray_quote(word) || word.starts_with(['<', '\'']) || word.ends_with([',', '.'])
}

/// Whether this character ends a word in Erlang's syntax.
fn ends_term(c: char) -> bool {
    c.is_whitespace() || matches!(c, '(' | ')' | '[' | ']' | '{' | '}' | '<' | '>' | ',')
}

/// Whether the name of an Erlang function, with or without its module, can have this character.
fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | ':')
}

fn plain(text: &str, bare: bool) -> Word {
    Word {
        text: text.to_owned(),
        typed: text.to_owned(),
        bare,
        whole: true,
    }
}

/// Splits the shell's own syntax at whitespace, up to a comment.
fn own(line: &str) -> Result<Vec<Word>, String> {
    let mut words = Vec::new();
    let mut remainder = line.trim_start();
    while let Some(first) = remainder.chars().next() {
        match first {
            '#' | '%' => break,
            '"' => {
                let mut chars = remainder[1..].chars().peekable();
                words.push(plain(&string(&mut chars, '"')?, false));
                if chars.peek().is_some_and(|c| !c.is_whitespace()) {
                    return Err("a space is missing after the closing quote".to_owned());
                }
                remainder =
                    &remainder[remainder.len() - chars.map(char::len_utf8).sum::<usize>()..];
            }
            _ => {
                let end = remainder
                    .find(char::is_whitespace)
                    .unwrap_or(remainder.len());
                words.push(plain(&remainder[..end], true));
                remainder = &remainder[end..];
            }
        }
        remainder = remainder.trim_start();
    }
    Ok(words)
}

/// Parses a string from after its opening quote to its closing quote, with Erlang's escapes.
fn string(chars: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, String> {
    let mut text = String::new();
    loop {
        match chars.next() {
            None => return Err(format!("a closing quote ({quote}) is missing")),
            Some(c) if c == quote => return Ok(text),
            Some('\\') => text.push(escaped(chars)?),
            Some(c) => text.push(c),
        }
    }
}

/// Reads an escape after its backslash, and returns the character that it stands for.
fn escaped(chars: &mut Peekable<Chars<'_>>) -> Result<char, String> {
    match chars.next() {
        Some('n') => Ok('\n'),
        Some('r') => Ok('\r'),
        Some('t') => Ok('\t'),
        Some('e') => Ok('\x1b'),
        Some('0') => Ok('\0'),
        Some('x') => hexadecimal(chars),
        Some(c) if !c.is_alphanumeric() => Ok(c),
        Some(c) => Err(format!("unknown escape \\{c}: write \\\\ for a backslash")),
        None => Err("a closing quote is missing after the backslash".to_owned()),
    }
}

/// `HH` or `{H…}`, after `\x`.
fn hexadecimal(chars: &mut Peekable<Chars<'_>>) -> Result<char, String> {
    let digits: String = if chars.next_if_eq(&'{').is_some() {
        chars.take_while(|c| *c != '}').take(8).collect()
    } else {
        chars.take(2).collect()
    };
    u32::from_str_radix(&digits, 16)
        .ok()
        .and_then(char::from_u32)
        .ok_or_else(|| format!("\\x{digits} is no character: write \\xHH or \\x{{HHHH}}"))
}

/// The arguments of a call, from after its opening parenthesis to the end of the line.
fn arguments(remainder: &str) -> Result<Vec<Word>, String> {
    let mut typed = vec![String::new()];
    let mut depth = 0_usize;
    let mut chars = remainder.chars();
    let mut closed = false;
    while let Some(c) = chars.next() {
        match c {
            ')' if depth == 0 => {
                closed = true;
                break;
            }
            ',' if depth == 0 => {
                typed.push(String::new());
                continue;
            }
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        let Some(argument) = typed.last_mut() else {
            continue;
        };
        argument.push(c);
        if c == '"' || c == '\'' {
            copy_quoted(&mut chars, c, argument)?;
        }
    }
    if !closed {
        return Err("a closing ')' is missing; a call takes one line".to_owned());
    }
    let after = chars.as_str().trim_start();
    let after = after.strip_prefix('.').unwrap_or(after).trim_start();
    if !after.is_empty() && !after.starts_with(['%', '#']) {
        return Err("nothing may come after the closing ')'; one call per line".to_owned());
    }
    if let [one] = typed.as_slice()
        && one.trim().is_empty()
    {
        return Ok(Vec::new());
    }
    typed.iter().map(|typed| term(typed.trim())).collect()
}

/// Copies everything up to and including the closing quote. Escapes stay as they are.
fn copy_quoted(chars: &mut Chars<'_>, quote: char, into: &mut String) -> Result<(), String> {
    loop {
        match chars.next() {
            None => return Err(format!("a closing quote ({quote}) is missing")),
            Some('\\') => {
                into.push('\\');
                into.extend(chars.next());
            }
            Some(c) => {
                into.push(c);
                if c == quote {
                    return Ok(());
                }
            }
        }
    }
}

/// Parses one argument: the text in a binary, a string or a quoted atom, and any other term as it
/// is.
fn term(typed: &str) -> Result<Word, String> {
    if typed.is_empty() {
        return Err("an argument is empty: write <<\"\">> for an empty name".to_owned());
    }
    if typed.starts_with(|c: char| c == '_' || c.is_uppercase()) {
        return Err(format!(
            "variable {typed} is unbound: write the value itself, a name as <<\"{typed}\">>"
        ));
    }
    let inner = typed
        .strip_prefix("<<")
        .and_then(|inner| inner.strip_suffix(">>"))
        .map(|inner| inner.trim().trim_end_matches("/utf8").trim_end());
    let (text, whole) = match inner {
        Some("") => (String::new(), true),
        Some(inner) => unquoted(inner)?,
        None => unquoted(typed)?,
    };
    Ok(Word {
        text,
        typed: typed.to_owned(),
        bare: false,
        whole,
    })
}

/// The text of a term that is one string or quoted atom. Any other term stays as it is. Also
/// returns whether the term is a single well-formed value.
fn unquoted(term: &str) -> Result<(String, bool), String> {
    let Some(quote) = term.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        return Ok((term.to_owned(), !has_stray_quote(term)));
    };
    let mut chars = term[1..].chars().peekable();
    let text = string(&mut chars, quote)?;
    Ok(match chars.peek() {
        None => (text, true),
        Some(_) => (term.to_owned(), false),
    })
}

/// Quotes a word for the system's shell.
pub fn for_sh(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@,=+".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
