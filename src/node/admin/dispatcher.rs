//! Carries out the requests of the admin socket, and those of the node's own shell.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use clap::ArgMatches;
use futures_util::future::BoxFuture;

use super::commands::reply::{CommandReply, CommandResult};
use super::erasure::member;
use super::error::AdminError;
use super::language::complete::complete;
use super::language::vocabulary::{ParsedLine, Vocabulary};
use super::previous_release;
use super::question::{Answer, Question};
use super::requests::{self, AdminReply, AdminRequest, AdminResponse, Invocation, NodeStatus};
use super::socket::listener::AdminSocket;
use super::socket::protocol::{NOT_UNDERSTOOD, encode};
use super::words::without_prompt;
use crate::log::warn;
use crate::node::Node;

/// The function of [`NodeBuilder::commands`](crate::NodeBuilder::commands).
pub(crate) type QuestionFn =
    Arc<dyn Fn(Node, Question) -> BoxFuture<'static, Answer> + Send + Sync>;

/// Runs a command of an `App`. The last argument is whether a person has typed it.
pub(crate) type OwnCommandFn = Arc<
    dyn Fn(Node, ArgMatches, bool) -> BoxFuture<'static, Result<Vec<String>, AdminError>>
        + Send
        + Sync,
>;

tokio::task_local! {
    /// While a [`QuestionFn`] runs: the last answer that [`Node::reply`] has given it, and the data
    /// of that answer. If the function passes the answer on, the shell gets the data.
    static LAST_REPLY: Cell<Option<(Answer, CommandReply)>>;
}

/// An application's additions to the built-in commands.
#[derive(Clone, Default)]
pub(crate) struct Dispatcher {
    pub(crate) vocabulary: Vocabulary,
    /// The function of each own command in the vocabulary.
    own: BTreeMap<String, OwnCommandFn>,
    /// Turns a line of another syntax into one of the shell's.
    pub(crate) translate: Option<fn(&str) -> Option<String>>,
    /// Gets each line first.
    pub(crate) function: Option<QuestionFn>,
}

impl Node {
    /// Executes a line with one of the built-in [commands](crate::guide::commands), as a shell
    /// does. An application can set a function of its own with
    /// [`NodeBuilder::commands`](crate::NodeBuilder::commands), and pass the other lines on to this
    /// one.
    pub async fn reply(&self, question: Question) -> Answer {
        Dispatcher::default().answer(self, question).await
    }

    /// Opens the admin socket, to which shells attach. If that fails, the node works without it.
    pub(in crate::node) fn open_admin_socket(&self, dispatcher: Arc<Dispatcher>) {
        let (Some(registry), Some(net)) = (&self.registry, self.shared.net().cloned()) else {
            return;
        };
        let (admin_socket, listener) = match AdminSocket::open(registry, self.name()) {
            Ok(open) => open,
            Err(error) => {
                return warn!(node = %self.name(), %error, "no shell can attach to this node, since its socket cannot be created in the data directory; fix that, and restart it");
            }
        };
        let _ = self.admin_socket.set(admin_socket);
        let admin_socket = Arc::clone(&self.admin_socket);
        let stopped = self.shutdown.stopped();
        let upgrade = self.downgrade();
        let handler = Arc::new(move |bytes: Vec<u8>| -> BoxFuture<'static, Vec<u8>> {
            let node = upgrade();
            let dispatcher = Arc::clone(&dispatcher);
            Box::pin(async move {
                match node {
                    Some(node) => dispatcher.serve(&node, bytes).await,
                    None => encode(&Answer::Err("error: this node is stopping".to_owned())),
                }
            })
        });
        tokio::spawn(async move {
            let Some(open) = admin_socket.get() else {
                return;
            };
            tokio::select! {
                () = open.serve(listener, handler, net) => {}
                _ = stopped => {}
            }
        });
    }

    /// A function that returns this node while it has another handle. It does not keep it running.
    fn downgrade(&self) -> impl Fn() -> Option<Self> + use<> {
        let Self {
            shared,
            transport,
            addr,
            registry,
            admin_socket,
            operations,
            shutdown,
        } = self.clone();
        let shutdown = Arc::downgrade(&shutdown);
        move || {
            Some(Self {
                shutdown: shutdown.upgrade()?,
                shared: Arc::clone(&shared),
                transport: Arc::clone(&transport),
                addr,
                registry: registry.clone(),
                admin_socket: Arc::clone(&admin_socket),
                operations: Arc::clone(&operations),
            })
        }
    }
}

