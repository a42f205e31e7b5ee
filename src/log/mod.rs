//! Logging: panic-safe wrappers for `tracing`, with rate limiting and diagnostics.
//!
//! The subscriber belongs to the application and may panic, for example when its disk is full or
//! its pipe is broken. Such a panic is caught and only loses the event. Otherwise it would end the
//! ractor actor that logs.
//!
//! | file | job |
//! | --- | --- |
//! | `throttle.rs` | a rate limit for lines that others can trigger |
//! | `repeats.rs` | deduplicates the lines about a lasting condition |
//! | `unlinked.rs` | why this node has no link to a peer |
//! | `missing_links.rs` | the links that a newcomer lacks to be admitted |
//! | `blocked.rs` | a watchdog for stalled threads |

pub(crate) mod blocked;
pub(crate) mod missing_links;
pub(crate) mod repeats;
pub(crate) mod throttle;
pub(crate) mod unlinked;

use ring::digest::{SHA256, digest};

use crate::util::panics::caught;

/// The text in place of a key that may be a secret.
pub(crate) const SECRET: &str = "<secret>";

/// A key of this length is not part of another word by chance.
const DISTINCT_KEY_BYTES: usize = 12;

/// The prefix of a key's hash. It needs no quoting in a shell or a URL.
pub(crate) const HASH_PREFIX: &str = "sha256:";

/// How many hexadecimal digits the hash of a key has.
pub(crate) const HASH_DIGITS: usize = 10;

/// The hash that the log has in place of a key.
pub(crate) fn key_hash(key: &str) -> String {
    let hash = digest(&SHA256, key.as_bytes());
    let bytes = hash.as_ref()[..HASH_DIGITS / 2].iter();
    let number = bytes.fold(0, |number, byte| number << 8 | u64::from(*byte));
    format!("{HASH_PREFIX}{number:0HASH_DIGITS$x}")
}

/// Replaces a key in a text. A short key is replaced only where it is a whole word.
pub(crate) fn replace_key(text: &str, key: &str, replacement: &str) -> String {
    let mut hidden = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(key).filter(|_| !key.is_empty()) {
        let end = start + key.len();
        let is_in_word = text[..start].ends_with(char::is_alphanumeric)
            || text[end..].starts_with(char::is_alphanumeric);
        if !is_in_word || key.len() >= DISTINCT_KEY_BYTES {
            hidden.extend([&text[copied..start], replacement]);
            copied = end;
        }
    }
    hidden + &text[copied..]
}

/// Passes an event to the application's subscriber, and catches its panics.
pub(crate) fn pass(event: impl FnOnce()) {
    caught(event);
}

/// Escapes line breaks, terminal controls and bidirectional overrides, but not quotes. Use it for
/// text from clients, to prevent log injection.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        match is_harmful(c) {
            true => line.extend(c.escape_default()),
            false => line.push(c),
        }
    }
    line
}

/// Whether a character would end a line, control a terminal, or change the direction of the text.
pub(crate) fn is_harmful(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') || is_bidi_control(c)
}

/// A bidirectional control character, which changes the direction of the text after it.
pub(crate) fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

macro_rules! debug_ {
    ($($event:tt)*) => { $crate::log::event!(DEBUG, debug, $($event)*) };
}
macro_rules! info_ {
    ($($event:tt)*) => { $crate::log::event!(INFO, info, $($event)*) };
}
macro_rules! warn_ {
    ($($event:tt)*) => { $crate::log::event!(WARN, warn, $($event)*) };
}
macro_rules! error_ {
    ($($event:tt)*) => { $crate::log::event!(ERROR, error, $($event)*) };
}
/// Logs an event. An event of a disabled level costs one comparison.
macro_rules! event_ {
    ($level:ident, $macro:ident, $($event:tt)*) => {
        if ::tracing::Level::$level <= ::tracing::level_filters::LevelFilter::current() {
            $crate::log::pass(|| ::tracing::$macro!($($event)*));
        }
    };
}
pub(crate) use {debug_ as debug, error_ as error, event_ as event, info_ as info, warn_ as warn};

#[cfg(test)]
mod tests {
    use super::{key_hash, one_line};

    #[test]
    fn the_hash_of_a_key_begins_its_sha_256() {
        assert_eq!(key_hash("abc"), "sha256:ba7816bf8f");
    }

    #[test]
    fn only_what_would_harm_the_log_is_escaped() {
        assert_eq!(
            one_line("player 'p\\0' is \"ü\" 👩‍👧"),
            "player 'p\\0' is \"ü\" 👩‍👧"
        );
        assert_eq!(
            one_line("a\nb\u{1b}[2J\u{202e}\u{61c}\u{2028}"),
            "a\\nb\\u{1b}[2J\\u{202e}\\u{61c}\\u{2028}"
        );
    }
}
