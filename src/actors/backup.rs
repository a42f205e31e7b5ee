//! The backup of a player: its encoded state, the call that it wants later, and its memory of requests. The part writes it to the
//! keepers, and after a crash nothing else is left of the player.

use crate::call::{self, CallFailure, Operation, Version};
use crate::clock;
use crate::gen_server::NewTimer;
use crate::protocol::blob::{Blob, Raw};
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::growing::Later;
use crate::protocol::ring::{Ids, Known, RING_LEN, Ring, is_long};
use crate::protocol::snapshot::{Content, Snapshot, SnapshotRef, Timer};
use crate::protocol::types::Epoch;
use crate::wire;

/// The backup, as the part has it.
pub(super) struct Backup {
    ring: Ring,
    /// The encoded state. None if no call has succeeded since the player was created or deleted.
    pub(super) state: Option<Blob>,
    /// The call that the player wants later. Only a player with a state has one.
    pub(super) timer: Option<Box<Timer<Blob>>>,
    /// What a node of a later release has written beside the state.
    later: Later,
    /// Whether the player has got the call of its timer. Its next backup says so.
    has_fired: bool,
    /// The version, as the part will count it.
    pub(super) ver: u64,
    /// Whether the ring has requests that the part has not been told of. They changed nothing.
    is_ahead: bool,
}

/// The change that a request made to the state.
pub(super) enum Change {
    None,
    State(Blob),
    Deleted,
}

impl Backup {
    /// Decodes a backup. The backup of a new player is empty.
    pub(super) fn read(data: &[u8], ver: u64) -> Result<Self, String> {
        let Snapshot {
            ring,
            content,
            later,
        } = match data {
            [] => Snapshot::default(),
            data => wire::decode(data)?,
        };
        let (timer, state) = match content {
            Content::Nothing => (None, None),
            Content::State(state) => (None, Some(state)),
            Content::Timed(timer, state) => (Some(Box::new(timer)), Some(state)),
        };
        Ok(Self {
            ring,
            state,
            timer,
            later,
            has_fired: false,
            ver,
            is_ahead: false,
        })
    }

    /// The outcome of a request that was handled before. None if it must be handled now.
    pub(super) fn of_retry(&self, ids: Ids) -> Option<Ran> {
        match self.ring.judge(ids, Planted::NONE) {
            Known::New => None,
            Known::Replied(reply) => {
                let reply = Blob::from(reply);
                Some(Ran::Done { reply, data: None })
            }
            Known::Forgotten => Some(self.ring.has_failed(ids).map_or(Ran::Unknown, forgotten)),
        }
    }

    /// The version after a request that changes the state.
    pub(super) fn next_version(&self, gen_: Epoch) -> Version {
        Version {
            generation: gen_.0,
            number: self.ver + 1,
        }
    }

    /// The call of the timer, if its time had come at `now`.
    pub(super) fn due_call(&mut self, now: u64) -> Option<Blob> {
        let timer = self.timer.as_ref().filter(|timer| timer.due <= now);
        self.has_fired = timer.is_some();
        timer.map(|timer| timer.call.clone())
    }

    /// Ends the timer if its call is the one `asked`, which no handler gets any more.
    pub(super) fn skip_timer(&mut self, asked: &[u8]) {
        if let Some(Operation::Timer(now)) = Operation::read(asked) {
            self.due_call(now);
            self.end_timer();
        }
    }

    /// The handler gets the call of the timer now. Even if it fails, the next backup does not have the timer.
    pub(super) fn end_timer(&mut self) {
        if self.has_fired {
            self.timer = None;
        }
    }

