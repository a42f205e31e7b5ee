//! The player, which is the binary's only actor type, and its `interface`: the functions that the
//! Erlang original had in its module of that name. Uses only the library's public API.

use std::collections::BinaryHeap;
use std::fmt;
use std::num::IntErrorKind;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures_util::TryStreamExt;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};
use statekeeper::{
    Answer, BoxError, CallError, CallFilter, CallId, Context, GenServer, LocalServer, Node,
    NodeName, ReplyTo, Server, Whereis,
};
use tokio::sync::Mutex;

/// The actor type: every player is one actor of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Player;

/// The state of a player.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// The sum of all its rewards.
    pub(crate) points: i64,
    /// Whether the player has never been rewarded. Such a player has no backup.
    #[serde(skip)]
    pub(crate) is_new: bool,
}

/// A call to a player.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Add that many points. The amount is sent as typed, so that a bad amount reaches the player
    /// and crashes it.
    Reward(
        #[serde(deserialize_with = "amount")] String,
        ReplyTo<Result<i64, Refused>>,
    ),
    /// Return the points; none if there is no such player.
    Points(ReplyTo<Option<i64>>),
}

/// Deserializes an amount. An HTTP client sends it as a number.
fn amount<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    struct Amount;

    impl Visitor<'_> for Amount {
        type Value = String;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a whole number")
        }

        fn visit_str<E>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }

        fn visit_i64<E>(self, number: i64) -> Result<String, E> {
            Ok(number.to_string())
        }

        fn visit_u64<E>(self, number: u64) -> Result<String, E> {
            Ok(number.to_string())
        }
    }

    from.deserialize_any(Amount)
}

/// Why a player rejects a reward. Its points are unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Refused {
    /// The amount is a number, but too large.
    OutOfRange,
    /// The sum would be too large.
    Overflow {
        /// The points that the player keeps.
        points: i64,
    },
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfRange => {
                write!(
                    f,
                    "amount out of range: give one between {} and {}",
                    i64::MIN,
                    i64::MAX
                )
            }
            Self::Overflow { points } => {
                write!(
                    f,
                    "the total would be out of range: it stays {points}; give a smaller amount"
                )
            }
        }
    }
}

impl GenServer for Player {
    const NAME: &'static str = "player";
    const PUBLIC_CALLS: CallFilter<Call> = CallFilter::ALL;
    const LOG_KEYS: bool = true;
    type State = State;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<State, BoxError> {
        Ok(State {
            points: 0,
            is_new: true,
        })
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        state: &mut State,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Reward(amount, to) => {
                state.is_new = false;
                to.reply(&reward(state, &amount))
            }
            Call::Points(to) if state.is_new => {
                cx.delete();
                to.reply(&None)
            }
            Call::Points(to) => to.reply(&Some(state.points)),
        }
    }

    fn is_read(call: &Call) -> bool {
        matches!(call, Call::Points(_))
    }
}

/// The prefix of the crash reason for a bad amount.
const BAD_AMOUNT: &str = "bad argument in an arithmetic expression: ";

/// The points that a player had when a bad amount crashed it. None for any other error.
pub(crate) fn points_at_bad_amount(error: &CallError) -> Option<i64> {
    let CallError::Crashed(crash) = error else {
        return None;
    };
    let (points, _) = crash.reason.strip_prefix(BAD_AMOUNT)?.split_once(' ')?;
    points.parse().ok()
}

/// Adds the amount, or refuses it with the state unchanged.
///
/// # Panics
/// If the amount is not an integer: let it crash, as `0 + a` does in Erlang.
fn reward(state: &mut State, amount: &str) -> Result<i64, Refused> {
    let points = state.points;
    let amount = match amount.parse::<i64>() {
        Ok(amount) => amount,
        Err(error) => match error.kind() {
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => {
                return Err(Refused::OutOfRange);
            }
            // `kind` may gain variants. Any text that is not an integer is a bad argument.
            _ => panic!("{BAD_AMOUNT}{points} + {amount}"),
        },
    };
    state.points = points
        .checked_add(amount)
        .ok_or(Refused::Overflow { points })?;
    Ok(state.points)
}

/// Whether changes are durable calls, which reply only after the fsync.
static IS_DURABLE: AtomicBool = AtomicBool::new(false);

/// Sets for the whole process whether rewards and deletions are durable calls.
pub(crate) fn set_durable(is_durable: bool) {
    IS_DURABLE.store(is_durable, Relaxed);
}

/// Whether rewards and deletions are durable calls.
pub(crate) fn is_durable() -> bool {
    IS_DURABLE.load(Relaxed)
}

/// Prepares a player's handle for a change: sets the request id, and makes the call durable if
/// configured.
pub(crate) fn for_changes(
    mut player: Server<Player>,
    id: Option<impl Into<CallId>>,
) -> Server<Player> {
    if let Some(id) = id {
        player = player.with_id(id);
    }
    match is_durable() {
        true => player.durable(),
        false => player,
    }
}

/// Adds to a player's points, wherever the player is, and creates it on this node if it does not
/// exist. Returns the new total. A retry with the same id is deduplicated, also on another node.
pub(crate) async fn reward_player(
    node: &Node,
    player: &str,
    amount: &str,
    id: Option<u128>,
) -> Result<Result<i64, Refused>, CallError> {
    let player = for_changes(node.actor::<Player>(player), id);
    player.call(|to| Call::Reward(amount.to_owned(), to)).await
}

/// A player's points; none if there is no such player. Creates no player.
pub(crate) async fn points(node: &Node, player: &str) -> Result<Option<i64>, CallError> {
    // For a player that does not exist, a lookup is cheaper than a call.
    if whereis(node, player).await?.is_none() {
        return Ok(None);
    }
    node.actor::<Player>(player).call(Call::Points).await
}

