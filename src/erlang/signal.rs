//! Parses and builds the distribution frames that follow the handshake. A frame has a control
//! tuple, which begins with an opcode, and optionally one more term. An empty frame is a tick
//! (keepalive).

use super::codec::{self, TermReader};
use super::handshake::Flags;
use super::rex;
use super::term::{OpaqueKind, Term};

/// The first byte of a frame without an atom cache.
const PASS_THROUGH: u8 = 112;

const LINK: i128 = 1;
const SEND: i128 = 2;
const EXIT: i128 = 3;
const SEND_TO_NAME: i128 = 6;
const MONITOR: i128 = 19;
const DOWN: i128 = 21;
const SEND_FROM: i128 = 22;
const SPAWN: i128 = 29;
const SPAWNED: i128 = 31;
const SEND_TO_ALIAS: i128 = 33;
const UNLINK: i128 = 35;
const UNLINKED: i128 = 36;
const ALTERNATE_ACTION: i128 = 37;
// These signals end with a `seq_trace` token, which we ignore.
const TRACED_SEND: i128 = 12;
const TRACED_SEND_TO_NAME: i128 = 16;
const TRACED_SEND_FROM: i128 = 23;
const TRACED_SPAWN: i128 = 30;

/// The flag of [`ALTERNATE_ACTION`] that marks the receiver as an alias.
const TO_ALIAS: i128 = 4;

/// A signal from a peer. An optional term is `None` if it exceeds our size or depth limit.
#[derive(PartialEq, Debug)]
pub(super) enum Incoming {
    Tick,
    /// `gen_server:call` or a plain message to `rex`, or with no caller `gen_server:cast`. The
    /// receiver is a name or a pid.
    Request {
        from: Term,
        to: Term,
        caller: Option<ErlangCaller>,
        request: Option<Term>,
    },
    /// A system message of the module `sys`. `gen_server:stop` sends one, too.
    System {
        to: Term,
        caller: ErlangCaller,
    },
    /// `rpc:sbcast`, which asks `rex` to forward a plain message to a name.
    Forward {
        from: Term,
        name: Term,
    },
    Spawn(Spawn),
    /// A monitor or a link, for a name or a pid.
    Watch {
        of: Term,
        watcher: Watcher,
    },
    Unlink {
        id: Term,
        from: Term,
        to: Term,
    },
    /// Other plain messages, exits, demonitors, and signals that later releases add.
    Ignored,
}

/// A process that waits for `{Tag, Reply}`, in `gen_server:call` or after a message to `rex`.
#[derive(PartialEq, Debug)]
pub(super) struct ErlangCaller {
    pid: Term,
    tag: Term,
}

/// A spawn request. `rpc` and `erpc` also make their calls this way.
#[derive(PartialEq, Debug)]
pub(super) struct Spawn {
    id: Term,
    parent: Term,
    links: bool,
    monitors: bool,
    pub(super) module: Term,
    pub(super) function: Term,
    pub(super) arguments: Option<Vec<Term>>,
}

/// A process that links to or monitors another one.
#[derive(PartialEq, Debug)]
pub(super) struct Watcher {
    pid: Term,
    /// None for a link.
    monitor: Option<Term>,
}

/// Parses a frame, which may be truncated. None if the frame is invalid.
pub(super) fn read(frame: &[u8]) -> Option<Incoming> {
    if frame.is_empty() {
        return Some(Incoming::Tick);
    }
    let mut reader = TermReader(frame.strip_prefix(&[PASS_THROUGH])?);
    let Term::Tuple(control) = reader.whole()? else {
        return None;
    };
    let (Term::Integer(number), fields) = control.split_first()? else {
        return None;
    };
    Some(match (*number, fields) {
        (SEND | TRACED_SEND | SEND_FROM | TRACED_SEND_FROM, [from, to, ..])
        | (SEND_TO_NAME | TRACED_SEND_TO_NAME, [from, _, to, ..]) => {
            let request = read_request(from, to, TermReader(reader.0));
            let request = request.or_else(|| read_for_rex(from, to, reader.0));
            request.unwrap_or(Incoming::Ignored)
        }
        (SPAWN | TRACED_SPAWN, fields) => Incoming::Spawn(read_spawn(fields, reader)?),
        (LINK, [pid, of]) => watch(pid, of, None),
        (MONITOR, [pid, of, monitor]) => watch(pid, of, Some(monitor)),
        (UNLINK, [id, from, to]) => {
            let [id, from, to] = [id, from, to].map(Term::clone);
            Incoming::Unlink { id, from, to }
        }
        _ => Incoming::Ignored,
    })
}

