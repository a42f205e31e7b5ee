//! Many followers of one actor share their reads, and leave its other callers their turns.

use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use statekeeper::{CallError, Context, Node, testing};
use statekeeper_harness::WAIT_TIMEOUT;
use tokio::task::unconstrained;
use tokio::time::timeout;

use crate::actors::Res;
use crate::actors::gate::Gate;

#[derive(Default, Serialize, Deserialize)]
struct Board(u64);

/// The state, the number of the read among all reads, its argument and its caller.
type Sight = (u64, usize, u32, Option<String>);
type Sights = BoxStream<'static, Result<Sight, CallError>>;

#[statekeeper::actor(name = "board", services = Arc<Gate>)]
impl Board {
    /// Returns how many reads have run.
    fn change(&mut self, gate: &Arc<Gate>) -> usize {
        self.0 += 1;
        gate.arrivals()
    }

    async fn look(&self, cx: &Context<Self>, gate: &Arc<Gate>, column: u32) -> Sight {
        gate.pass().await;
        (
            self.0,
            gate.arrivals(),
            column,
            cx.caller().map(str::to_owned),
        )
    }

    async fn stuck(&self) -> Result<(), CallError> {
        Err(CallError::Overloaded)
    }
}

/// A board with a closed gate, and a follower whose read waits there. Nobody polls that follower.
async fn blocked_board() -> Res<(Node, BoardClient, Arc<Gate>, Sights)> {
    let gate = Arc::<Gate>::default();
    let node = testing::solo()
        .register(Board::actor(Arc::clone(&gate)))
        .start()
        .await?;
    let board = node.actor::<Board>("a").timeout(WAIT_TIMEOUT);
    board.change().await?;
    let mut first = board.look(0).follow();
    tokio::select! {
        _ = first.next() => return Err("the gate is closed".into()),
        () = gate.has(1) => {}
    }
    Ok((node, board, gate, first))
}

/// Polls a stream once, so that it waits for a read.
fn polled(mut stream: Sights) -> Sights {
    assert!(unconstrained(stream.next()).now_or_never().is_none());
    stream
}

async fn next_of_all(streams: &mut [Sights]) -> Res<Vec<Sight>> {
    let next = timeout(
        WAIT_TIMEOUT,
        join_all(streams.iter_mut().map(StreamExt::next)),
    )
    .await?;
    next.into_iter()
        .map(|sight| Ok(sight.ok_or("it has ended")??))
        .collect()
}

#[tokio::test]
async fn equal_followers_share_a_read_that_began_after_they_subscribed() -> Res {
    let (_node, board, gate, _first) = blocked_board().await?;
    let mut streams = Vec::from_iter((0..10_000).map(|_| polled(board.look(0).follow())));
    gate.open();
    let sights = next_of_all(&mut streams).await?;
    assert!(sights.iter().all(|sight| *sight == (1, 2, 0, None)));

    // After a change, the others join the read that one of them has begun.
    gate.close();
    board.change().await?;
    tokio::select! {
        _ = streams[0].next() => return Err("the gate is closed".into()),
        () = gate.has(3) => {}
    }
    let mut streams = Vec::from_iter(streams.into_iter().map(polled));
    gate.open();
    let sights = next_of_all(&mut streams).await?;
    assert!(sights.iter().all(|sight| *sight == (2, 3, 0, None)));
    Ok(())
}

#[tokio::test]
async fn different_followers_take_turns_and_a_call_does_not_wait_for_them() -> Res {
    let (_node, board, gate, _first) = blocked_board().await?;
    let wanted = (0..1_000).flat_map(|column| [(column, "ann"), (column, "bob")]);
    let follow = |(column, user)| polled(board.look(column).with_caller(user).follow());
    let mut streams = Vec::from_iter(wanted.clone().map(follow));
    let mut change = Box::pin(board.change().into_future());
    assert!((&mut change).now_or_never().is_none());
    gate.open();
    assert!(change.await? <= 3, "at most one more round comes first");
    for (sight, (column, user)) in next_of_all(&mut streams).await?.into_iter().zip(wanted) {
        assert_eq!((sight.2, sight.3.as_deref()), (column, Some(user)));
    }
    Ok(())
}

#[tokio::test]
async fn a_dropped_follower_makes_no_read_and_a_failing_one_holds_up_no_other() -> Res {
    let (_node, board, gate, _first) = blocked_board().await?;
    let mut stuck = board.stuck().follow();
    assert!(stuck.next().now_or_never().is_none());
    let stuck = tokio::spawn(stuck.count());
    let [gone, also_gone, stays] = [1, 2, 2].map(|column| polled(board.look(column).follow()));
    drop((gone, also_gone));
    gate.open();
    assert_eq!(next_of_all(&mut [stays]).await?, [(1, 2, 2, None)]);
    assert!(!stuck.is_finished());
    Ok(())
}

#[tokio::test]
async fn the_many_reads_of_one_caller_do_not_go_before_that_of_another() -> Res {
    let (_node, board, gate, _first) = blocked_board().await?;
    let follow = |column, user| polled(board.look(column).with_caller(user).follow());
    let _of_ann = Vec::from_iter((0..600).map(|column| follow(column, "ann")));
    let of_bob = follow(0, "bob");
    gate.open();
    assert_eq!(next_of_all(&mut [of_bob]).await?[0].1, 3);
    Ok(())
}