    /// Remembers the reply and the new state. Returns the new backup if it must be written now.
    ///
    /// A request that changed nothing, and whose client gave no id, is remembered here alone, unless the player is about to
    /// `end`. The keepers need not know it: if the player moves, the node that asked sends the request again, and ignores the
    /// answer to the first copy. So it does no harm that both are carried out. For the same reason, a long reply to such a request is
    /// not remembered at all, and takes no memory.
    ///
    /// # Errors
    /// The backup would be too large; nothing changed.
    pub(super) fn write(
        &mut self,
        request: &Request,
        reply: &[u8],
        change: Change,
        new_timer: NewTimer,
        end: bool,
    ) -> Result<Option<Blob>, String> {
        let timer = match new_timer {
            NewTimer::Is(timer) if timer != self.timer => Some(timer),
            NewTimer::Is(_) | NewTimer::Same => None,
        };
        // If the handler was not reached, the timer stays.
        self.has_fired &= self.timer.is_none();
        let is_timed_anew = timer.is_some() || self.has_fired;
        let is_read = matches!(change, Change::None) && !request.once && !is_timed_anew;
        let is_remembered = request.has_id() && !(is_read && is_long(reply.len()));
        let has_news = is_remembered || is_timed_anew || end && self.is_ahead;
        let (state, lasts) = match change {
            Change::None if !has_news => return Ok(None),
            Change::None => (self.state.clone(), request.once || is_timed_anew || end),
            Change::State(state) => (Some(state), true),
            Change::Deleted => (None, true),
        };
        let of_state = state.as_ref().map_or(0, |state| state.len());
        let timer = timer.unwrap_or_else(|| self.timer.clone());
        let of_timer = timer.as_ref().map_or(0, |timer| timer.call.len());
        let of_reply = if is_remembered { reply.len() } else { 0 };
        let of_ring = self.ring.weight_with(of_reply);
        wire::check_length(of_state + of_timer + of_ring + self.later.len())?;
        if self.ring.is_aging() {
            self.ring.pass(clock::now_ms());
        }
        if is_remembered {
            self.ring.remember(request.ids(), reply, RING_LEN);
        }
        self.timer = timer.filter(|_| state.is_some());
        if state.is_none() {
            self.later = Later::default();
        }
        self.state = state;
        self.is_ahead = !lasts;
        if !lasts {
            return Ok(None);
        }
        self.ver += 1;
        self.has_fired = false;
        self.encode(&self.ring).map(Some)
    }

    /// Encodes the backup, with this memory of requests.
    fn encode(&self, ring: &Ring) -> Result<Blob, String> {
        let content = match (&self.state, &self.timer) {
            (None, _) => Content::Nothing,
            (Some(state), None) => Content::State(Raw(state)),
            (Some(state), Some(timer)) => {
                let timer = Timer {
                    due: timer.due,
                    after: timer.after,
                    call: Raw(&timer.call),
                    later: timer.later.clone(),
                };
                Content::Timed(timer, Raw(state))
            }
        };
        let later = &self.later;
        wire::encode(&SnapshotRef {
            content,
            ring,
            later,
        })
    }

    /// The encoded backup with its version, if it remembers requests that the part has not been told of, or ids whose time may be
    /// over: a player at rest may never be asked again, and must not keep them for ever.
    pub(super) fn last_words(&self) -> Option<(Blob, u64)> {
        if self.ring.is_aging() {
            let mut ring = self.ring.clone();
            ring.pass(clock::now_ms());
            return Some((self.encode(&ring).ok()?, self.ver));
        }
        let news = self.is_ahead.then(|| self.encode(&self.ring).ok());
        Some((news.flatten()?, self.ver))
    }
}

