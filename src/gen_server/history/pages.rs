//! The built-in actor types that hold the archived pages of histories. As actors, pages are
//! replicated, persisted, counted and exported like all others.
//!
//! Every node hosts these types, frontends too. Pages count towards `--actors-max`.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::history::{HistoryEdit, PageOrder, StoredHistory};
use crate::protocol::types::PAGE_TYPES;
use crate::util::sync::lock;

use super::super::{Answer, BoxError, Context, GenServer};

/// The pages of the actors that are persisted, or of those that are not.
pub(crate) struct Pages<const ON_DISK: bool>;

/// The state of a page: whose it is. Its events are its own history. The field names are stored,
/// and must not change.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PageOwner {
    #[serde(rename = "type")]
    pub(crate) actor_type: SmolStr,
    pub(crate) key: SmolStr,
}

impl<const ON_DISK: bool> GenServer for Pages<ON_DISK> {
    const NAME: &'static str = PAGE_TYPES[ON_DISK as usize];
    const ON_DISK: bool = ON_DISK;
    /// Only sends change a page, and its actor refers to it only once that change is durable.
    const WRITE_BEHIND: bool = true;
    type State = PageOwner;
    /// A serialized [`PageOrder`].
    type Call = Blob;

    async fn init(&self, _: &Context<Self>) -> Result<PageOwner, BoxError> {
        Ok(PageOwner::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        order: Blob,
        owner: &mut PageOwner,
    ) -> Result<Answer, BoxError> {
        match codec::read(&order)? {
            PageOrder::Store(actor_type, key, page) => {
                *owner = PageOwner { actor_type, key };
                let edit = HistoryEdit::Replace(StoredHistory::of_page(page));
                *lock(&cx.emitted) = Some(Box::new((edit, 0)));
            }
            PageOrder::Delete(segment, pages) => {
                lock(&cx.sends).extend(segment.pass_on(pages));
                cx.delete();
            }
        }
        Ok(Answer::NONE)
    }
}
