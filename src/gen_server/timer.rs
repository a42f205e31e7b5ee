//! The API with which a handler sets and cancels its actor's timers.
//! `protocol/src/shard/schedule.rs` stores them.

use std::fmt;
use std::time::{Duration, SystemTime};

use smol_str::SmolStr;

use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::shard::TimerChange;
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::Key;
use crate::round_trip;
use crate::util::clock;
use crate::util::sync::lock;

use super::{Accepts, Context, GenServer};

/// A named timer, whether set or not: see [`Context::timer`].
///
/// Its call is a request from [`Context::me`], or the [`Call`](GenServer::Call) of a `GenServer`.
///
/// Setting or cancelling it replaces the previous timer of that name, once the handler has
/// succeeded. Setting it fails if the call cannot be serialized, or if the name is empty, longer
/// than 255 bytes, or has control characters. No delay is too long: `Duration::MAX` means never.
///
/// Delays and periods are rounded up to whole milliseconds. If a timer was set while the clock was
/// ahead, its delay restarts after the clock is corrected, once it is next in line or another timer
/// fires. A timer waits until its change is on the [disks](crate::guide::disks), unless its type
/// is [write-behind](GenServer::WRITE_BEHIND).
///
/// A timer waits for back pressure without a limit: for memory, a table, a full outbox, a disk or a
/// restore. After another temporary error it is retried every second, for five minutes from its
/// first attempt. If its handler refuses, panics or fails otherwise, the timer is a
/// [dead letter](crate::guide::errors#dead-letters). Setting or cancelling it discards that.
///
/// When a node is lost, the timers of the actors that are active on other nodes go on. Any other
/// timer that was due by then waits until the actors in memory have their replicas again.
#[doc(alias = "reminder", alias = "schedule")]
#[must_use = "this only names a timer: set it, or cancel it"]
pub struct Timer<'a, G> {
    cx: &'a Context<G>,
    name: SmolStr,
}

/// When a timer first fires.
enum FirstFiring {
    After(Duration),
    At(SystemTime),
}

impl<G: GenServer> Context<G> {
    /// The timer with this name, which sends the actor a call later. Timers are replicated with the
    /// state: the call arrives wherever the actor runs then, even after a crash, the loss of its
    /// node, or passivation. Its reply is discarded. With methods, the call is a request such as
    /// `cx.me().release(seat)`.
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
    /// A call that would leave more than [`TIMERS_MAX`](crate::TIMERS_MAX) timers fails, and
    /// changes nothing. See [timers](crate::guide::timers).
    pub fn timer(&self, name: impl AsRef<str>) -> Timer<'_, G> {
        let name = SmolStr::new(name);
        Timer { cx: self, name }
    }

    /// Sends this actor `call` later, using its one unnamed [timer](Self::timer). Each call of this
    /// function replaces the previous one, and [`cancel_timer`](Self::cancel_timer) cancels it. The
    /// delay counts from this moment, not from [`now`](Self::now).
    ///
    /// # Errors
    /// The call cannot be serialized, or is too large.
    pub fn send_after<C>(&self, after: Duration, call: C) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        let after = clock::ms_of(after);
        let due = self.transport().now_ms().saturating_add(after);
        let call = self.timer_call(call)?;
        lock(&self.timers).push(TimerChange::Set(StoredTimer::new(due, after, call)));
        Ok(())
    }

    /// Cancels the timer of [`send_after`](Self::send_after), if there is one, once the handler has
    /// succeeded. Named timers are not affected.
    pub fn cancel_timer(&self) {
        lock(&self.timers).push(TimerChange::Cancel(SmolStr::default()));
    }

    /// Serializes the call of a timer.
    fn timer_call<C>(&self, call: C) -> Result<Blob, CallError>
    where
        G: Accepts<C>,
    {
        let call = G::own_call(call, self.key())?;
        round_trip::write_checked(&call).map_err(|error| self.given(error))
    }
}

