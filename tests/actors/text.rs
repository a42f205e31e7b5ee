//! An actor whose state is a text, for large states, calls and replies.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, Context, GenServer, ReplyTo};

use super::Res;

#[derive(Clone)]
pub(crate) struct Text;

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Read(ReplyTo<String>),
    /// Replies with the first letter and the length.
    Measure(ReplyTo<(Option<char>, usize)>),
    /// Replies with that many letters of the text.
    Quote(usize, ReplyTo<String>),
    /// Replaces the text by that many copies of this letter.
    Set(char, usize, ReplyTo<()>),
    /// Stores this text, and replies with the previous one.
    Swap(String, ReplyTo<String>),
    /// Replaces the first dash, and replies with the number of edits so far.
    Edit(ReplyTo<usize>),
    /// Truncates the text to this length, and doubles it in a moment.
    DoubleLater(usize, ReplyTo<()>),
    Double,
}

impl GenServer for Text {
    const NAME: &'static str = "text";
    type State = String;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<String> {
        Ok(String::new())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, text: &mut String) -> Res<Answer> {
        match call {
            Call::Read(to) => to.reply(text),
            Call::Measure(to) => Ok(to.reply(&(text.chars().next(), text.len()))?.unchanged()),
            Call::Quote(bytes, to) => Ok(to.reply(&text[..bytes].to_owned())?.unchanged()),
            Call::Set(letter, bytes, to) => {
                *text = letter.to_string().repeat(bytes);
                to.reply(&())
            }
            Call::Swap(new, to) => to.reply(&std::mem::replace(text, new)),
            Call::Edit(to) => {
                let edits = text.find('-').unwrap_or(text.len());
                text.replace_range(edits..edits + 1, "x");
                to.reply(&(edits + 1))
            }
            Call::DoubleLater(len, to) => {
                text.truncate(len);
                let timer = cx.timer("double");
                timer.after(Duration::from_millis(10), Call::Double)?;
                to.reply(&())
            }
            Call::Double => {
                *text = text.repeat(2);
                Ok(Answer::NONE)
            }
        }
    }
}
