//! A periodic timer skips no tick and repeats none, and no timer fires early.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context};
use statekeeper_harness::until;

use super::{HOUR, MOMENT};
use crate::actors::{Res, solo};

#[derive(Default, Serialize, Deserialize)]
struct Metronome {
    ticks: Vec<SystemTime>,
    was_early: bool,
}

#[statekeeper::actor(name = "metronome")]
impl Metronome {
    /// Commits in a later millisecond than that of its call. Replies with the first tick.
    async fn start(
        &mut self,
        cx: &Context<Self>,
        first: Option<SystemTime>,
    ) -> Result<SystemTime, BoxError> {
        let first = first.unwrap_or(cx.now());
        tokio::time::sleep(MOMENT).await;
        cx.timer("tick").every_from(first, HOUR, cx.me().tick())?;
        Ok(first)
    }

    fn tick(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        self.ticks.push(cx.now());
        cx.timer("tick").every_from(cx.now(), HOUR, cx.me().tick())
    }

    /// Aims at the millisecond of the shard's next tick, in which a timer could fire early.
    fn wait(&mut self, cx: &Context<Self>, end: SystemTime) -> Result<(), CallError> {
        let now = SystemTime::now();
        // A delay can end anywhere within the due millisecond, so all of that must have passed.
        let end = end.max(cx.now() + Duration::from_millis(1));
        self.was_early |= !self.ticks.is_empty() && now < end;
        self.ticks.push(now);
        let delay = Duration::from_millis(100 - self.ticks.len() as u64 % 3);
        cx.send_after(delay, cx.me().wait(now + delay))
    }
}

async fn after_ticks(actor: &MetronomeClient, count: usize) -> Res<Metronome> {
    let has_ticked =
        async || matches!(actor.state().await, Ok(Some(state)) if state.ticks.len() >= count);
    until("the timer has fired", has_ticked).await;
    Ok(actor.state().await?.ok_or("no state")?)
}

#[tokio::test]
async fn the_tick_at_the_time_of_a_call_comes_once_although_the_timer_is_set_again() -> Res {
    let node = solo(Metronome::actor()).await?;
    for key in ["a", "b", "c", "d"] {
        let actor = node.actor::<Metronome>(key);
        let first = actor.start(None).await?;
        // This call usually overtakes the due tick.
        actor.start(Some(first - HOUR)).await?;
        assert_eq!(after_ticks(&actor, 1).await?.ticks, [first]);
        assert_eq!(actor.timers().await?[0].due, first + HOUR);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_timer_fires_early_by_the_system_time() -> Res {
    let node = solo(Metronome::actor()).await?;
    let actors = ["a", "b", "c", "d"].map(|key| node.actor::<Metronome>(key));
    for actor in &actors {
        actor.wait(SystemTime::now()).await?;
    }
    for actor in &actors {
        assert!(!after_ticks(actor, 30).await?.was_early);
    }
    Ok(())
}
