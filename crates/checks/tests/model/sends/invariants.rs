//! What must hold in each state of the model of sends.

use super::*;

impl Actor {
    /// How often a send may have reached the handler of its receiver.
    pub(super) fn tries(&self, id: u8) -> usize {
        1 + self.retried.iter().filter(|other| **other == id).count()
    }
}

impl State {
    /// Whether a send is accepted at most once, and handled at most once for each try.
    pub(super) fn has_each_effect_once(&self) -> bool {
        self.actors.iter().all(|Actor { handled, .. }| {
            handled.iter().all(|(id, _)| {
                let outcomes = handled.iter().filter(|(other, _)| other == id);
                outcomes.clone().count() <= self.actors[SENDER].tries(*id)
                    && outcomes.filter(|(_, is_accepted)| *is_accepted).count() <= 1
            })
        })
    }

    /// Whether each dead letter is the only copy of its send, and each try of that was refused.
    pub(super) fn has_true_dead_letters(&self) -> bool {
        let [sender, receiver] = &self.actors;
        sender.failed.iter().all(|send| {
            let id = send.call[0];
            let copies = sender.send_state.outbox.iter().chain(&sender.failed);
            let refusals = receiver.handled.iter().filter(|call| **call == (id, false));
            copies.filter(|other| other.call == send.call).count() == 1
                && refusals.count() == sender.tries(id)
        })
    }

    pub(super) fn has_cause_of_each_effect(&self) -> bool {
        let [sender, receiver] = &self.actors;
        let was_sent = |(id, _): &(u8, bool)| sender.sent.contains(id);
        let was_refused = |(id, _): &(u8, bool)| {
            receiver.handled.contains(&(*id, false)) || (*id, sender.result.is_some()) == (1, true)
        };
        receiver.handled.iter().all(was_sent) && sender.handled.iter().all(was_refused)
    }

    pub(super) fn delivers_while_paused(&self) -> bool {
        let mut open = self.nodes.iter().flat_map(|node| &node.open);
        self.actors[SENDER].send_state.is_paused
            && open.any(|(_, request, _)| matches!(request, SendRequest::Deliver(_)))
    }

    pub(super) fn has_true_result(&self) -> bool {
        let [sender, receiver] = &self.actors;
        let first = receiver.handled.iter().find(|it| it.0 == 1);
        sender.result.is_none() || sender.result == first.map(|it| it.1.into())
    }

    /// The sender refuses its other call only as a poison message.
    pub(super) fn has_each_send(&self, wants_result: bool) -> bool {
        let [sender, receiver] = &self.actors;
        sender.sent.iter().all(|id| {
            let mut kept = sender.send_state.outbox.iter().chain(&sender.failed);
            kept.any(|send| send.call[0] == *id)
                || receiver.handled.contains(&(*id, true)) && !(wants_result && *id == 1)
                || sender.handled.iter().any(|(other, _)| other == id)
        })
    }
}
