//! How a handler sets and ends the timers of its server. `protocol/part/schedule.rs` keeps them.

use std::fmt;
use std::time::{Duration, SystemTime};

use smol_str::SmolStr;

use crate::clock;
use crate::encoding;
use crate::protocol::part::TimerChange;
use crate::protocol::snapshot;
use crate::protocol::types::Key;
use crate::sync::lock;

use super::{BoxError, Context, GenServer};

/// The timer of one name, set or not: see [`Context::timer`].
///
/// To set or cancel it replaces what the name had before, once the handler has succeeded. To set it fails if the call cannot be written,
/// or if the name is empty, longer than 255 bytes, or has control characters. No delay is too long: `Duration::MAX` means never.
#[must_use = "this only names a timer: set it, or cancel it"]
pub struct Timer<'a, G> {
    cx: &'a Context<G>,
    name: SmolStr,
}

/// When a timer rings first.
enum First {
    After(Duration),
    At(SystemTime),
}

impl<G: GenServer> Context<G> {
    /// The timer of this name, by which the server gets a call later. Timers are kept with the state: the call comes wherever the
    /// server lives then, also after a crash, the loss of its node, or a rest. Nobody gets its answer.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use statekeeper::{BoxError, Context, GenServer};
    /// # enum Call { Release(u32), Report }
    /// # fn handle(cx: &Context<impl GenServer<Call = Call>>, seat: u32) -> Result<(), BoxError> {
    /// cx.timer(format!("hold {seat}")).after(Duration::from_secs(600), Call::Release(seat))?;
    /// cx.timer("report").every(Duration::from_secs(60), Call::Report)?;
    /// cx.timer("closing").cancel();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A call that would leave more than [`TIMERS_MAX`](crate::TIMERS_MAX) of them fails, and changes nothing. See
    /// [timers](crate::guide::timers).
    pub fn timer(&self, name: impl AsRef<str>) -> Timer<'_, G> {
        let name = SmolStr::new(name);
        Timer { cx: self, name }
    }

    /// Has this server get `call` later, by the one [timer](Self::timer) that has no name. The last call of this function counts, and
    /// [`cancel_timer`](Self::cancel_timer) ends it. The wait begins at this moment, not at [`now`](Self::now).
    ///
    /// # Errors
    /// The call cannot be written, or is too long.
    pub fn send_after(&self, after: Duration, call: G::Call) -> Result<(), BoxError> {
        let after = clock::ms_of(after);
        let due = self.calls().now_ms().saturating_add(after);
        let call = encoding::collect(|to| encoding::append(&call, to))?;
        lock(&self.timers).push(TimerChange::Set(snapshot::Timer::new(due, after, call)));
        Ok(())
    }

    /// Ends the timer of [`send_after`](Self::send_after), if there is one, once the handler has succeeded. Timers with names stay.
    pub fn cancel_timer(&self) {
        lock(&self.timers).push(TimerChange::Cancel(SmolStr::default()));
    }
}

impl<G: GenServer> Timer<'_, G> {
    /// The server gets `call` once, so long after [`Context::now`].
    pub fn after(self, delay: Duration, call: G::Call) -> Result<(), BoxError> {
        self.set(First::After(delay), None, &call)
    }

    /// The server gets `call` once, at that time. If the time has passed, the timer is due at once.
    pub fn at(self, time: SystemTime, call: G::Call) -> Result<(), BoxError> {
        self.set(First::At(time), None, &call)
    }

    /// The server gets `call` again and again, first one `period` after [`Context::now`]. The period must not be zero.
    ///
    /// The rounds go on if a handler fails or panics. They do not drift: after a late round, the next one is on time, and those
    /// between the two are left out.
    pub fn every(self, period: Duration, call: G::Call) -> Result<(), BoxError> {
        self.set(First::After(period), Some(period), &call)
    }

    /// Like [`every`](Self::every), with the first round at that time. Rounds in the past are left out: so with
    /// [`UNIX_EPOCH`](SystemTime::UNIX_EPOCH) and an hour, the call comes at each full hour.
    pub fn every_from(
        self,
        first: SystemTime,
        period: Duration,
        call: G::Call,
    ) -> Result<(), BoxError> {
        self.set(First::At(first), Some(period), &call)
    }

    /// Whether the time of the timer has come by [`Context::now`], and its call is still to come. A call can overtake a timer that is due,
    /// above all after the loss of a node. So ask this where a deadline must hold: a session that has expired must not be prolonged.
    ///
    /// This tells of the timer as it was before this handler.
    pub fn is_due(&self) -> bool {
        self.cx.moment.due.contains(&self.name)
    }

    /// Ends the timer, if it is set. Its call does not come any more, even if it is due already.
    pub fn cancel(self) {
        // The empty name is that of `send_after`.
        if !self.name.is_empty() {
            lock(&self.cx.timers).push(TimerChange::Cancel(self.name));
        }
    }

    fn set(self, first: First, period: Option<Duration>, call: &G::Call) -> Result<(), BoxError> {
        let Self { cx, name } = self;
        Key::check(&name).map_err(|reason| format!("bad name of a timer: {reason}"))?;
        if period == Some(Duration::ZERO) {
            return Err(
                format!("the period of the timer '{name}' is zero; give a longer one").into(),
            );
        }
        let call = encoding::collect(|to| encoding::append(call, to))?;
        let (due, after) = match first {
            First::After(delay) => {
                let after = clock::ms_of(delay);
                (cx.moment.now_ms.saturating_add(after), after)
            }
            First::At(time) => (clock::to_ms(time), u64::MAX),
        };
        let timer = snapshot::Timer {
            name,
            every: period.map_or(0, clock::ms_of),
            ..snapshot::Timer::new(due, after, call)
        };
        lock(&cx.timers).push(TimerChange::Set(timer));
        Ok(())
    }
}

impl<G> fmt::Debug for Timer<'_, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Timer").field(&self.name).finish()
    }
}
