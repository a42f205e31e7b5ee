//! What may leave only when all keepers have a state, so that no other actor hears of a change that is lost:
//!
//! - The casts of a handler wait for the state that it left behind.
//! - A handler that is about to call another actor waits for the state that it began with.

use std::mem::take;

use tokio::sync::oneshot;

use crate::call::{Calls, Cast, read_outcome};
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};
use crate::protocol::engine::Engine;
use crate::protocol::types::{Epoch, Key};

/// The most handlers that wait in one part, or whose casts do. The casts of further ones are dropped, and their calls fail.
const HANDLERS_MAX: usize = 10_000;

/// The casts of one part.
#[derive(Default)]
pub(super) struct Casts {
    waiting: Vec<Unbacked>,
    ready: Vec<Cast>,
}

/// What waits until a version of an actor is backed up.
struct Unbacked {
    key: Key,
    gen_: Epoch,
    ver: u64,
    /// The casts of the handler that left this version behind.
    casts: Vec<Cast>,
    /// The handler that began with this version.
    port: Option<oneshot::Sender<()>>,
}

impl Casts {
    /// Keeps the casts of a handler. False if too many wait.
    pub(super) fn keep(&mut self, key: Key, gen_: Epoch, ver: u64, casts: Vec<Cast>) -> bool {
        let has_room = self.waiting.len() < HANDLERS_MAX;
        if has_room {
            let waiting = Unbacked {
                key,
                gen_,
                ver,
                casts,
                port: None,
            };
            self.waiting.push(waiting);
        }
        has_room
    }

    /// Tells a handler when this version of its actor is backed up. Drops the port if that is never known, or if too many wait.
    pub(super) fn wait(&mut self, key: Key, gen_: Epoch, ver: u64, port: oneshot::Sender<()>) {
        if self.waiting.len() < HANDLERS_MAX {
            self.waiting.push(Unbacked {
                key,
                gen_,
                ver,
                casts: Vec::new(),
                port: Some(port),
            });
        }
    }

    /// Whether none waits.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.ready.is_empty()
    }

    /// Whether some of an actor wait.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.waiting.iter().any(|waiting| waiting.key == *key)
    }

    /// Adds calls that leave with the next ones.
    pub(super) fn add_ready(&mut self, casts: impl Iterator<Item = Cast>) {
        self.ready.extend(casts);
    }

    /// Takes the casts that may leave, in their order. Drops those of actors that live elsewhere now: nobody knows whether the
    /// change was backed up. `leased`: whether this node may answer clients.
    pub(super) fn take_ready(&mut self, machine: &Engine, leased: bool) -> Vec<Cast> {
        let mut ready = take(&mut self.ready);
        self.waiting
            .retain_mut(|it| match machine.backed_up(&it.key, it.gen_) {
                Some(ver) if leased && ver >= it.ver => {
                    ready.append(&mut it.casts);
                    if let Some(port) = it.port.take() {
                        // The handler may have ended.
                        let _ = port.send(());
                    }
                    false
                }
                Some(_) => true,
                None => false,
            });
        ready
    }
}

/// Sends calls that nobody waits for, and logs those that fail, as far as the limit lets them pass.
pub(super) async fn send(calls: &dyn Calls, limit: &Throttle, casts: Vec<Cast>) {
    let begin = |Cast { key, request }| (calls.ask(key.borrowed(), request, None), key);
    let begun: Vec<_> = casts.into_iter().map(begin).collect();
    for (asked, key) in begun {
        let outcome = match asked {
            Ok(asked) => asked.outcome().await,
            Err(error) => Err(error),
        };
        let failed = outcome.and_then(|outcome| match outcome.is_empty() {
            true => Ok(()), // the handler gave no answer
            false => read_outcome(&outcome).map(drop),
        });
        if let Err(error) = failed
            && let Some(suppressed) = limit.pass()
        {
            let key = one_line(key.name());
            warn!(%key, suppressed, "a call that nobody waits for: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;
    use crate::protocol::types::{ClusterId, Kind, Member, NodeId};
    use crate::protocol::view::View;

    #[test]
    fn the_number_of_handlers_that_wait_is_limited() {
        let mut casts = Casts::default();
        let key = Key::new(Kind(1), "a");
        let kept = |casts: &mut Casts| casts.keep(key.clone(), Epoch(1), 1, Vec::new());
        let wait = |casts: &mut Casts| {
            let (port, backed_up) = oneshot::channel();
            casts.wait(key.clone(), Epoch(1), 1, port);
            backed_up
        };
        let mut waiting = wait(&mut casts);
        assert!((1..HANDLERS_MAX).all(|_| kept(&mut casts)));
        assert!(!kept(&mut casts));
        assert_eq!(wait(&mut casts).try_recv(), Err(TryRecvError::Closed));
        assert_eq!(waiting.try_recv(), Err(TryRecvError::Empty));
        // This node does not own the actor, so nobody knows whether the version was backed up.
        let me = Member::new(NodeId::new("a@h", 1), "h:1");
        let machine = Engine::new(me.id.clone(), View::alone(ClusterId(1), me), 1, 1, 0);
        assert!(casts.take_ready(&machine, true).is_empty());
        assert_eq!(waiting.try_recv(), Err(TryRecvError::Closed));
        assert!(kept(&mut casts));
    }
}
