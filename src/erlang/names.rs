//! Routes a request from Erlang to its actor type or module. Each actor type and each module
//! appears as a registered process that lives as long as the listener.
//!
//! ```text
//!   gen_server:call({TYPE, Node}, {Key, Call})             an actor; {Key, Call, Id} with an id
//!   gen_server:call({MODULE, Node}, {Function, A, B})      a function
//!   rpc:call(Node, MODULE, Function, [A, B])               the same function
//!   rpc:call(Node, gen_server, call, [TYPE, {Key, Call}])  an actor, as `erl_call` reaches it
//! ```

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, ready};

use super::codec;
use super::exception::{Cause, Exception};
use super::handshake::Identity;
use super::rex;
use super::term::Term;
use crate::call::CallId;
use crate::error::Outcome;
use crate::node::Node;
use crate::protocol::engine::RequestKind;

/// The result of a request.
pub(super) type TermResult = Result<Term, Exception>;
/// A request that starts when it is first polled.
pub(super) type Work = BoxFuture<'static, TermResult>;

/// The names that every Erlang node has. The first is a process that answers `net_adm:ping`.
pub(super) const BUILT_IN: [&str; 3] = ["net_kernel", "erlang", "erpc"];

/// The serial in the pids of registered names. Spawned processes have greater serials.
const REGISTERED_SERIAL: u32 = 0;

/// The handler of an actor type. It receives the key, the id, the kind and the call.
type TypeHandler = dyn Fn(&Node, &str, Option<CallId>, RequestKind, Term) -> Work + Send + Sync;
/// The handler of a module. It receives the function's name and arguments.
type ModuleHandler = dyn Fn(Node, String, Vec<Term>) -> Work + Send + Sync;

/// The actor type, the module or the RPC server behind a registered name.
pub(super) enum Named {
    Type(Arc<TypeHandler>),
    Module(Arc<ModuleHandler>),
    /// The RPC server, which calls the functions of any module.
    Rex,
}

/// The index of a registered name, which is also the id in its pid.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct NameId(usize);

/// The registered names of one listener.
pub(super) struct RegisteredNames {
    pub(super) node: Node,
    pub(super) us: Identity,
    list: Vec<(String, Named)>,
}

impl RegisteredNames {
    pub(super) fn new(node: Node, us: Identity, mut list: Vec<(String, Named)>) -> Self {
        let ping = |_, function: String, _| {
            let yes = (function == "is_auth").then(|| Term::atom("yes"));
            ready(yes.ok_or_else(Exception::undefined)).boxed()
        };
        list.push((BUILT_IN[0].to_owned(), Named::Module(Arc::new(ping))));
        if list.iter().all(|(name, _)| name != rex::NAME) {
            list.push((rex::NAME.to_owned(), Named::Rex));
        }
        Self { node, us, list }
    }

    /// Resolves an atom or a pid to a registered name.
    pub(super) fn find(&self, process: &Term) -> Option<NameId> {
        let at = match codec::numbers_of(process) {
            Some([id, REGISTERED_SERIAL, creation]) if creation == self.us.creation => id as usize,
            _ => self.list.iter().position(|it| process.is_atom(&it.0))?,
        };
        (at < self.list.len()).then_some(NameId(at))
    }

    pub(super) fn is_rex(&self, NameId(at): NameId) -> bool {
        matches!(self.list[at].1, Named::Rex)
    }

    pub(super) fn pid(&self, NameId(at): NameId) -> Term {
        codec::pid(
            &self.us.name,
            [at as u32, REGISTERED_SERIAL, self.us.creation],
        )
    }

    /// Prepares a request that a process has sent to a name. Also returns the key, if the request
    /// is for an actor.
    pub(super) fn request(
        &self,
        NameId(at): NameId,
        kind: RequestKind,
        request: Term,
    ) -> (Option<String>, Work) {
        let (name, named) = &self.list[at];
        let apply = |(module, function, arguments)| {
            let work = self.apply(module, function, arguments);
            work.map(|end| end.map_err(Failed::into_exit)).boxed()
        };
        let dispatch = match named {
            Named::Type(dispatch) => dispatch,
            Named::Module(_) => {
                let mut elements = match request {
                    Term::Tuple(elements) if !elements.is_empty() => elements,
                    function => vec![function],
                };
                let function = elements.remove(0);
                return (None, apply((Term::atom(name), function, elements)));
            }
            Named::Rex => {
                let refuse = |wrong| ready(Err(wrong)).boxed();
                return (None, rex::parse(request).map_or_else(refuse, apply));
            }
        };
        match address(name, request) {
            Ok((key, id, call)) => {
                let (node, dispatch, own) = (self.node.clone(), Arc::clone(dispatch), key.clone());
                (
                    Some(key),
                    guarded(async move { dispatch(&node, &own, id, kind, call).await }),
                )
            }
            Err(wrong) => (None, ready(Err(wrong)).boxed()),
        }
    }

