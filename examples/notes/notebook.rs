//! The actor that users call. Its doc comments are the text of the OpenAPI document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, Refusal, Reply, Retention, Table, TableIndex};

const NOTES_MAX: usize = 200_000;
const CHARS_MAX: usize = 500;
const PAGE_NOTES: usize = 50;

const NOTES: Table<u64, Note> = Table::new("notes");
const BY_TAG: TableIndex<Note, Option<String>> = TableIndex::new("by_tag", Note::tag);

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Notebook {
    last_id: u64,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Note {
    id: u64,
    /// Who has written it: the user, or an operator in the shell.
    author: String,
    text: String,
}

impl Note {
    /// The first word that begins with `#`, without that sign.
    fn tag(&self) -> Option<String> {
        let mut words = self.text.split_whitespace();
        words.find_map(|word| word.strip_prefix('#').map(str::to_owned))
    }
}

/// Up to 50 notes, the newest first.
#[derive(Serialize, Deserialize, JsonSchema)]
struct NotePage {
    notes: Vec<Note>,
    /// The number of all notes in the notebook.
    total: usize,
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
#[statekeeper::actor(name = "notebook", tables(NOTES), event = Change, openapi)]
impl Notebook {
    const RETENTION: Retention = Retention::DEFAULT;

    /// Adds a note, and returns its id.
    #[public]
    async fn add(
        &mut self,
        cx: &Context<Self>,
        /// At most 500 characters. The first word that begins with `#` is the note's tag.
        text: String,
    ) -> Reply<u64, NoteError> {
        if text.chars().count() > CHARS_MAX {
            return Err(NoteError::TooLong.into());
        }
        let mut notes = cx.table(NOTES).await?;
        if notes.len() >= NOTES_MAX {
            return Err(NoteError::Full.into());
        }
        let note = self.next_note(cx, text);
        notes.insert(note.id, &note)?;
        cx.emit(&Change::Added(note))?;
        Ok(self.last_id)
    }

    /// Removes a note.
    #[public]
    async fn remove(&mut self, cx: &Context<Self>, id: u64) -> Reply<(), NoteError> {
        let mut notes = cx.table(NOTES).await?;
        notes.remove(&id)?.ok_or(NoteError::NoSuchNote)?;
        cx.emit(&Change::Removed { id })?;
        Ok(())
    }

    /// Lists a page of notes.
    #[public]
    async fn notes(
        &self,
        cx: &Context<Self>,
        /// Only the notes with this tag.
        tag: Option<String>,
        /// Only the notes with lower ids. For the next page, pass the last id of this one.
        before: Option<u64>,
    ) -> Result<NotePage, CallError> {
        let notes = cx.table(NOTES).await?;
        let before = before.unwrap_or(u64::MAX);
        let rows = match tag {
            None => notes.range(..before),
            Some(_) => {
                let by_tag = notes.index(BY_TAG).await?;
                by_tag.before((tag.clone(), before)).get(tag)
            }
        };
        let page = rows.rev().take(PAGE_NOTES).map(|(_, note)| note);
        Ok(NotePage {
            notes: page.collect(),
            total: notes.len(),
        })
    }

    /// Adds so many notes, without events. One call cannot edit them all, so it sends the others.
    async fn add_samples(&mut self, cx: &Context<Self>, count: u64) -> Result<(), BoxError> {
        let mut notes = cx.table(NOTES).await?;
        let batch = count.min(1_000);
        for number in 0..batch {
            let tag = ["home", "work", "shop"][number as usize % 3];
            let note = self.next_note(cx, format!("sample {} #{tag}", self.last_id + 1));
            notes.insert(note.id, &note)?;
        }
        if count > batch {
            // If the table is full, fewer samples do no harm.
            let rest = cx.me().add_samples(count - batch);
            rest.send(cx)?.ignore_failure();
        }
        Ok(())
    }

    #[helper]
    fn next_note(&mut self, cx: &Context<Self>, text: String) -> Note {
        self.last_id += 1;
        let author = cx.caller().unwrap_or("the operator").to_owned();
        let id = self.last_id;
        Note { id, author, text }
    }
}
