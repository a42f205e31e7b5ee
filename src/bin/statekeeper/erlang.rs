//! The players in Erlang: the Erlang original's module `interface`, and its player process.
//!
//! | function of `interface` | result |
//! | --- | --- |
//! | `reward_player(Name, Amount)` | the new total, or `{error, out_of_range}`; a non-integer crashes the player with `badarith` |
//! | `points(Name)` | the total, or `undefined` |
//! | `delete_player(Name)` | whether the player existed |
//! | `local_players()` | `[{Name, Points}]` of this node |
//! | `players()` | all names in the cluster |
//! | `whereis(Name)` | `{Node, Keepers}` or `undefined`; a passivated player's `Node` is `undefined` |
//! | `cluster()` | the members |
//!
//! `reward_player` and `delete_player` take an optional id as the last argument. The process
//! `player` takes `{Name, {reward, Amount}}` and `{Name, points}`.

use statekeeper::erlang::{Erlang, Exception, Term};
use statekeeper::{CallError, Node, NodeName, Server};

use crate::players::{self, Call, Player};

/// Exposes the module and the players.
pub(crate) fn expose(listener: Erlang) -> Erlang {
    listener.module("interface", interface).expose_with(player)
}

/// Answers `interface:Function(Arguments)`.
async fn interface(node: Node, function: String, arguments: Vec<Term>) -> Result<Term, Exception> {
    let to_change = |player: &Term, id: &[Term]| {
        let player = node.actor::<Player>(&player.key()?);
        Ok::<_, Exception>(players::for_changes(player, id.first().and_then(Term::id)))
    };
    Ok(match (function.as_str(), &arguments[..]) {
        ("reward_player", [player, amount, id @ ..]) if id.len() <= 1 => {
            let rewarded = reward(to_change(player, id)?, amount).await?;
            rewarded.map_err(|crash| {
                // In Erlang, this function would have called the player with `gen_server:call`.
                let request = Term::tuple([Term::atom("reward"), amount.clone()]);
                let arguments = Term::List(vec![player.clone(), request]);
                let call = Term::tuple([Term::atom("gen_server"), Term::atom("call"), arguments]);
                Exception::exit(Term::tuple([crash, call]))
            })?
        }
        ("delete_player", [player, id @ ..]) if id.len() <= 1 => {
            Term::of(&to_change(player, id)?.delete().await?)?
        }
        ("points", [player]) => points(players::points(&node, &player.key()?).await?),
        ("local_players", []) => {
            let local = players::local_players(&node).await?.into_iter();
            let pairs =
                local.map(|it| [Term::Binary(it.key.into()), points(Some(it.state.points))]);
            Term::List(pairs.map(Term::tuple).collect())
        }
        ("players", []) => Term::of(&players::players(&node, "", None, usize::MAX).await?.first)?,
        ("whereis", [player]) => match players::whereis(&node, &player.key()?).await? {
            Some(at) => {
                let owner = at.node.as_ref().map_or_else(undefined, name);
                Term::tuple([owner, Term::List(at.keepers.iter().map(name).collect())])
            }
            None => undefined(),
        },
        ("cluster", []) => Term::List(node.view().members.iter().map(name).collect()),
        _ => return Err(Exception::undefined()),
    })
}

/// Answers `{Name, {reward, Amount}}` and `{Name, points}`, as the player of the Erlang original
/// would.
async fn player(player: Server<Player>, call: Term) -> Result<Term, Exception> {
    match &call {
        Term::Tuple(elements) if elements.len() == 2 && elements[0].is_atom("reward") => {
            let player = players::for_changes(player, None::<u128>);
            reward(player, &elements[1]).await?.map_err(Exception::exit)
        }
        call if call.is_atom("points") => Ok(points(player.call(Call::Points).await?)),
        _ => Err(Exception::bad_call(format_args!(
            "a player takes {{reward, Amount}} or points, not {call:.200}"
        ))),
    }
}

/// Rewards a player. The inner error is the reason with which a player in Erlang would have
/// crashed.
async fn reward(player: Server<Player>, amount: &Term) -> Result<Result<Term, Term>, CallError> {
    let out_of_range = || Term::tuple(["error", "out_of_range"].map(Term::atom));
    if amount.is_integer() && !matches!(amount, Term::Integer(_)) {
        return Ok(Ok(out_of_range()));
    }
    // Only an integer term formats as a number: `"5"` and `'5'` keep their quotes.
    match player
        .call(|to| Call::Reward(format!("{amount:.200}"), to))
        .await
    {
        Ok(total) => Ok(Ok(
            total.map_or_else(|_| out_of_range(), |total| points(Some(total)))
        )),
        Err(error) => {
            let before = players::points_at_bad_amount(&error).ok_or(error)?;
            let arguments = Term::List(vec![points(Some(before)), amount.clone()]);
            let plus = [
                Term::atom("erlang"),
                Term::atom("+"),
                arguments,
                Term::List(Vec::new()),
            ];
            let stack = Term::List(vec![Term::tuple(plus)]);
            Ok(Err(Term::tuple([Term::atom("badarith"), stack])))
        }
    }
}

fn points(points: Option<i64>) -> Term {
    points.map_or_else(undefined, |points| Term::Integer(points.into()))
}

fn name(node: &NodeName) -> Term {
    Term::atom(node.as_str())
}

fn undefined() -> Term {
    Term::atom("undefined")
}
