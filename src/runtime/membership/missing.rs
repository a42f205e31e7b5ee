//! Carries out `forget` for missing members, and publishes and persists their list.

use crate::protocol::membership::{CommandFailure, Effect, Input, Status};
use crate::protocol::types::NodeName;
use crate::util::clock;

use super::{MembersActor, MembersState, is_refused};

impl MembersActor {
    /// Gives the state machine a `forget`, and returns the effects. The machine may no longer know
    /// a lost member. It then refuses without a change, and gets the command without that name.
    pub(super) fn forget(&self, s: &mut MembersState, all: &[NodeName], token: u64) -> Vec<Effect> {
        let mut names = all.to_vec();
        loop {
            let mut effects = self.effects(
                s,
                Input::Forget {
                    names: names.clone(),
                    token,
                },
            );
            let count = names.len();
            effects.retain(|effect| match effect {
                Effect::Answer {
                    result: Err(CommandFailure::Unknown(unknown)),
                    ..
                } if s.missing.is_listed(unknown) => {
                    names.retain(|name| name != unknown);
                    false
                }
                _ => true,
            });
            if names.len() == count {
                if !is_refused(&effects, token) {
                    s.missing.forget(all);
                }
                return effects;
            }
            self.carry_out(s, effects);
        }
    }

    pub(super) fn publish_missing(&self, s: &mut MembersState, status: Status) {
        if status == Status::Serving {
            s.missing.settle(clock::now_ms());
        }
        if s.recorded_lost != *s.missing.report() {
            self.write_record(s);
        }
        self.shared.members.set_shortfall(s.missing.shortfall());
    }
}
