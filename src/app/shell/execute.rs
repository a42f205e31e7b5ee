//! Executes shell commands, on the node's side. Handles the lines of the node's own shell and of
//! all attached shells.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::admin::{Answer, Question};
use crate::error::{AnswerError, CallError};
use crate::inspect::Listing;
use crate::untyped::Unanswered;
use crate::{Node, NodeName, Outcome, export};
use futures_util::future::BoxFuture;

use crate::app::actor_type::{ActorAddress, TypeOperations};
use crate::app::language::builtin::{AFTER, BACKUP, ID};
use crate::app::language::command::ShellCommand;
use crate::app::language::complete::{self, Candidates};
use crate::app::language::render;
use crate::app::language::syntax::quoted;
use crate::app::language::verb::Verb;
use crate::app::language::vocabulary::Vocabulary;
use crate::app::options::usage::not_in_shell;
use crate::app::shell::compat::USE_LEAVE;
use crate::app::shell::views::{self, ViewFormat};
use crate::http::json;

/// The page size of a listing in an interactive shell.
pub const SHOWN_MAX: usize = 100;

/// Executes a command of the application. The last argument is whether the shell is interactive.
pub(crate) type OwnCommand =
    Arc<dyn Fn(Node, ShellCommand, bool) -> BoxFuture<'static, Answer> + Send + Sync>;

/// The commands and the actor types of an application.
#[derive(Default)]
pub(crate) struct Interpreter {
    pub(crate) own: Vec<(Verb, OwnCommand)>,
    pub(crate) types: BTreeMap<&'static str, TypeOperations>,
    /// Whether changes are durable calls.
    pub(crate) is_durable: bool,
}

impl Interpreter {
    pub(crate) fn vocabulary(&self) -> Vocabulary {
        Vocabulary::new(&Vec::from_iter(self.own.iter().map(|(verb, _)| *verb)))
    }

    /// Handles a request from a shell.
    pub(crate) async fn answer(self: Arc<Self>, node: Node, question: Question) -> Answer {
        match question {
            Question::Run { ref line, .. } if line.starts_with(export::REQUEST_PREFIX) => {
                node.reply(question).await
            }
            Question::Run { line, person } => match self.vocabulary().parse(&line) {
                Ok(Some(command)) => self.execute(node, command, person).await,
                Ok(None) => Ok(Vec::new()),
                Err(failure) => Err(render::error(&failure)),
            },
            Question::Complete { line } => Ok(complete::matching(
                self.candidates(&node, &line).await,
                &line,
            )),
        }
    }

    async fn candidates(&self, node: &Node, line: &str) -> Vec<String> {
        match self.vocabulary().candidates(line) {
            Candidates::Words(words) => words,
            Candidates::Neighbours => {
                let names = node.nodes().into_iter().chain(node.neighbours());
                names.map(|name| name.to_string()).collect()
            }
            Candidates::Members => node
                .view()
                .members
                .iter()
                .map(NodeName::to_string)
                .collect(),
            Candidates::Types => self.types.keys().map(|name| quoted(name)).collect(),
            Candidates::Keys(name) => {
                let Some(actors) = self.types.get(name) else {
                    return Vec::new();
                };
                // Without a list there are no completions. The command itself will show the error.
                let keys = (actors.local)(node).await.unwrap_or_default();
                keys.iter().map(|key| quoted(key)).collect()
            }
        }
    }