/// The outcome of a retry whose reply is forgotten. The player knows that the call is over, so the client need not ask again.
fn forgotten(has_failed: bool) -> Ran {
    let reply = match has_failed {
        true => CallFailure::Failed("the reason is forgotten, many calls came since".to_owned()),
        false => CallFailure::Forgotten,
    };
    let reply = call::failed(&reply);
    Ran::Done { reply, data: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::CallError;
    use crate::protocol::delta::Delta;
    use crate::protocol::ring::Issuer;
    use crate::protocol::types::{NodeId, RequestId};

    /// Remembers a request with this id of a client, which changes the state.
    fn note(backup: &mut Backup, id: u128, reply: &[u8]) -> Request {
        let request = call::of_encoded(RequestId(id), b"");
        let change = Change::State(Blob::from(&id.to_le_bytes()));
        let written = backup.write(&request, reply, change, NewTimer::Same, false);
        assert!(written.is_ok_and(|data| data.is_some()));
        request
    }

    /// The backup of a player that has forgotten the replies to its first two requests, and these requests.
    fn called_often() -> (Backup, [Request; 2]) {
        let mut backup = Backup::read(&[], 0).expect("it is new");
        let answer = call::answered(&5).expect("it is written");
        let failure = call::failed(&CallFailure::Failed("no stock".to_owned()));
        let first = [(1, &answer), (2, &failure)].map(|(id, reply)| note(&mut backup, id, reply));
        for id in 3..100 {
            note(&mut backup, id, &answer);
        }
        (backup, first)
    }

    #[test]
    fn a_retry_whose_reply_is_forgotten_hears_how_the_call_ended() {
        let (backup, first) = called_often();
        let [answered, failed] = first.map(|request| {
            let ids = request.ids();
            assert_eq!(backup.ring.judge(ids, Planted::NONE), Known::Forgotten);
            let Some(Ran::Done { reply, data: None }) = backup.of_retry(ids) else {
                panic!("the player knows its end");
            };
            call::read_outcome(&reply).map(<[u8]>::to_vec)
        });
        assert!(matches!(answered, Err(CallError::Answer(_))));
        assert!(matches!(failed, Err(CallError::Failed(_))));
    }

    #[test]
    fn a_player_forgets_the_ids_of_clients_with_time_also_when_it_goes_to_rest() {
        let (mut backup, [request, _]) = called_often();
        // As if its latest call had been long ago.
        backup.ring.pass(1);
        let (data, ver) = backup.last_words().expect("there is something to forget");
        let mut rested = Backup::read(&data, ver).expect("it is whole");
        assert_eq!((ver, rested.ring.is_aging()), (99, false));
        let mut awake = backup.ring.clone();
        assert!(awake.is_aging());
        awake.pass(clock::now_ms());
        assert_eq!(awake, rested.ring);
        // The entries stay, so only they tell of a retry now.
        let known = rested.ring.judge(request.ids(), Planted::NONE);
        assert_eq!(known, Known::New);
        note(&mut rested, 100, b"");
        assert!(rested.ring.is_aging(), "the 33rd reply from the end");
    }

    #[test]
    fn a_long_reply_to_a_read_takes_no_memory() {
        let (mut backup, _) = called_often();
        let request = Request {
            id: Some(RequestId(1_000)),
            ..call::without_id(b"")
        };
        let before = backup.ring.clone();
        let mut read = |len| {
            let reply = vec![0; len];
            let written = backup.write(&request, &reply, Change::None, NewTimer::Same, false);
            assert_eq!(written, Ok(None));
            backup.ring == before
        };
        let short = (1..).take_while(|len| !is_long(*len)).last();
        let short = short.expect("some replies are short");
        assert!(read(short + 1));
        assert!(!read(short));
    }

    #[test]
    fn one_changed_letter_of_a_megabyte_costs_a_kilobyte_whoever_calls() {
        let mut backup = Backup::read(&[], 0).expect("it is new");
        let mut text: Vec<u8> = (0..250_000_u32)
            .flat_map(|n| n.wrapping_mul(0x9e37_79b9).to_le_bytes())
            .collect();
        let (mut before, mut issuer) = (None, Issuer::new(&NodeId::new("a@h", 1), 0));
        for n in 0..100 {
            text[n * 9_999] ^= 1;
            let mut request = match n % 2 {
                0 => call::without_id(b""),
                _ => call::of_encoded(RequestId(n as u128), b""),
            };
            // Of the clients of another node.
            request.id = (n % 4 < 2).then(|| issuer.issue());
            let timer = Timer::new(n as u64, 1, Blob::EMPTY);
            let (state, timer) = (Blob::from(&text[..]), NewTimer::Is(Some(Box::new(timer))));
            let written = backup.write(&request, b"reply", Change::State(state), timer, false);
            let data = written.expect("it has room").expect("it has changed");
            if let Some(before) = before.replace(data.clone()) {
                let sent = Delta::between(&before, &data).len();
                assert!(sent < 1_500, "{sent} bytes for call {n}");
            }
        }
    }

    #[test]
    fn what_a_later_release_has_added_to_a_state_stays_until_the_state_ends() {
        let mut backup = Backup::read(&[], 0).expect("it is new");
        note(&mut backup, 1, b"");
        let data = backup.encode(&backup.ring).expect("it has room");
        let added = [&data, &b"more timers"[..]].concat();
        let mut backup = Backup::read(&added, 1).expect("it is whole");
        note(&mut backup, 2, b"");
        let written = backup.encode(&backup.ring).expect("it has room");
        assert!(written.ends_with(b"more timers"));
        let request = call::without_id(b"");
        let deleted = backup.write(&request, b"", Change::Deleted, NewTimer::Same, false);
        let written = deleted.expect("it has room").expect("it has changed");
        assert!(!written.ends_with(b"more timers"));
    }

    #[test]
    fn a_deleted_player_still_knows_what_clients_asked() {
        let (mut backup, first) = called_often();
        let request = call::without_id(b"");
        let deleted = backup.write(&request, b"", Change::Deleted, NewTimer::Same, false);
        assert!(deleted.is_ok_and(|data| data.is_some()));
        assert!(first.iter().all(|it| backup.of_retry(it.ids()).is_some()));
    }
}
