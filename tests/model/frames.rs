//! Copies and their acknowledgements in frames, as the program sends them: the outboxes and the counting are those that ship.
//!
//! The model has one key, so that a frame has at most one copy. Everything else goes as a message of its own. A frame arrives once
//! or never: where it came twice, the second would be acknowledged under a number that nobody waits for.

use std::convert::Infallible;
use std::mem::take;

use statekeeper::protocol::engine::{Copied, Effect, Engine, Msg};
use statekeeper::protocol::part::{Copies, FRAME_BYTES, FrameWriter, Head, Out, Read, Taken};
use statekeeper::protocol::types::{Epoch, Key};

use super::net::*;
use super::world::*;

/// More ticks than a frame may be in flight.
const TICKS_MAX: usize = 100;

/// A frame as the network of the model keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Frame {
    number: u8,
    taken: Option<Receipt>,
    copy: Option<Copy>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
struct Copy {
    is_hold: bool,
    at: Version,
    val: Val,
}

/// The acknowledgement of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
struct Receipt {
    number: u8,
    copies: Kept,
}

/// What became of the copy in a frame.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
enum Kept {
    Void,
    All,
    Except,
}

impl Receipt {
    fn of(taken: &Taken) -> Self {
        let copies = match &taken.copies {
            Copies::Void => Kept::Void,
            Copies::Kept { except } if except.is_empty() => Kept::All,
            Copies::Kept { .. } => Kept::Except,
        };
        let number = taken.number as u8;
        Self { number, copies }
    }

    fn taken(self) -> Taken {
        let kept = |except| Copies::Kept { except };
        let copies = match self.copies {
            Kept::Void => Copies::Void,
            Kept::All => kept(Vec::new()),
            Kept::Except => kept(vec![0]),
        };
        let number = self.number.into();
        Taken { number, copies }
    }
}

/// A frame that is being filled: it has room for one copy.
#[derive(Default)]
struct Page(Option<Copy>);

impl FrameWriter for Page {
    fn push(&mut self, msg: &Msg) {
        panic!("the model sends this as a message of its own: {msg:?}");
    }

    fn copy(&mut self, _: &Key, copied: Copied<'_>) {
        self.0 = Some(Copy {
            is_hold: copied.is_hold,
            at: Version::of(copied.gen_, copied.ver),
            val: Val::decode(copied.data),
        });
    }

    fn len(&self) -> usize {
        self.0.map_or(0, |_| FRAME_BYTES)
    }
}

impl Node {
    /// Takes in a frame.
    pub(super) fn take_in(
        &mut self,
        leased: bool,
        from: u8,
        epoch: u8,
        frame: Frame,
    ) -> Vec<Effect> {
        let Frame {
            number,
            taken,
            copy,
        } = frame;
        let head = Head {
            epoch: Epoch(epoch.into()),
            number: number.into(),
            taken: taken.map(Receipt::taken),
        };
        let data = copy.map(|copy| copy.val.encode());
        let copied = copy.zip(data.as_ref()).map(|(copy, data)| Copied {
            is_hold: copy.is_hold,
            gen_: Epoch(copy.at.gen_.into()),
            ver: copy.at.ver.into(),
            data,
        });
        let read = copied.map(|copied| Ok::<_, Infallible>(Read::Copy(KEY.borrowed(), copied)));
        self.feed(|engine, out| {
            let Ok(()) = engine.take_in(leased, &id(from), head, read, out);
        })
    }

    /// Runs the part with its outboxes. Returns the effects, but for the copies: these are in the outboxes.
    pub(super) fn feed(&mut self, feed: impl FnOnce(&mut Engine, &mut Out)) -> Vec<Effect> {
        let mut out = Out {
            exchange: take(&mut self.exchange),
            ..Out::default()
        };
        feed(&mut self.engine, &mut out);
        self.exchange = out.exchange;
        let answers = out.answers.into_iter();
        let answers = answers.map(|(token, answer)| Effect::Answer { token, answer });
        out.effects.into_iter().chain(answers).collect()
    }

    /// The next frame to a peer.
    fn frame(&mut self, to: u8) -> Option<Frame> {
        let mut page = Page::default();
        let outbox = self.exchange.outbox(&id(to));
        let head = outbox.fill(&id(to), &self.engine, true, &mut page)?;
        Some(Frame {
            number: head.number as u8,
            taken: head.taken.as_ref().map(Receipt::of),
            copy: page.0,
        })
    }

    /// Time passes, until the frame in flight is given up. False if there is none.
    fn give_up(&mut self, to: u8) -> bool {
        let outbox = self.exchange.outbox(&id(to));
        (0..TICKS_MAX).any(|_| outbox.tick())
    }

    /// Whether a frame to that peer is in flight.
    pub(super) fn may_give_up(&self, to: u8) -> bool {
        self.clone().give_up(to)
    }
}

impl Cfg {
    /// A node sends a peer the frames that are ready.
    pub(super) fn send_frames(&self, w: &mut World, from: u8, to: u8) {
        let Some(epoch) = w.node(from).map(Node::epoch) else {
            return;
        };
        loop {
            let mut frame = None;
            w.change(from, |node| {
                if node.exchange.outbox(&id(to)).is_ready(true) {
                    frame = node.frame(to);
                }
            });
            let Some(frame) = frame else { return };
            w.send(Packet {
                epoch,
                from,
                to,
                content: Content::Frame(frame),
            });
        }
    }

    /// A node gives up the frame in flight to a peer.
    pub(super) fn give_up(&self, w: &mut World, from: u8, to: u8) {
        w.change(from, |node| {
            node.give_up(to);
        });
        if !self.slow_puts {
            self.send_frames(w, from, to);
        }
    }
}