    /// Prepares `Module:Function(Arguments)`.
    pub(super) fn apply(
        &self,
        module: Term,
        function: Term,
        arguments: Vec<Term>,
    ) -> BoxFuture<'static, Result<Term, Failed>> {
        let named = self.list.iter().find(|it| module.is_atom(&it.0));
        let work = match (named, &function) {
            (Some((_, Named::Module(code))), Term::Atom(function)) => {
                let (node, code) = (self.node.clone(), Arc::clone(code));
                let (function, arguments) = (function.clone(), arguments.clone());
                guarded(async move { code(node, function, arguments).await })
            }
            (_, Term::Atom(function)) if module.is_atom("erlang") => {
                ready(self.built_in(function, &arguments)).boxed()
            }
            _ if module.is_atom("gen_server") && function.is_atom("call") => {
                self.call_actor(&arguments)
            }
            _ => ready(Err(Exception::undefined())).boxed(),
        };
        let failed = |exception: Exception| match exception.0 {
            Cause::Undefined => {
                let call = [
                    module,
                    function,
                    Term::List(arguments),
                    Term::List(Vec::new()),
                ];
                Failed::Undefined(Term::List(vec![Term::tuple(call)]))
            }
            Cause::Exit(_) | Cause::Unknown => Failed::With(exception),
        };
        work.map(|answer| answer.map_err(failed)).boxed()
    }

    /// Implements `gen_server:call/2` for the actor types, since `erl_call` calls only functions.
    fn call_actor(&self, arguments: &[Term]) -> Work {
        let [name, request] = arguments else {
            return ready(Err(Exception::undefined())).boxed();
        };
        let is_type = |NameId(at): &NameId| matches!(self.list[*at].1, Named::Type(_));
        match self.find(name).filter(is_type) {
            Some(name) => self.request(name, RequestKind::Call, request.clone()).1,
            None => ready(Err(Exception::exit(Term::atom("noproc")))).boxed(),
        }
    }

    /// Implements the functions of the module `erlang` that a peer uses to find our processes.
    fn built_in(&self, function: &str, arguments: &[Term]) -> TermResult {
        match (function, arguments) {
            ("node", []) => Ok(Term::atom(&self.us.name)),
            ("registered", []) => Ok(Term::List(
                self.list.iter().map(|it| Term::atom(&it.0)).collect(),
            )),
            ("whereis", [name @ Term::Atom(_)]) => Ok(self
                .find(name)
                .map_or(Term::atom("undefined"), |id| self.pid(id))),
            _ => Err(Exception::undefined()),
        }
    }
}

/// The ways in which a function can fail.
#[derive(Debug)]
pub(super) enum Failed {
    With(Exception),
    /// There is no such function. The term is the error's stack trace.
    Undefined(Term),
}

impl Failed {
    /// Converts the failure into the exit of the process that ran the function.
    pub(super) fn into_exit(self) -> Exception {
        match self {
            Self::With(exception) => exception,
            Self::Undefined(stack) => Exception::exit(Term::tuple([Term::atom("undef"), stack])),
        }
    }
}

/// Parses `{Key, Call}` or `{Key, Call, Id}`.
fn address(name: &str, request: Term) -> Result<(String, Option<CallId>, Term), Exception> {
    match request {
        Term::Tuple(mut elements) if matches!(elements.len(), 2 | 3) => {
            let id = elements.split_off(2).first().and_then(Term::id);
            Ok((elements[0].key()?, id, elements.remove(1)))
        }
        other => Err(Exception::bad_call(format_args!(
            "'{name}' takes {{Key, Call}} or {{Key, Call, Id}}, not {}",
            other.brief()
        ))),
    }
}

/// Runs application code in isolation. If the code panics or returns an invalid Erlang term, only
/// its own caller gets an error.
fn guarded(code: impl Future<Output = TermResult> + Send + 'static) -> Work {
    Box::pin(async move {
        let Ok(answer) = AssertUnwindSafe(code).catch_unwind().await else {
            let text = "the function that answers Erlang has panicked; see the log of the node";
            return Err(Exception::with_outcome(Outcome::Unknown, "crashed", text));
        };
        let (term, outcome) = match &answer {
            Ok(term) => (term, Outcome::Done),
            Err(Exception(Cause::Exit(reason))) => (reason, Outcome::Unknown),
            Err(_) => return answer,
        };
        let lost = |flaw| {
            let text = format!("the answer is not a valid Erlang term: {flaw}");
            Exception::with_outcome(outcome, "answer_lost", text)
        };
        term.check().map_err(lost).and(answer)
    })
}
