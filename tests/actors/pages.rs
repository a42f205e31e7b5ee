//! The archived pages of histories and tables.

use std::ops::RangeInclusive;
use std::time::Duration;

use statekeeper::saved::PAGE_TYPES;
use statekeeper::{Answer, Context, GenServer, Node};
use statekeeper_harness::until;

use super::Res;
use super::exports::export;

/// Names the type of pages, so that a test can delete one.
pub(crate) struct Page;

impl GenServer for Page {
    const NAME: &'static str = PAGE_TYPES[1];
    type State = ();
    type Call = ();

    async fn init(&self, _: &Context<Self>) -> Res {
        Err("only its name is used".into())
    }

    async fn handle_call(&self, _: &Context<Self>, (): (), (): &mut ()) -> Res<Answer> {
        Err("only its name is used".into())
    }
}

/// Waits until no send is under way, and the number of pages is in this range.
pub(crate) async fn has_pages(node: &Node, wanted: RangeInclusive<usize>) {
    until_exported(node, &format!("there are {wanted:?} pages"), |lines| {
        let is_settled = !lines.contains(r#""sends""#) && !lines.contains(r#""received""#);
        is_settled && wanted.contains(&lines.matches(r#""type":"statekeeper."#).count())
    })
    .await;
}

/// Waits until no send is under way. The receivers keep their marks for some seconds more.
pub(crate) async fn until_settled(node: &Node) {
    let is_settled = |lines: &str| !lines.contains(r#""sends""#);
    until_exported(node, "all sends are settled", is_settled).await;
}

async fn until_exported(node: &Node, what: &str, condition: impl Fn(&str) -> bool) {
    until(what, async || {
        // Exports without a gap would keep the sends paused.
        tokio::time::sleep(Duration::from_millis(300)).await;
        export(node).await.is_ok_and(|lines| condition(&lines))
    })
    .await;
}
