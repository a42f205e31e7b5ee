//! An actor whose state is a text, for large states, calls and replies.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, CallError, Context, GenServer, Outcome, ReplyTo, Server};
use statekeeper_harness::WAIT_TIMEOUT;
use tokio::time::sleep;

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
    /// Appends this text, and replies with the new length.
    Append(String, ReplyTo<usize>),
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
            Call::Append(more, to) => {
                *text += &more;
                to.reply(&text.len())
            }
        }
    }
}

/// Appends to a text, and returns its new length.
pub(crate) async fn append(text: &Server<Text>, more: &str) -> Result<usize, CallError> {
    text.call(|to| Call::Append(more.to_owned(), to)).await
}

/// Writes a text, and retries while the node is overloaded, or has lost its lease on a busy
/// machine.
pub(crate) async fn set(text: &Server<Text>, letter: char, bytes: usize) -> Result<(), CallError> {
    let began = Instant::now();
    loop {
        match text.call(|to| Call::Set(letter, bytes, to)).await {
            Err(CallError::Overloaded | CallError::Suspended { .. })
                if began.elapsed() < WAIT_TIMEOUT =>
            {
                sleep(Duration::from_millis(20)).await
            }
            result => return result,
        }
    }
}

/// Writes a text, and returns whether the cluster had the memory for it. None if that is unknown,
/// since on a busy machine a refusal may race with a retransmission.
pub(crate) async fn try_set(text: &Server<Text>, letter: char, bytes: usize) -> Option<bool> {
    match set(text, letter, bytes).await {
        Ok(()) => Some(true),
        Err(CallError::Full) => Some(false),
        Err(error) => {
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
            None
        }
    }
}
