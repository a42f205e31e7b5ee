//! The node that a drill kills: both sides of the exchange between the drill and its victim, over
//! the admin socket.

use std::sync::OnceLock;

use nix::sys::signal::{Signal, raise};
use statekeeper::admin::{Answer, Attached, Question};
use statekeeper::{Node, NodeName};

use statekeeper::app::internal::{RestartMethod, Switches, child_control, for_sh, program};

/// The shell command of this exchange.
pub(crate) const COMMAND: &str = "statekeeper:drill";

/// How this process's node is restarted.
static RESTART: OnceLock<RestartMethod> = OnceLock::new();

/// The word for each method in the exchange.
const WORDS: [(RestartMethod, &str); 4] = [
    (RestartMethod::Never, "never"),
    (RestartMethod::ByParent, "parent"),
    (RestartMethod::ByService, "service"),
    (RestartMethod::ByHand, "hand"),
];

/// A member that may be killed.
pub(super) struct Victim {
    admin: Attached,
    pub(super) restart: RestartMethod,
    /// The command line that started the node.
    line: String,
}

impl Victim {
    /// Chooses the named member, or else the last suitable one.
    pub(super) async fn choose(node: &Node, wanted: Option<&str>) -> Result<Self, String> {
        let is_wanted =
            |name: &&NodeName| wanted.is_none_or(|it| it == name.as_str() || it == name.short());
        let others = node.nodes();
        let names = Vec::from_iter(others.iter().map(NodeName::as_str)).join(", ");
        let mut why = format!("name one of the other members: {names}");
        for name in others.iter().rev().filter(is_wanted) {
            match Self::of(node, name).await {
                Ok(victim) => return Ok(victim),
                Err(reason) => why = reason,
            }
        }
        Err(why)
    }

    async fn of(node: &Node, name: &NodeName) -> Result<Self, String> {
        let admin = Attached::find(name.as_str(), node.data()).await;
        let mut victim = Self {
            admin: admin.map_err(|why| why.to_string())?,
            restart: RestartMethod::Never,
            line: String::new(),
        };
        let unknown = || {
            format!(
                "{name} takes part in no drill: it runs another application; name another member"
            )
        };
        let answer = victim
            .ask(COMMAND.to_owned())
            .await
            .map_err(|_| unknown())?;
        let [word, line] = <[String; 2]>::try_from(answer).map_err(|_| unknown())?;
        let restart = WORDS.iter().find(|it| it.1 == word).map(|it| it.0);
        (victim.restart, victim.line) = (restart.ok_or_else(unknown)?, line);
        let is_ours =
            child_control().is_some_and(|control| control.nodes().iter().any(|(it, _)| it == name));
        match victim.restart {
            RestartMethod::Never => Err(format!(
                "the other nodes of --cluster end with {name}; run the drill there"
            )),
            RestartMethod::ByParent if !is_ours => Err(format!(
                "only the first node of --cluster can start {name} again; run the drill there"
            )),
            RestartMethod::ByParent | RestartMethod::ByService | RestartMethod::ByHand => {
                Ok(victim)
            }
        }
    }

    pub(super) fn name(&self) -> &NodeName {
        self.admin.name()
    }

    /// Runs a shell command on the node.
    pub(super) async fn ask(&self, line: String) -> Answer {
        let answer = self
            .admin
            .ask(&Question::Run {
                line,
                person: false,
            })
            .await;
        let answer = answer.unwrap_or_else(|why| Err(why.to_string()));
        answer.map_err(|why| why.trim_start_matches("error: ").to_owned())
    }

    /// Kills the node if its view still has that epoch.
    pub(super) async fn kill(&self, epoch: u64) -> Result<(), String> {
        let expect_exit = |is_expected| {
            if let Some(control) = child_control() {
                control.expect_exit(self.name(), is_expected);
            }
        };
        expect_exit(true);
        // A killed node does not reply.
        let Ok(refusal) = self.ask(format!("{COMMAND} {epoch}")).await else {
            return Ok(());
        };
        expect_exit(false);
        Err(refusal.concat())
    }

    pub(super) fn how_to_start(&self) -> String {
        match self.restart {
            RestartMethod::ByService => {
                "its service or container has not started it again; start that".to_owned()
            }
            RestartMethod::Never | RestartMethod::ByParent | RestartMethod::ByHand => {
                format!(
                    "on its machine, with its environment, this starts it: {}",
                    self.line
                )
            }
        }
    }
}

/// Records how this process's node was started.
pub(crate) fn record_start(restart: RestartMethod) {
    let _ = RESTART.set(restart);
}

/// Executes [`COMMAND`]. Without an epoch, reports how this node is restarted. With an epoch, kills
/// the process if that epoch is current.
pub(crate) fn answer(node: &Node, epoch: Option<u64>) -> Vec<String> {
    let Some(epoch) = epoch else {
        let words = [program()].into_iter().chain(std::env::args().skip(1));
        let line = Vec::from_iter(words.map(|word| for_sh(&word))).join(" ");
        let dir = std::env::current_dir().unwrap_or_default();
        let restart = WORDS.iter().find(|it| Some(&it.0) == RESTART.get());
        let restart = restart.map_or("", |it| it.1);
        return vec![
            restart.to_owned(),
            format!("cd {} && {line}", for_sh(&dir.to_string_lossy())),
        ];
    };
    if epoch != node.view().epoch.0 {
        return vec!["the view has changed meanwhile; try again".to_owned()];
    }
    if RESTART.get() != Some(&RestartMethod::ByParent) {
        tracing::warn!(node = %node.name(), "a drill kills this node");
    }
    // PID 1 of a container ignores the signal.
    let _ = raise(Signal::SIGKILL);
    std::process::exit(128 + Signal::SIGKILL as i32)
}
