//! The actor that users call. Its doc comments are the text of the OpenAPI document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use statekeeper::{Context, Refusal, Reply};

const NOTES_MAX: usize = 100;
const CHARS_MAX: usize = 500;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Notebook {
    notes: Vec<Note>,
    last_id: u64,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Note {
    id: u64,
    /// Who has written it: the user, or an operator in the shell.
    author: String,
    text: String,
}

/// A change of a notebook.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Added(Note),
    Removed { id: u64 },
}

/// Why a notebook has refused a call.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum NoteError {
    NoSuchNote,
    TooLong,
    Full,
}

impl Refusal for NoteError {
    fn http_status(&self) -> u16 {
        match self {
            Self::NoSuchNote => 404,
            Self::TooLong => 422,
            Self::Full => 409,
        }
    }
}

/// The notes of one user. Its key is the user's name.
#[statekeeper::actor(name = "notebook", event = Change, openapi)]
impl Notebook {
    /// Adds a note, and returns its id.
    #[public]
    fn add(
        &mut self,
        cx: &Context<Self>,
        /// At most 500 characters.
        text: String,
    ) -> Reply<u64, NoteError> {
        if text.chars().count() > CHARS_MAX {
            return Err(NoteError::TooLong.into());
        }
        if self.notes.len() >= NOTES_MAX {
            return Err(NoteError::Full.into());
        }
        self.last_id += 1;
        let author = cx.caller().unwrap_or("the operator").to_owned();
        let id = self.last_id;
        let note = Note { id, author, text };
        cx.emit(&Change::Added(note.clone()))?;
        self.notes.push(note);
        Ok(id)
    }

    /// Removes a note.
    #[public]
    fn remove(&mut self, cx: &Context<Self>, id: u64) -> Reply<(), NoteError> {
        let at = self.notes.iter().position(|note| note.id == id);
        self.notes.remove(at.ok_or(NoteError::NoSuchNote)?);
        cx.emit(&Change::Removed { id })?;
        Ok(())
    }

    /// Lists the notes, oldest first.
    #[public]
    fn notes(
        &self,
        /// Only the notes that contain this text.
        containing: Option<String>,
    ) -> Vec<&Note> {
        let wanted = containing.unwrap_or_default();
        Vec::from_iter(self.notes.iter().filter(|it| it.text.contains(&wanted)))
    }
}