/// Parses `{'$gen_call', {Pid, Tag}, Request}` or `{'$gen_cast', Request}` element by element, so
/// that we know the caller even if the request is too large.
fn read_request(from: &Term, to: &Term, mut reader: TermReader<'_>) -> Option<Incoming> {
    let caller = match (reader.whole_tuple()?, reader.element()?) {
        (2, label) if label.is_atom("$gen_cast") => None,
        (3, label) if label.is_atom("$gen_call") || label.is_atom("system") => {
            let Term::Tuple(caller) = reader.element()? else {
                return None;
            };
            let [pid, tag] = caller.try_into().ok()?;
            let caller = ErlangCaller { pid, tag };
            if label.is_atom("system") {
                let to = to.clone();
                return Some(Incoming::System { to, caller });
            }
            Some(caller)
        }
        _ => return None,
    };
    Some(Incoming::Request {
        from: from.clone(),
        to: to.clone(),
        caller,
        request: reader.element(),
    })
}

/// Parses a plain message to `rex`, which should be `{Pid, Request}`. The sender of any other
/// message gets the error as its reply.
fn read_for_rex(from: &Term, to: &Term, message: &[u8]) -> Option<Incoming> {
    if !to.is_atom(rex::NAME) {
        return None;
    }
    let mut reader = TermReader(message);
    let first = reader.whole_tuple().filter(|count| *count == 2);
    let first = first.and_then(|_| reader.element());
    let (pid, request) = match first.filter(|it| it.is(OpaqueKind::Pid)) {
        Some(pid) => match forwarded_to(TermReader(reader.0)) {
            Some(name) => return Some(Incoming::Forward { from: pid, name }),
            None => (pid, reader.element()),
        },
        None if from.is(OpaqueKind::Pid) => (from.clone(), TermReader(message).whole()),
        None => return None,
    };
    let tag = Term::atom(rex::NAME);
    Some(Incoming::Request {
        from: from.clone(),
        to: to.clone(),
        caller: Some(ErlangCaller { pid, tag }),
        request,
    })
}

/// The name in `{sbcast, Name, Message}` or `{send, Name, Message}`.
fn forwarded_to(mut reader: TermReader<'_>) -> Option<Term> {
    let (count, label) = (reader.tuple()?, reader.element()?);
    (count == 3 && (label.is_atom("sbcast") || label.is_atom("send"))).then(|| reader.element())?
}

fn read_spawn(fields: &[Term], mut reader: TermReader<'_>) -> Option<Spawn> {
    let [id, parent, _leader, Term::Tuple(code), options, ..] = fields else {
        return None;
    };
    let ([module, function, _arity], Term::List(options)) = (&code[..], options) else {
        return None;
    };
    let has = |name| {
        options.iter().any(|option| match option {
            Term::Tuple(pair) => pair.first().is_some_and(|it| it.is_atom(name)),
            option => option.is_atom(name),
        })
    };
    Some(Spawn {
        id: id.clone(),
        parent: parent.clone(),
        links: has("link"),
        monitors: has("monitor"),
        module: module.clone(),
        function: function.clone(),
        arguments: match reader.whole() {
            Some(Term::List(arguments)) => Some(arguments),
            _ => None,
        },
    })
}

fn watch(pid: &Term, of: &Term, monitor: Option<&Term>) -> Incoming {
    let (pid, of, monitor) = (pid.clone(), of.clone(), monitor.cloned());
    let watcher = Watcher { pid, monitor };
    Incoming::Watch { of, watcher }
}

impl ErlangCaller {
    /// Whether it has sent a plain message to `rex`, as C programs do.
    pub(super) fn is_plain(&self) -> bool {
        self.tag.is_atom(rex::NAME)
    }

    /// The monitor in `Monitor` or `[_ | Monitor]`. The tag of `multi_call` in OTP 25 has none.
    fn monitor(&self) -> Option<Term> {
        let end =
            codec::head_and_tail(&self.tag).map_or_else(|| self.tag.clone(), |(_, tail)| tail);
        end.is(OpaqueKind::Reference).then_some(end)
    }

