//! Pending operator commands and their timeouts. A command is removed only when it is answered, so
//! it gets exactly one answer.

use super::facts::{Facts, TIMEOUT_HEARTBEATS};
use super::interface::{CommandFailure, Effect, answer};
use crate::types::Millis;

/// The most pending commands. Further ones fail at once, with `NoAnswer` or `Overtaken`.
const COMMANDS_MAX: usize = 64;

/// The pending commands of one kind, oldest first. Each has an argument of type `T`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PendingCommands<T>(Vec<PendingCommand<T>>);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PendingCommand<T> {
    pub(super) about: T,
    token: u64,
    until: Millis,
}

impl<T> PendingCommand<T> {
    pub(super) fn is_late(&self, now: Millis) -> bool {
        self.until <= now
    }
}

impl<T> Default for PendingCommands<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> PendingCommands<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= COMMANDS_MAX
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PendingCommand<T>> {
        self.0.iter()
    }

    pub(super) fn push(&mut self, facts: &Facts, about: T, token: u64) {
        let until = facts.now + facts.heartbeats(TIMEOUT_HEARTBEATS);
        self.0.push(PendingCommand {
            about,
            token,
            until,
        });
    }

    /// Answers and removes the commands that match.
    pub(super) fn answer(
        &mut self,
        matches: impl Fn(&PendingCommand<T>) -> bool,
        result: &Result<(), CommandFailure>,
        out: &mut Vec<Effect>,
    ) {
        let done = self.0.extract_if(.., |command| matches(command));
        out.extend(done.map(|command| answer(command.token, result.clone())));
    }
}
