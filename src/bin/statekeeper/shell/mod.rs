//! The shell commands about players. `render.rs` formats their results, and `erlang_lines.rs` reads
//! the lines of the Erlang original.

pub(crate) mod erlang_lines;
mod render;

use clap::Subcommand;
use statekeeper::app::internal::{AdminError, SHOWN_MAX, quoted, request_id};
use statekeeper::{Node, NodeName};

use self::render::{call_error, change_error};
use crate::drill::{self, victim};
use crate::players;

// In the order of `help`. `whereis` replaces a built-in command.
#[derive(Subcommand)]
#[command(rename_all = "snake_case")]
pub(crate) enum PlayerCommand {
    /// Adds points and shows the new total
    ///
    /// In Erlang's syntax: interface:reward_player(<<"player1">>, 5).
    RewardPlayer {
        /// Its name. Put it in double quotes if it has spaces
        player: String,
        /// The points. Anything but an integer crashes the player's actor
        amount: String,
        /// A retry with the same number, on any node, counts only once. Use a long random one
        #[arg(long, value_name = "N")]
        id: Option<u128>,
    },
    /// Shows a player's points
    ///
    /// This creates no player.
    Points {
        /// Its name
        player: String,
    },
    /// Lists the players of the whole cluster
    ///
    /// An interactive shell shows the first 100 and the command for the next page. A script gets
    /// all.
    Players {
        /// The beginning of their names
        beginning: Option<String>,
        /// Continue after this name
        #[arg(long, value_name = "NAME")]
        after: Option<String>,
    },
    /// Lists the active players of this node
    ///
    /// In Erlang's syntax: interface:local_players().
    LocalPlayers,
    /// Shows a player's node, keepers and version
    Whereis {
        /// Its name
        player: String,
    },
    /// Crashes a player of this node
    ///
    /// Its supervisor restarts it from the backup: the next reward shows that nothing is lost.
    Kill {
        /// Its name
        player: String,
    },
    /// Deletes a player and its points for good
    ///
    /// The next reward creates a new one at 0.
    DeletePlayer {
        /// Its name
        player: String,
        /// A retry with the same number does not delete a player that was created later
        #[arg(long, value_name = "N")]
        id: Option<u128>,
    },
    /// Kills a node under load, and reports
    ///
    /// Kills another node while a few players are rewarded. It reports how long they waited,
    /// whether a reward was lost or counted twice, and when all copies were back. It refuses if the
    /// cluster could not bear the loss. At the end the node runs again, or the report says how to
    /// start it.
    Drill {
        /// The node to kill [default: any suitable one]
        node: Option<String>,
    },
    #[command(name = victim::COMMAND, hide = true)]
    Victim { epoch: Option<u64> },
}

impl PlayerCommand {
    pub(crate) async fn run(
        self,
        node: Node,
        is_interactive: bool,
    ) -> Result<Vec<String>, AdminError> {
        let node = &node;
        let missing = |player: &str| format!("there is no player '{player}'");
        let line = match self {
            Self::RewardPlayer { player, amount, id } => {
                let id = request_id(id, is_interactive);
                let total = players::reward_player(node, &player, &amount, id).await;
                let line = || format!("reward_player {} {amount}", quoted(&player));
                let total = total.map_err(|error| change_error(error, &player, &line(), id))?;
                total.map_err(AdminError::new)?.to_string()
            }
            Self::Points { player } => {
                let points = players::points(node, &player).await.map_err(call_error)?;
                points.ok_or_else(|| missing(&player))?.to_string()
            }
            Self::Players { beginning, after } => {
                let prefix = beginning.unwrap_or_default();
                let most = if is_interactive {
                    SHOWN_MAX
                } else {
                    usize::MAX
                };
                let found = players::players(node, &prefix, after.as_deref(), most).await;
                return render::players(&found.map_err(call_error)?, &prefix);
            }
            Self::LocalPlayers => {
                let players = players::local_players(node).await.map_err(call_error)?;
                return Ok(render::local_players(&players, is_interactive));
            }
            Self::Whereis { player } => {
                let found = players::whereis(node, &player).await.map_err(call_error)?;
                let typed = quoted(&player);
                let why = format!(
                    "no player called '{player}' yet; 'reward_player {typed} 1' creates it"
                );
                found
                    .ok_or_else(|| not_found(node, &player, why))?
                    .to_string()
            }
            Self::Kill { player } => {
                if !players::kill(node, &player).await.map_err(call_error)? {
                    let typed = quoted(&player);
                    let why = format!(
                        "player '{player}' is not on this node; 'whereis {typed}' tells where it is"
                    );
                    return Err(not_found(node, &player, why).into());
                }
                "killed".to_owned()
            }
            Self::DeletePlayer { player, id } => {
                let id = request_id(id, is_interactive);
                let line = format!("delete_player {}", quoted(&player));
                let deleted = players::delete(node, &player, id).await;
                if !deleted.map_err(|error| change_error(error, &player, &line, id))? {
                    return Err(missing(&player).into());
                }
                "deleted".to_owned()
            }
            Self::Drill { node: victim } => return Ok(drill::run(node, victim).await?),
            Self::Victim { epoch } => return Ok(victim::answer(node, epoch)),
        };
        Ok(vec![line])
    }
}

/// The error for a player that was not found: `why`, unless the name is that of a node.
fn not_found(node: &Node, name: &str, why: String) -> String {
    let is_it = |member: &NodeName| member.as_str() == name || member.short() == name;
    if !node.view().members.iter().any(is_it) {
        return why;
    }
    format!(
        "{name} is a node, not a player: 'view' shows its state; it ends with its process, or with 'node leave' in its shell"
    )
}