    /// The alias in `[alias | Alias]` or `[[alias | Alias] | _]`.
    fn alias(&self) -> Option<Term> {
        let (head, tail) = codec::head_and_tail(&self.tag)?;
        let (label, alias) = codec::head_and_tail(&head).unwrap_or((head, tail));
        (label.is_atom("alias") && alias.is(OpaqueKind::Reference)).then_some(alias)
    }
}

impl Spawn {
    /// Returns one watcher for each link or monitor that the parent asked for.
    pub(super) fn watchers(&self) -> Vec<Watcher> {
        let link = self.links.then_some(None);
        let monitor = self.monitors.then(|| Some(self.id.clone()));
        let watcher = |monitor| {
            let pid = self.parent.clone();
            Watcher { pid, monitor }
        };
        link.into_iter().chain(monitor).map(watcher).collect()
    }
}

/// The send buffer for one peer.
#[derive(Debug)]
pub(super) struct OutgoingSignals {
    peer: Flags,
    bytes: Vec<u8>,
}

impl OutgoingSignals {
    pub(super) fn new(peer: Flags) -> Self {
        let bytes = Vec::new();
        Self { peer, bytes }
    }

    pub(super) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    pub(super) fn tick(&mut self) {
        self.bytes.extend([0; 4]);
    }

    /// Replies to a call. The reply goes to the alias if there is one, so a caller that has timed
    /// out never sees it.
    pub(super) fn reply(&mut self, server: Term, caller: ErlangCaller, answer: Term) {
        let (number, fields) = match caller.alias() {
            Some(alias) if self.peer.has(Flags::ALTERNATE_ACTION) => (
                ALTERNATE_ACTION,
                vec![Term::Integer(TO_ALIAS), server, alias],
            ),
            Some(alias) if self.peer.has(Flags::ALIAS) => (SEND_TO_ALIAS, vec![server, alias]),
            _ => (SEND, vec![Term::atom(""), caller.pid]),
        };
        self.frame(number, fields, Some(Term::tuple([caller.tag, answer])));
    }

    /// Fails a call. An Erlang caller learns of a crash through its monitor, so this sends `DOWN`.
    /// If we do not know the monitor, the reply is `{error, Reason}`.
    pub(super) fn fail(&mut self, called: Term, server: Term, caller: ErlangCaller, reason: Term) {
        match caller.monitor() {
            Some(monitor) => self.frame(DOWN, [called, caller.pid, monitor, reason], None),
            None => self.reply(server, caller, Term::tuple([Term::atom("error"), reason])),
        }
    }

    /// Answers a [`Incoming::Forward`]: no process of this node takes plain messages.
    pub(super) fn not_forwarded(&mut self, node: &str, to: Term, name: Term) {
        let reason = Term::tuple([Term::atom("nonexisting_name"), name]);
        let reply = Term::tuple([Term::atom(rex::NAME), Term::atom(node), reason]);
        self.frame(SEND, [Term::atom(""), to], Some(reply));
    }

    /// Sends the parent the pid of its new process, or an atom with the reason why the spawn
    /// failed.
    pub(super) fn spawned(&mut self, spawn: &Spawn, result: Term) {
        let is_there = result.is(OpaqueKind::Pid);
        let flags =
            i128::from(is_there && spawn.links) | i128::from(is_there && spawn.monitors) << 1;
        let (id, parent) = (spawn.id.clone(), spawn.parent.clone());
        self.frame(SPAWNED, [id, parent, Term::Integer(flags), result], None);
    }

    /// Notifies a watcher that a process has ended.
    pub(super) fn ended(&mut self, process: Term, watcher: Watcher, reason: Term) {
        match watcher.monitor {
            Some(monitor) => self.frame(DOWN, [process, watcher.pid, monitor, reason], None),
            None => self.frame(EXIT, [process, watcher.pid, reason], None),
        }
    }

    pub(super) fn unlinked(&mut self, id: Term, ours: Term, theirs: Term) {
        self.frame(UNLINKED, [id, ours, theirs], None);
    }

    fn frame(&mut self, number: i128, fields: impl IntoIterator<Item = Term>, more: Option<Term>) {
        let control = Term::tuple([Term::Integer(number)].into_iter().chain(fields));
        let start = self.bytes.len();
        self.bytes.extend([0, 0, 0, 0, PASS_THROUGH]);
        for term in [control].into_iter().chain(more) {
            codec::write_whole(&term, &mut self.bytes);
        }
        let length = (self.bytes.len() - start - 4) as u32;
        self.bytes[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }
}