    async fn execute(&self, node: Node, command: ShellCommand, is_interactive: bool) -> Answer {
        if let Some((_, handler)) = self.own.iter().find(|(verb, _)| verb.name == command.name) {
            return handler(node, command, is_interactive).await;
        }
        if let Some(view) = Box::pin(views::execute(&node, &command)).await {
            return view;
        }
        let at = |key| ActorAddress {
            node: &node,
            key,
            id: command.id(is_interactive),
            caller: command.option("--as"),
            is_durable: self.is_durable,
        };
        let call_error = |failure| render::call_error(&failure);
        let line = match (command.dispatch_name, &command.arguments()[..]) {
            ("call", [name, key, text]) => call(self.actors(name)?, at(key), text).await?,
            ("read", [name, key]) => {
                let state = (self.actors(name)?.state)(at(key))
                    .await
                    .map_err(call_error)?;
                render::json(&state.ok_or_else(|| render::no_actor(name, key))?)
            }
            ("delete", [name, key]) if self.types.contains_key(name) => {
                match (self.actors(name)?.delete)(at(key)).await {
                    Ok(true) => "deleted".to_owned(),
                    Ok(false) => return Err(render::no_actor(name, key)),
                    Err(failure) => return Err(call_error(failure)),
                }
            }
            ("keys", [name, prefix @ ..]) => {
                let prefix = prefix.concat();
                return self
                    .keys(&node, name, &prefix, &command, is_interactive)
                    .await;
            }
            ("actor show", [name, key]) => {
                let format = ViewFormat::of(&command);
                let view = views::actor::show(name, at(key), self.types.get(name), format);
                return Box::pin(view).await;
            }
            ("job run", [name, key, job]) => match node.run_job(name, key, job).await {
                Ok(()) => "ok".to_owned(),
                Err(why) => return Err(render::error(&why)),
            },
            ("job fail", [name, key, job]) => {
                let words = ["discard", name, key, "job", job];
                let answer = node.run_command(&words).await;
                answer.map_err(|error| render::one_line(&error))?;
                "ok".to_owned()
            }
            ("connect", [peer]) => match node.connect(peer).await {
                Ok(()) => "true".to_owned(),
                Err(failure) => return Err(render::error(&failure)),
            },
            ("ping", [peer]) => node
                .connect(peer)
                .await
                .map_or("pang", |()| "pong")
                .to_owned(),
            ("nodes", _) => return Ok(render::nodes(&node.view(), node.name())),
            ("alarms", _) if is_interactive && node.alarms().is_empty() => "no alarms".to_owned(),
            ("sends", _) if is_interactive && node.waiting_sends().is_empty() => {
                "no sends wait on this node".to_owned()
            }
            ("jobs", _) if is_interactive && node.jobs().is_empty() => {
                "no jobs on this node".to_owned()
            }
            ("slow_handlers", _) if is_interactive && node.slow_handlers().is_empty() => {
                "no handler is slow on this node".to_owned()
            }
            ("unreadable", _) if is_interactive && node.unreadable().is_empty() => {
                "this node has found nothing unreadable".to_owned()
            }
            ("help", topic) => {
                let vocabulary = self.vocabulary();
                let about = render::help_about(&vocabulary, &topic.join(" "));
                return Ok(about.unwrap_or_else(|| render::help(&vocabulary)));
            }
            ("leave", _) if command.name != command.dispatch_name => {
                return Err(USE_LEAVE.to_owned());
            }
            ("leave", _) => {
                check_leave(&node, &command)?;
                render::left(node.leave_for_good().await)?
            }
            (name, _) if name.starts_with(BACKUP) => return Err(not_in_shell(name)),
            // The shell handles this command itself.
            ("quit", _) => return Ok(Vec::new()),
            // The nodes of every application have the other commands.
            (_, arguments) => {
                let words = command.to_words();
                let answer = node.run_command(&words).await;
                let lines = answer.map_err(|error| match arguments {
                    [name, key] if error.ends_with("no such server") => render::no_actor(name, key),
                    _ => render::one_line(&error),
                })?;
                return Ok(lines.iter().map(|line| render::one_line(line)).collect());
            }
        };
        Ok(vec![line])
    }

    async fn keys(
        &self,
        node: &Node,
        name: &str,
        prefix: &str,
        command: &ShellCommand,
        is_interactive: bool,
    ) -> Answer {
        let after = command.option(AFTER);
        let format = ViewFormat::of(command);
        let most = if is_interactive && format == ViewFormat::Text {
            SHOWN_MAX
        } else {
            u32::MAX as usize
        };
        let names = node.names_of(name, prefix);
        // Fetch one extra key to detect whether there is a next page.
        let page = match command.option("--hash") {
            Some(hash) => names.with_hash(hash).await,
            None => {
                names
                    .page(after.unwrap_or_default(), most.saturating_add(1))
                    .await
            }
        };
        let keys = page.map_err(|failure| render::call_error(&failure))?;
        if keys.is_empty() && after.is_none() {
            self.actors(name)?;
        }
        if format == ViewFormat::Json {
            // A listing of keys is complete, or it fails.
            return Ok(vec![render::json(&Listing::of(keys))]);
        }
        let mut lines = render::names(&keys[..keys.len().min(most)]);
        if keys.len() > most {
            let [name, prefix, last] = [name, prefix, &keys[most - 1]].map(quoted);
            lines.push(format!(
                "(more: '{} {name} {prefix} {AFTER} {last}' goes on)",
                command.name
            ));
        }
        Ok(lines)
    }

    fn actors(&self, name: &str) -> Result<&TypeOperations, String> {
        let unknown = || render::unknown_type(name, self.types.keys().copied());
        self.types.get(name).ok_or_else(unknown)
    }
}

/// Makes a call that is given as JSON, and returns the reply as JSON. Any other word is the name of
/// a call without values.
async fn call(actors: &TypeOperations, at: ActorAddress<'_>, text: &str) -> Result<String, String> {
    let call = match json::parse(text) {
        Ok(value) => json::original(value).map_err(|why| render::error(&why))?,
        Err(_) if text.starts_with(char::is_alphabetic) => text.into(),
        Err(why) => {
            let why = format!(
                "nothing was done, the call is not JSON: {why}; see 'help call'; on the command \
                 line, put the JSON in single quotes"
            );
            return Err(render::error(&why));
        }
    };
    let id = at.id;
    match ((actors.call)(at, call).await, id) {
        (Ok(reply), _) => Ok(render::json(&reply)),
        (Err(Unanswered::Call(CallError::Answer(AnswerError::NotGiven))), _) => Ok("ok".into()),
        (Err(Unanswered::BadCall { reason, .. }), _) => Err(render::error(&reason)),
        (Err(Unanswered::Call(failure)), Some(id)) if failure.outcome() == Outcome::Unknown => {
            Err(render::error(&format!(
                "{failure}; with {ID} {id}, a retry counts only once"
            )))
        }
        (Err(Unanswered::Call(failure)), _) => Err(render::call_error(&failure)),
    }
}

/// Refuses a `leave` that would end the service, unless it is forced.
pub(super) fn check_leave(node: &Node, command: &ShellCommand) -> Result<(), String> {
    if command.option("--force").is_some() {
        return Ok(());
    }
    node.check_leave().map_err(|reason| render::error(&reason))
}