/// A sorted page of player names.
#[derive(Debug)]
pub(crate) struct PlayerNames {
    /// The names on this page.
    pub(crate) first: Vec<String>,
    /// How many names follow this page.
    pub(crate) more: usize,
    /// The missing nodes, if the names are incomplete.
    pub(crate) missing: Option<Vec<NodeName>>,
}

/// The first `most` players of the whole cluster whose names have the given prefix and sort after
/// `after`.
pub(crate) async fn players(
    node: &Node,
    prefix: &str,
    after: Option<&str>,
    most: usize,
) -> Result<PlayerNames, CallError> {
    /// There may be millions of names, so this node collects them for one shell at a time.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    let mut all = node.keys::<Player>();
    let (mut first, mut more) = (BinaryHeap::new(), 0);
    let mut missing = None;
    let mut end = |error| match error {
        CallError::PossibleLoss(nodes) if node.view().status.answers() => {
            missing = Some(nodes);
            Ok(None)
        }
        error => Err(error),
    };
    while let Some(name) = all.try_next().await.or_else(&mut end)? {
        if !name.starts_with(prefix) || after.is_some_and(|after| *name <= *after) {
            continue;
        }
        first.push(name);
        if first.len() > most {
            first.pop();
            more += 1;
        }
    }
    let first = first.into_sorted_vec();
    Ok(PlayerNames {
        first,
        more,
        missing,
    })
}

/// The players that are active on this node, sorted by name.
pub(crate) async fn local_players(node: &Node) -> Result<Vec<LocalServer<State>>, CallError> {
    node.local::<Player>().await
}

/// Where a player and its keepers are; none if there is no such player.
pub(crate) async fn whereis(node: &Node, player: &str) -> Result<Option<Whereis>, CallError> {
    node.whereis::<Player>(player).await
}

/// Deletes a player, wherever it is; false if there is no such player. A retry with the same id
/// does not delete a player that was created later.
pub(crate) async fn delete(node: &Node, player: &str, id: Option<u128>) -> Result<bool, CallError> {
    for_changes(node.actor::<Player>(player), id).delete().await
}

/// Kills a player's actor to demonstrate the restart. False if the player is not on this node.
pub(crate) async fn kill(node: &Node, player: &str) -> Result<bool, CallError> {
    node.kill::<Player>(player).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewarded(points: i64, amount: &str) -> (Result<i64, Refused>, i64) {
        let mut state = State {
            points,
            is_new: false,
        };
        let reply = reward(&mut state, amount);
        (reply, state.points)
    }

    #[test]
    fn a_reward_adds_to_the_points() {
        assert_eq!(rewarded(0, "5"), (Ok(5), 5));
        assert_eq!(rewarded(5, "-7"), (Ok(-2), -2));
        assert_eq!(rewarded(0, "9223372036854775807"), (Ok(i64::MAX), i64::MAX));
    }

    #[test]
    fn a_total_that_would_overflow_is_refused_and_unchanged() {
        assert_eq!(
            rewarded(i64::MAX, "1"),
            (Err(Refused::Overflow { points: i64::MAX }), i64::MAX)
        );
        assert_eq!(
            rewarded(i64::MIN, "-1"),
            (Err(Refused::Overflow { points: i64::MIN }), i64::MIN)
        );
    }

    #[test]
    fn an_amount_beyond_i64_is_refused() {
        assert_eq!(
            rewarded(3, "99999999999999999999"),
            (Err(Refused::OutOfRange), 3)
        );
        assert_eq!(
            rewarded(3, "-99999999999999999999"),
            (Err(Refused::OutOfRange), 3)
        );
    }

    #[tokio::test]
    async fn to_read_a_player_that_was_just_deleted_creates_none() {
        let node = Node::builder("a")
            .no_disk()
            .register(Player)
            .solo()
            .start()
            .await;
        let node = node.unwrap();
        // Simulates a player that is deleted after `points` has found it.
        let gone = node.actor::<Player>("p").call(Call::Points).await;
        assert_eq!(gone, Ok(None));
        assert_eq!(points(&node, "p").await, Ok(None));
        assert_eq!(players(&node, "", None, 9).await.unwrap().first, [""; 0]);
        assert!(local_players(&node).await.unwrap().is_empty());
        assert_eq!(reward_player(&node, "p", "0", None).await, Ok(Ok(0)));
        assert_eq!(points(&node, "p").await, Ok(Some(0)));
    }

    #[tokio::test]
    async fn a_list_of_players_continues_after_its_last_name() {
        let node = Node::builder("a")
            .no_disk()
            .register(Player)
            .solo()
            .start()
            .await;
        let node = node.unwrap();
        for n in 0..30 {
            let name = format!("p{n:02}");
            reward_player(&node, &name, "1", None)
                .await
                .unwrap()
                .unwrap();
        }
        let begin = players(&node, "p", None, 20).await.unwrap();
        assert_eq!((begin.first.len(), begin.more), (20, 10));
        let remainder = players(&node, "p", Some(&begin.first[19]), 20).await;
        let remainder = remainder.unwrap();
        assert_eq!((remainder.first[0].as_str(), remainder.more), ("p20", 0));
        let one = players(&node, "p2", None, 20).await.unwrap();
        assert_eq!(one.first.len(), 10);
    }

    #[test]
    #[should_panic(expected = "bad argument in an arithmetic expression: 5 + a")]
    fn an_amount_that_is_no_integer_crashes_the_actor() {
        let _ = rewarded(5, "a");
    }
}