impl<G: GenServer> Timer<'_, G> {
    /// The actor gets `call` once, `delay` after [`Context::now`].
    pub fn after<C>(self, delay: Duration, call: C) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        self.set(FirstFiring::After(delay), None, call)
    }

    /// The actor gets `call` once, at that time. If the time has passed, the timer is due at once.
    pub fn at<C>(self, time: SystemTime, call: C) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        self.set(FirstFiring::At(time), None, call)
    }

    /// The actor gets `call` periodically, starting one `period` after [`Context::now`]. The period
    /// must not be zero. Setting the timer again postpones its next tick, even a due one.
    ///
    /// The timer keeps firing if a handler fails or panics. Its last failed tick is a dead letter
    /// until a tick succeeds. It does not drift: after a late firing, the next one is on schedule,
    /// and those missed in between are skipped.
    pub fn every<C>(self, period: Duration, call: C) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        self.set(FirstFiring::After(period), Some(period), call)
    }

    /// Like [`every`](Self::every), with the first firing at that time. Firings before
    /// [`Context::now`] are skipped: so with [`UNIX_EPOCH`](SystemTime::UNIX_EPOCH) and an hour,
    /// the call comes at each full hour. With `cx.now()`, the first one comes at once.
    ///
    /// Setting the timer again repeats no tick. With the same period and phase, a due tick stays,
    /// and gets the new `call`, unless `first` is more than a period away. See
    /// [periodic timers](crate::guide::timers#periodic-timers).
    ///
    /// A timer with another name knows nothing of those ticks, and neither does one that was
    /// cancelled before. So a handler that cancels the timer first drops its due tick. In any
    /// timer's handler, a `first` in the past skips the tick at `cx.now()`.
    ///
    /// Set the timer again whenever your program starts. That restores it if it was quarantined as
    /// a [poison message](crate::guide::errors#poison-messages).
    pub fn every_from<C>(
        self,
        first: SystemTime,
        period: Duration,
        call: C,
    ) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        self.set(FirstFiring::At(first), Some(period), call)
    }

    /// Whether the timer is due by [`Context::now`], but has not fired yet. A call can overtake a
    /// due timer, especially after the loss of a node. So check this where a deadline must hold: an
    /// expired session must not be extended.
    ///
    /// This reports the timer as it was before this handler ran.
    pub fn is_due(&self) -> bool {
        self.cx.time.due.contains(&self.name)
    }

    /// Cancels the timer, if it is set. It will not fire, even if it is already due.
    pub fn cancel(self) {
        // The empty name belongs to the timer of `send_after`.
        if !self.name.is_empty() {
            lock(&self.cx.timers).push(TimerChange::Cancel(self.name));
        }
    }

    fn set<C>(self, first: FirstFiring, period: Option<Duration>, call: C) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        let Self { cx, name } = self;
        Key::check(&name)
            .map_err(|reason| CallError::Invalid(format!("bad name of a timer: {reason}")))?;
        if period == Some(Duration::ZERO) {
            let reason = format!("the period of the timer '{name}' is zero; give a longer one");
            return Err(CallError::Invalid(reason));
        }
        let call = cx.timer_call(call)?;
        let (due, after) = match first {
            FirstFiring::After(delay) => {
                let after = clock::ms_of(delay);
                (cx.time.now_ms.saturating_add(after), after)
            }
            FirstFiring::At(time) => (clock::to_ms(time), u64::MAX),
        };
        let timer = StoredTimer {
            name,
            every: period.map_or(0, clock::ms_of),
            ..StoredTimer::new(due, after, call)
        };
        let made_ms = cx.time.now_ms;
        lock(&cx.timers).push(match (first, period) {
            (FirstFiring::At(_), Some(_)) => TimerChange::SetInPhase { timer, made_ms },
            _ => TimerChange::Set(timer),
        });
        Ok(())
    }
}

impl<G> fmt::Debug for Timer<'_, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Timer").field(&self.name).finish()
    }
}
