//! Splits the text of an import into the JSON of single actors, without parsing it.
//!
//! An export has one actor on each line. Other tools make an array of that, or indent it. The first
//! line decides: if it begins with `[`, or is only `{`, an actor ends with its closing bracket.
//! Otherwise it ends with its line, so that a damaged line does not affect the next.

/// Windows begins some files with this. The decoder removes only the first one, and an import may
/// consist of several files.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The text of one actor, without a byte-order mark and the white space around it. It is not empty.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct ActorText {
    /// The number of its first line, from 1.
    pub(super) line: u64,
    pub(super) text: Vec<u8>,
}

/// A streaming splitter.
#[derive(Default)]
pub(super) struct Splitter {
    layout: TextLayout,
    /// How many lines have ended.
    lines: u64,
    /// The actor that has begun.
    open: Option<ActorText>,
    nesting: Nesting,
    /// Whether an array of actors is open.
    is_in_array: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum TextLayout {
    #[default]
    Unknown,
    Lines,
    Brackets,
}

/// The position within one actor.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    /// Takes the next bytes, and appends the actors that they complete.
    pub(super) fn push(&mut self, bytes: &[u8], to: &mut impl Extend<ActorText>) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let ends_line = piece.ends_with(b"\n");
            let is_first = self.layout == TextLayout::Unknown && self.open.is_none();
            if is_first && piece.trim_ascii_start().starts_with(b"[") {
                self.layout = TextLayout::Brackets;
            }
            match self.layout {
                TextLayout::Brackets => to.extend(piece.iter().filter_map(|it| self.step(*it))),
                _ if self.open.is_none() && piece.trim_ascii().is_empty() => {}
                _ => {
                    self.text().extend_from_slice(piece);
                    to.extend(ends_line.then(|| self.end_line()).flatten());
                }
            }
            self.lines += u64::from(ends_line);
        }
    }

    /// The actor that has begun, and not ended yet.
    pub(super) fn open(&self) -> Option<&ActorText> {
        self.open.as_ref()
    }

    /// Ends the input. Returns the last actor, if it has begun, and whether an array is still open.
    pub(super) fn finish(&mut self) -> (Option<ActorText>, bool) {
        (self.close(), self.is_in_array)
    }

    fn text(&mut self) -> &mut Vec<u8> {
        let (line, text) = (self.lines + 1, Vec::new());
        &mut self.open.get_or_insert(ActorText { line, text }).text
    }

    /// Ends the actor that has begun. None if there is none, or if its text is blank.
    fn close(&mut self) -> Option<ActorText> {
        let ActorText { line, text } = self.open.take()?;
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text);
        let text = text.trim_ascii().to_vec();
        (!text.is_empty()).then_some(ActorText { line, text })
    }

    fn end_line(&mut self) -> Option<ActorText> {
        if self.layout == TextLayout::Unknown && self.text().trim_ascii() == b"{" {
            (self.layout, self.nesting.depth) = (TextLayout::Brackets, 1);
            return None;
        }
        self.layout = TextLayout::Lines;
        self.close()
    }

    /// Takes one byte of the layout with brackets.
    fn step(&mut self, byte: u8) -> Option<ActorText> {
        if self.nesting.depth == 0 && !self.nesting.is_in_string {
            // A separator also ends a value that is no object, which the parser then refuses.
            match byte {
                b'[' if !self.is_in_array => self.is_in_array = true,
                b']' if self.is_in_array => self.is_in_array = false,
                b',' | b' ' | b'\t' | b'\r' | b'\n' => {}
                _ => return self.append(byte),
            }
            return self.close();
        }
        self.append(byte)
    }

    fn append(&mut self, byte: u8) -> Option<ActorText> {
        self.text().push(byte);
        let at = &mut self.nesting;
        match byte {
            _ if at.is_escaped => at.is_escaped = false,
            b'"' => at.is_in_string = !at.is_in_string,
            _ if at.is_in_string => at.is_escaped = byte == b'\\',
            b'{' | b'[' => at.depth += 1,
            b'}' | b']' if at.depth > 1 => at.depth -= 1,
            b'}' | b']' => {
                at.depth = 0;
                return self.close();
            }
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each actor as `LINE:TEXT`, without white space. The result must not depend on how the input
    /// arrives.
    fn split(text: &str) -> Vec<String> {
        let in_pieces = |len| {
            let (mut splitter, mut actors) = (Splitter::default(), Vec::new());
            for piece in text.as_bytes().chunks(len) {
                splitter.push(piece, &mut actors);
            }
            let (last, is_truncated) = splitter.finish();
            let shown = actors.into_iter().chain(last).map(|it| {
                let text = String::from_utf8_lossy(&it.text).replace(char::is_whitespace, "");
                format!("{}:{text}", it.line)
            });
            Vec::from_iter(shown.chain(is_truncated.then(|| "truncated".to_owned())))
        };
        (1..text.len()).for_each(|len| assert_eq!(in_pieces(len), in_pieces(text.len())));
        in_pieces(text.len())
    }

    #[test]
    fn a_damaged_line_does_not_affect_the_next() {
        let actors = split("\r\n{\"a\":\r\n \n[\n{\"b\":1}");
        assert_eq!(actors, [r#"2:{"a":"#, "4:[", r#"5:{"b":1}"#]);
    }

    #[test]
    fn each_of_several_files_from_windows_may_have_a_byte_order_mark() {
        let actors = split("{}\r\n\u{feff}\r\n\u{feff}{}\r\n\u{feff}");
        assert_eq!(actors, ["1:{}", "3:{}"]);
    }

    #[test]
    fn arrays_and_indented_objects_end_with_their_brackets() {
        let (one, two) = (r#"{"a":["}\"]\\"]}"#, r#"{"b":{}}"#);
        let at = |first, second| [format!("{first}:{one}"), format!("{second}:{two}")];
        assert_eq!(split(&format!(" [{one},{two}]")), at(1, 1));
        assert_eq!(split(&format!("[\n {one},\n {two}\n]\n")), at(2, 3));
        assert_eq!(split(&format!("[{one}]\n[{two}]")), at(1, 2));
        assert_eq!(split(&format!("{{\r\n{}\n{two}", &one[1..])), at(1, 3));
        assert!(split("[]").is_empty());
    }

    #[test]
    fn nothing_in_an_array_is_skipped_silently() {
        assert_eq!(split("[5,\"a,\",[{}]]"), ["1:5", "1:\"a,\"", "1:[{}]"]);
        assert_eq!(split("[{},\n"), ["1:{}", "truncated"]);
        assert_eq!(split("[{},\n{\"a\""), ["1:{}", "2:{\"a\"", "truncated"]);
    }
}
