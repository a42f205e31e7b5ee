//! Key scans: lists the keys of a cluster's actors, all or by prefix, as a stream, with pagination,
//! or as a count.

use std::fmt;
use std::future::ready;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::error::CallError;
use crate::gen_server::GenServer;
use crate::gen_server::actor_type::ActorType;
use crate::log::{HASH_DIGITS, HASH_PREFIX, key_hash};
use crate::protocol::engine::{Page, Selection};
use crate::protocol::types::{ActorKind, Key};
use crate::runtime::client::scan::scan;
use crate::runtime::shared::Shared;
use crate::saved::kind_of;

use super::Node;

/// The keys of the actors of one type that begin with a prefix: see [`Node::keys_with_prefix`].
///
/// No state is read, and no actor is activated. An actor that exists throughout the scan counts
/// once, whichever nodes are lost meanwhile. There is no index: for each query, each node scans all
/// its keys, a few thousand at a time, and sends the matching ones.
///
/// # Errors
/// [`CallError::Key`] if a prefix or a name is longer than 255 bytes, or has control characters.
/// All other errors are [temporary](CallError::is_temporary). While nodes are
/// [missing](crate::ViewInfo::missing_nodes), the names are incomplete: a stream ends with
/// [`CallError::PossibleLoss`] after those that are available, and a count or a page fails with it.
/// While [offloaded](crate::guide::memory#offloading) actors are repaired, a scan fails with
/// [`CallError::Repairing`] until the repair ends. It first waits for the first second of the
/// repair, or for one call timeout after a join or a leave.
#[doc(alias = "key scan")]
#[derive(Clone)]
pub struct Names {
    shared: Arc<Shared>,
    kind: ActorKind,
    prefix: String,
}

impl Node {
    /// The actors of type `G` in the cluster whose keys begin with `prefix`, including passivated
    /// ones. With `""`, all of them.
    ///
    /// ```no_run
    /// # use statekeeper::{CallError, GenServer, Node};
    /// # async fn run<Session: GenServer>(node: Node) -> Result<(), CallError> {
    /// let of_ann = node.keys_with_prefix::<Session>("ann:");
    /// println!("{} sessions", of_ann.count().await?);
    /// let first = of_ann.page("", 50).await?;
    /// if let Some(last) = first.last() {
    ///     let second = of_ann.page(last, 50).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "key scan")]
    pub fn keys_with_prefix<G: ActorType>(&self, prefix: &str) -> Names {
        self.names_of(G::Actor::NAME, prefix)
    }

    /// Like [`keys_with_prefix`](Self::keys_with_prefix), for a type that this program need not
    /// have.
    #[doc(hidden)]
    pub fn names_of(&self, actor_type: &str, prefix: &str) -> Names {
        Names {
            shared: Arc::clone(&self.shared),
            kind: kind_of(actor_type),
            prefix: prefix.to_owned(),
        }
    }

    /// The keys of all actors of type `G` in the cluster, including passivated ones, in no order.
    /// An actor that exists throughout the scan appears once. The example needs the crate
    /// `futures-util`.
    ///
    /// ```no_run
    /// use futures_util::TryStreamExt;
    /// # use statekeeper::{CallError, GenServer, Node};
    ///
    /// # async fn run<Room: GenServer>(node: Node) -> Result<(), CallError> {
    /// let mut rooms = node.keys::<Room>();
    /// while let Some(name) = rooms.try_next().await? {
    ///     println!("{name}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`CallError`]. The stream ends after an error.
    pub fn keys<G: ActorType>(&self) -> BoxStream<'static, Result<String, CallError>> {
        self.keys_with_prefix::<G>("").stream()
    }
}

impl Names {
    /// The number of matching actors. No keys are transferred.
    pub async fn count(&self) -> Result<u64, CallError> {
        Ok(self.first("", 0).await?.count.unwrap_or(0))
    }

    /// The first `limit` names after `after`, sorted by their bytes. Begin with `""`, and continue
    /// with the last name of the previous page, on any node. A page with fewer names is the last
    /// one. To iterate over all names, [`stream`](Self::stream) is much cheaper.
    pub async fn page(&self, after: &str, limit: usize) -> Result<Vec<String>, CallError> {
        let mut names: Vec<String> = names_of(self.first(after, limit).await?).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// The matching names that have this [hash](crate::GenServer::LOG_KEYS), with or without its
    /// `sha256:`. This transfers all matching names.
    pub async fn with_hash(&self, hash: &str) -> Result<Vec<String>, CallError> {
        let digits = hash.strip_prefix(HASH_PREFIX).unwrap_or(hash);
        if digits.len() != HASH_DIGITS || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(CallError::Key(
                "the hash of a key has ten hexadecimal digits; copy it from the log",
            ));
        }
        let wanted = format!("{HASH_PREFIX}{}", digits.to_lowercase());
        let has_hash = |name: &String| ready(key_hash(name) == wanted);
        self.stream().try_filter(has_hash).try_collect().await
    }

    /// All matching names, in no order. The stream ends after an error.
    pub fn stream(&self) -> BoxStream<'static, Result<String, CallError>> {
        let ranges = self.ranges(self.selection("", None));
        ranges
            .map_ok(|page| stream::iter(names_of(page).map(Ok)))
            .try_flatten()
            .boxed()
    }

    async fn first(&self, after: &str, most: usize) -> Result<Page, CallError> {
        let selection = self.selection(after, Some(most as u64));
        let join = |all, page| ready(Ok(selection.join(page, all)));
        self.ranges(selection.clone())
            .try_fold(Page::default(), join)
            .await
    }

    fn selection(&self, after: &str, most: Option<u64>) -> Selection {
        Selection {
            prefix: self.prefix.clone(),
            after: after.to_owned(),
            most,
            ..Selection::default()
        }
    }

    /// Checks the selection, and scans for it.
    fn ranges(&self, selection: Selection) -> BoxStream<'static, Result<Page, CallError>> {
        let check = |text: &str| {
            if text.is_empty() {
                Ok(())
            } else {
                Key::check(text)
            }
        };
        if let Err(reason) = check(&selection.prefix).and(check(&selection.after)) {
            return stream::iter([Err(CallError::Key(reason))]).boxed();
        }
        scan(&self.shared, self.kind, selection)
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Names")
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

fn names_of(page: Page) -> impl Iterator<Item = String> {
    page.keys.into_iter().map(|key| key.name().to_owned())
}
