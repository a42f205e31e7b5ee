//! A call can overtake a timer that is due. A handler that checks `is_due` still keeps its
//! deadline.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::{Sim, Simulation};
use statekeeper::{Answer, Context, GenServer, ReplyTo};

use super::{HOUR, MINUTE, Res, fails_with};

/// Only a fault lets the visit overtake the timer. Both tests use the same seeds, so the second
/// shows that the first has such a run.
const SEEDS: Range<u64> = 0..100;

/// Expires an hour after its last visit.
struct Session {
    asks: bool,
}

#[derive(Serialize, Deserialize)]
enum Call {
    /// Replies with the number of this visit.
    Visit(ReplyTo<u64>),
    Close(ReplyTo<()>),
    End,
}

impl GenServer for Session {
    const NAME: &'static str = "session";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, visits: &mut u64) -> Res<Answer> {
        match call {
            Call::Visit(to) => {
                assert!(!cx.timer("another").is_due());
                *visits = if self.asks && cx.timer("end").is_due() {
                    1
                } else {
                    *visits + 1
                };
                cx.timer("end").after(HOUR, Call::End)?;
                to.reply(visits)
            }
            Call::Close(to) => {
                cx.timer("end").cancel();
                to.reply(&())
            }
            Call::End => {
                assert!(!cx.timer("end").is_due(), "this is its call");
                cx.delete();
                Ok(Answer::NONE)
            }
        }
    }
}

async fn visit_just_too_late(sim: Sim) -> Res {
    let session = sim.actor::<Session>("ann").retry_for(MINUTE);
    assert_eq!(session.call(Call::Visit).await?, 1);
    sim.sleep(2 * HOUR).await;
    assert_eq!(session.call(Call::Visit).await?, 1);
    assert_eq!(session.call(Call::Visit).await?, 2);
    session.call(Call::Close).await?;
    assert_eq!(session.call(Call::Visit).await?, 3);
    sim.sleep(HOUR + Duration::from_millis(1)).await;
    assert_eq!(session.call(Call::Visit).await?, 1, "it has expired");
    Ok(())
}

#[test]
fn a_handler_that_asks_prolongs_no_session_that_has_expired() {
    let sessions = Simulation::new().register(|| Session { asks: true });
    sessions.run(SEEDS, visit_just_too_late);
}

#[test]
fn one_that_does_not_ask_is_found_and_the_trace_shows_its_timer() {
    let sessions = Simulation::new().register(|| Session { asks: false });
    let words = [
        "it has expired",
        "session 'ann' sets its timer 'end' for 3:00:",
        "session 'ann' ends its timer 'end'",
    ];
    fails_with(&words, || sessions.run(SEEDS, visit_just_too_late));
}
