//! The input of a shell, and the reader for standard input that is not a terminal: a script in
//! UTF-8, or in UTF-16 with a byte-order mark, as Windows saves it.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use tokio::sync::mpsc;

use crate::util::text::TextDecoder;

/// The line length limit, in bytes: longer than any sensible command, and short enough to buffer.
const LINE_MAX: u64 = 1 << 20;
/// How many lines are read ahead.
const AHEAD_MAX: usize = 64;

/// An input of a shell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Input {
    /// A line, or several that were pasted at once.
    Line(String),
    /// Input that is not a valid line, with the reason.
    Bad(String),
    /// The user cancelled the line with Ctrl-C.
    Cancelled {
        /// Whether the line was empty.
        empty: bool,
    },
    /// There is no more input.
    End,
}

/// The lines of standard input. A thread reads them, since a blocking read cannot be cancelled.
pub(crate) fn lines() -> mpsc::Receiver<Input> {
    let (sender, receiver) = mpsc::channel(AHEAD_MAX);
    thread::spawn(move || {
        let mut input = as_utf8(io::stdin().lock());
        loop {
            let line = read_line(&mut input);
            let end = line == Input::End;
            for line in separate(line) {
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
            if end {
                return;
            }
        }
    });
    receiver
}

/// Splits at bare carriage returns, which old editors use as line endings. Otherwise such a script
/// would be one comment.
fn separate(input: Input) -> Vec<Input> {
    match input {
        Input::Line(text) => {
            // Some editors of Windows end a file with Ctrl-Z.
            let lines = text.trim_end_matches(['\r', '\n', '\u{1a}']).split('\r');
            lines.map(|line| Input::Line(line.to_owned())).collect()
        }
        other => vec![other],
    }
}

fn as_utf8(input: impl BufRead) -> impl BufRead {
    BufReader::new(DecodingReader {
        input,
        decoder: TextDecoder::new(),
        text: VecDeque::new(),
    })
}

/// Reads through a [`TextDecoder`]. It waits for input only while it has no text.
struct DecodingReader<R> {
    input: R,
    decoder: TextDecoder,
    /// What is decoded, and not read yet.
    text: VecDeque<u8>,
}

impl<R: BufRead> Read for DecodingReader<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.text.is_empty() {
            let bytes = self.input.fill_buf()?;
            let len = bytes.len();
            self.text = self.decoder.decode(bytes).into();
            self.input.consume(len);
            if len == 0 {
                break;
            }
        }
        self.text.read(to)
    }
}

/// The next line, of bounded length. An error ends the input.
fn read_line(input: &mut impl BufRead) -> Input {
    let mut line = Vec::new();
    match input.by_ref().take(LINE_MAX).read_until(b'\n', &mut line) {
        Ok(0) | Err(_) => return Input::End,
        Ok(_) => {}
    }
    let whole = line.ends_with(b"\n");
    if !whole && line.len() as u64 == LINE_MAX {
        // If this fails, so does the read of the next line.
        let _ = input.skip_until(b'\n');
        return Input::Bad(format!(
            "the line is longer than {LINE_MAX} bytes; it was skipped"
        ));
    }
    match String::from_utf8(line) {
        // UTF-16 without a byte-order mark looks like this.
        Ok(line) if line.trim_matches(char::is_control).contains('\0') => {
            Input::Bad("the line has zero bytes; save the script as UTF-8".to_owned())
        }
        Ok(line) => Input::Line(line),
        Err(_) => Input::Bad("the line is not UTF-8; save the script as UTF-8".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs(bytes: &[u8]) -> Vec<Input> {
        let mut inputs = Vec::new();
        let mut text = as_utf8(bytes);
        loop {
            let input = read_line(&mut text);
            if input == Input::End {
                return inputs;
            }
            inputs.push(input);
        }
    }

    #[test]
    fn the_last_line_needs_no_newline() {
        assert_eq!(
            inputs(b"a\n\nb"),
            ["a\n", "\n", "b"].map(|l| Input::Line(l.into()))
        );
    }

    #[test]
    fn a_short_first_line_does_not_wait_for_more_input() {
        struct OpenPipe;
        impl Read for OpenPipe {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("this read would block");
            }
        }
        for line in ["\n", "q\n"] {
            let mut text = as_utf8(BufReader::new(line.as_bytes().chain(OpenPipe)));
            assert_eq!(read_line(&mut text), Input::Line(line.into()));
        }
    }

    #[test]
    fn a_line_that_is_too_long_or_no_text_is_skipped_alone() {
        let long = [vec![b'x'; 3 << 20], b"\nnodes\n".to_vec()].concat();
        assert!(
            matches!(inputs(&long).as_slice(), [Input::Bad(_), Input::Line(line)] if line == "nodes\n")
        );
        assert!(
            matches!(inputs(b"\xff\nnodes").as_slice(), [Input::Bad(_), Input::Line(line)] if line == "nodes")
        );
    }

    #[test]
    fn utf_16_with_a_mark_is_read_in_both_byte_orders() {
        // Each non-ASCII letter here contains the byte of a newline.
        let text = "\u{feff}kill \u{a05}\u{10a}\r\n\nview";
        let lines = ["kill \u{a05}\u{10a}\r\n", "\n", "view"].map(|l| Input::Line(l.into()));
        let encoded = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        assert_eq!(inputs(&encoded(u16::to_le_bytes)), lines);
        assert_eq!(inputs(&encoded(u16::to_be_bytes)), lines);
        let long = format!("{}\nview", "x".repeat(1 << 20)).into_bytes();
        let long = long.into_iter().flat_map(|c| [c, 0]);
        let long: Vec<u8> = [0xff, 0xfe].into_iter().chain(long).collect();
        assert!(
            matches!(inputs(&long).as_slice(), [Input::Bad(_), Input::Line(line)] if line == "view")
        );
    }

    #[test]
    fn a_return_alone_ends_a_line() {
        let lines = |text: &str| separate(Input::Line(text.into()));
        let line = |text: &str| Input::Line(text.into());
        assert_eq!(
            lines("# x\r\rview\r"),
            [line("# x"), line(""), line("view")]
        );
        assert_eq!(lines("view\r\n"), [line("view")]);
        assert_eq!(lines("\n"), [line("")]);
    }

    #[test]
    fn utf_16_without_a_mark_is_refused_with_the_remedy() {
        let text: Vec<u8> = "view\nview\n".bytes().flat_map(|c| [c, 0]).collect();
        for input in &inputs(&text)[..2] {
            assert!(matches!(input, Input::Bad(why) if why.contains("save the script as UTF-8")));
        }
    }
}