impl Dispatcher {
    /// Adds a command of the application.
    pub(crate) fn add(&mut self, definition: clap::Command, run: OwnCommandFn) {
        let name = definition.get_name().to_owned();
        self.own.entry(name).or_insert(run);
        self.vocabulary.own.push(definition);
    }

    pub(super) fn respond<'a>(
        &'a self,
        node: &'a Node,
        request: AdminRequest,
    ) -> BoxFuture<'a, AdminResponse> {
        Box::pin(async move {
            Ok(match request {
                AdminRequest::Command(invocation) => {
                    AdminReply::Command(self.run(node, invocation).await?)
                }
                AdminRequest::Complete(line) => {
                    let words = self.answer(node, Question::Complete { line }).await;
                    AdminReply::Complete(words.map_err(AdminError::Verbatim)?)
                }
                AdminRequest::Status => AdminReply::Status(NodeStatus::from(&node.view())),
                AdminRequest::Query(query) => AdminReply::Query(query.answer(node).await?),
                AdminRequest::Transfer(request) => {
                    AdminReply::Transfer(node.transfer(request).await?)
                }
                AdminRequest::Erasure(request) => {
                    AdminReply::Erasure(member::serve(&node.shared, request).await?)
                }
            })
        })
    }

    /// Answers the bytes of one connection, in the form that they have.
    async fn serve(&self, node: &Node, bytes: Vec<u8>) -> Vec<u8> {
        if let Some(request) = requests::decode(&bytes) {
            drop(bytes);
            return requests::encode(&self.respond(node, request).await);
        }
        let Ok(question) = postcard::from_bytes(&bytes) else {
            return encode(&Answer::Err(NOT_UNDERSTOOD.to_owned()));
        };
        encode(&match previous_release::request(&question) {
            Some(Ok(request)) => previous_release::answer(self.respond(node, request).await),
            Some(Err(error)) => Err(error.to_string()),
            None => self.answer(node, question).await,
        })
    }

    async fn answer(&self, node: &Node, question: Question) -> Answer {
        if let Some(function) = &self.function {
            return function(node.clone(), question).await;
        }
        let (line, is_interactive) = match question {
            Question::Run { line, person } => (line, person),
            Question::Complete { line } => return Ok(complete(&self.vocabulary, node, &line).await),
        };
        let reply = self.run_line(node, &line, is_interactive).await;
        let reply = reply.map_err(|error| error.line())?;
        let answer = reply.answer();
        let _ = LAST_REPLY.try_with(|last| last.set(Some((answer.clone(), reply))));
        answer
    }

    async fn run(&self, node: &Node, invocation: Invocation) -> CommandResult {
        let Invocation {
            command,
            line,
            is_interactive: person,
        } = invocation;
        let Some(function) = &self.function else {
            return match command.filter(|_| !self.vocabulary.is_own(&line)) {
                Some(command) => command.run(node, person).await,
                None => self.run_line(node, &line, person).await,
            };
        };
        let asked = async {
            let answer = function(node.clone(), Question::Run { line, person }).await;
            match LAST_REPLY.with(Cell::take) {
                Some((given, reply)) if given == answer => Ok(reply),
                _ => answer
                    .map(CommandReply::Lines)
                    .map_err(AdminError::Verbatim),
            }
        };
        LAST_REPLY.scope(Cell::new(None), asked).await
    }

    async fn run_line(&self, node: &Node, line: &str, is_interactive: bool) -> CommandResult {
        let translated = self
            .translate
            .and_then(|translate| translate(without_prompt(line)));
        let lines = match self
            .vocabulary
            .parse(translated.as_deref().unwrap_or(line))?
        {
            ParsedLine::BuiltIn(command) => return command.run(node, is_interactive).await,
            ParsedLine::Own(matches) => {
                let run = &self.own[matches.subcommand_name().unwrap_or_default()];
                run(node.clone(), matches, is_interactive).await?
            }
            ParsedLine::Help(lines) => lines,
            ParsedLine::Nothing | ParsedLine::Quit => Vec::new(),
        };
        Ok(CommandReply::Lines(lines))
    }
}
