//! Each option of a request in each delivery, and the ids of requests over time.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::testing::{Sim, Simulation};
use statekeeper::{
    AnswerError, BoxError, CallError, Context, JobContext, JobFailure, Outcome, SendResult,
};
use statekeeper_harness::depth::seeds_at_depth;

use crate::actors::Res;

const MINUTE: Duration = Duration::from_secs(60);

/// The lines that an actor has got, each with its caller.
#[derive(Default, Serialize, Deserialize)]
struct Diary(Vec<String>);

#[statekeeper::actor(name = "diary")]
impl Diary {
    fn add(&mut self, cx: &Context<Self>, line: String) -> usize {
        self.0
            .push(format!("{line} by {}", cx.caller().unwrap_or("nobody")));
        self.0.len()
    }

    fn lines(&self) -> &[String] {
        &self.0
    }

    fn order(&mut self, items: HashMap<String, u32>, tags: HashSet<String>) -> usize {
        self.0.push(format!("{} items", items.len() + tags.len()));
        self.0.len()
    }

    /// Delivers a line to `to`, with that option.
    async fn pass(
        &mut self,
        cx: &Context<Self>,
        to: String,
        delivery: String,
        option: String,
        line: String,
    ) -> Result<(), BoxError> {
        let request = cx.actor::<Self>(&to).add(line);
        let request = match &*option {
            "with_id" => request.with_id("order 7"),
            "with_caller" => request.with_caller("ann"),
            "timeout" => request.timeout(MINUTE),
            "retry_for" => request.retry_for(MINUTE),
            "durable" => request.durable(),
            _ => request.write_behind(),
        };
        match &*delivery {
            "await" => _ = request.await?,
            "cast" => request.cast()?,
            "send" => _ = request.send(cx)?,
            "result" => request.send_with_result(cx, |result| cx.me().decided(result))?,
            "timer" => cx.timer("add").after(MINUTE, request)?,
            "or_else" => cx
                .actor::<Self>("nobody")
                .lines()
                .send(cx)?
                .or_else(request)?,
            _ => _ = request.into_call(),
        }
        Ok(())
    }

    fn decided(&mut self, result: SendResult<usize>) {
        self.0.push(format!(
            "{:?}",
            result.into_result().map_err(|failure| failure.is_unknown)
        ));
    }

    fn start(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        cx.job("job").start(TryJob {}).map(drop)
    }

    /// Each attempt has another argument.
    #[job(result = tried, backoff = Duration::from_millis(10), lost_nodes = 50, type_name = TryJob)]
    async fn try_twice(cx: &JobContext<Self>) -> Result<usize, BoxError> {
        let request = cx.actor::<Self>("bob").add(cx.attempt().to_string());
        let count = request.with_id(cx.id()).await?;
        if cx.attempt() == 1 {
            Err("once more".into())
        } else {
            Ok(count)
        }
    }

    fn tried(&mut self, result: Result<usize, JobFailure>) {
        self.0
            .push(format!("{:?}", result.map_err(|failure| failure.reason)));
    }
}

/// Forgets its ids soon.
#[derive(Default, Serialize, Deserialize)]
struct Turnstile(u32);

#[statekeeper::actor(name = "turnstile")]
impl Turnstile {
    const ID_WINDOW: Duration = Duration::from_secs(5);

    async fn turn(&mut self, seconds: u64) -> u32 {
        statekeeper::testing::sleep(Duration::from_secs(seconds)).await;
        self.0 += 1;
        self.0
    }
}

fn simulate(test: impl AsyncFnMut(Sim) -> Res) {
    let simulation = Simulation::new().register(Diary::actor());
    simulation.register(Turnstile::actor()).run(0..1, test);
}

async fn pass(
    sim: &Sim,
    [from, to]: [&str; 2],
    delivery: &str,
    option: &str,
    line: &str,
) -> Result<(), CallError> {
    let request =
        sim.actor::<Diary>(from)
            .pass(to.into(), delivery.into(), option.into(), line.into());
    request.retry_for(MINUTE).await
}

async fn lines(sim: &Sim, key: &str) -> Res<Vec<String>> {
    sim.settle().await;
    Ok(sim.actor::<Diary>(key).lines().await?)
}

#[test]
fn each_option_works_in_each_delivery_or_fails_by_its_name() {
    simulate(async |sim| {
        sim.settle().await;
        for delivery in ["cast", "send", "result", "timer", "or_else", "into_call"] {
            let is_own = !["cast", "send", "result"].contains(&delivery);
            for option in [
                "with_id",
                "with_caller",
                "timeout",
                "retry_for",
                "durable",
                "write_behind",
            ] {
                let to = format!("{delivery} {option}");
                let keys = [if is_own { &*to } else { "ann" }, &to];
                let passed = pass(&sim, keys, delivery, option, "first").await;
                if option != "write_behind" && (is_own || !option.starts_with("with_")) {
                    let error = passed.expect_err(&to).to_string();
                    assert!(
                        error.contains(&format!("the option `{option}`")),
                        "{to}: {error}"
                    );
                    continue;
                }
                passed?;
                pass(&sim, keys, delivery, option, "second").await?;
                let wanted: &[&str] = match option {
                    _ if is_own => continue,
                    "with_id" => &["first by nobody"],
                    "with_caller" => &["first by ann", "second by ann"],
                    _ => &["first by nobody", "second by nobody"],
                };
                assert_eq!(lines(&sim, &to).await?, wanted, "{to}");
            }
        }
        let read = || sim.actor::<Diary>("ann").lines();
        for (refused, option) in [
            (read().with_id(7), "with_id"),
            (sim.actor::<Diary>("ann").with_id(7).lines(), "with_id"),
            (read().retry_for(MINUTE), "retry_for"),
            (read().durable(), "durable"),
        ] {
            let first = refused.follow().next().await;
            assert!(matches!(first, Some(Err(CallError::Invalid(text))) if text.contains(option)));
        }
        let patient = sim.actor::<Diary>("cy").retry_for(MINUTE).timeout(MINUTE);
        patient.add("cast".into()).cast()?;
        assert_eq!(lines(&sim, "cy").await?, ["cast by nobody"]);
        Ok(())
    });
}

#[test]
fn sends_and_a_call_with_one_id_take_effect_once_under_simulated_faults() {
    let simulation = Simulation::new().register(Diary::actor());
    simulation.run(seeds_at_depth(3, 30, 300), async |sim| {
        for (from, delivery) in [
            ("ann", "result"),
            ("cy", "send"),
            ("di", "await"),
            ("ed", "result"),
        ] {
            pass(&sim, [from, "bob"], delivery, "with_id", from).await?;
        }
        assert_eq!(lines(&sim, "bob").await?.len(), 1);
        for sender in ["ann", "ed"] {
            assert_eq!(lines(&sim, sender).await?, ["Ok(1)"]);
        }
        assert!(sim.dead_letters().await.is_empty());
        Ok(())
    });
}

#[test]
fn a_send_under_the_id_of_another_method_is_a_dead_letter() {
    simulate(async |sim| {
        sim.settle().await;
        let bob = sim.actor::<Diary>("bob").with_id("order 7");
        bob.order(HashMap::new(), HashSet::new()).await?;
        pass(&sim, ["ann", "bob"], "send", "with_id", "late").await?;
        assert_eq!(lines(&sim, "bob").await?, ["0 items"]);
        let letters = sim.dead_letters().await;
        assert!(
            letters.len() == 1 && letters[0].error.contains("was applied"),
            "{letters:?}"
        );
        Ok(())
    });
}

#[test]
fn an_id_is_reused_only_if_the_call_certainly_differs() {
    simulate(async |sim| {
        sim.settle().await;
        let bob = sim.actor::<Diary>("bob").with_id(7).with_caller("ann");
        // Each map and each set has another order.
        let items = |count| (0..20).map(|item| (item.to_string(), count)).collect();
        let tags = || (0..20).map(|tag| tag.to_string()).collect();
        for _ in 0..2 {
            assert_eq!(bob.order(items(1), tags()).await, Ok(1));
        }
        let reused = Err(CallError::IdReused { was_applied: true });
        assert_eq!(bob.order(items(2), tags()).await, reused);
        assert_eq!(bob.order(items(1), tags()).with_caller("cy").await, reused);
        assert_eq!(bob.delete().await.map(usize::from), reused);

        sim.actor::<Diary>("ann").start().await?;
        assert_eq!(
            lines(&sim, "ann").await?,
            ["Ok(2)"],
            "a job is compared by its method"
        );
        Ok(())
    });
}

#[test]
fn a_late_retry_learns_that_it_was_applied() {
    simulate(async |sim| {
        sim.settle().await;
        let add = |id: u32| sim.actor::<Diary>("bob").add(String::new()).with_id(id);
        add(0).with_id("order 7").await?;
        for id in 1..200 {
            add(id).await?;
        }
        for id in 200..207 {
            sim.sleep(6 * MINUTE).await;
            add(id).await?;
            let retry = add(0).with_id("order 7").await;
            assert_eq!(retry, Err(CallError::Answer(AnswerError::Forgotten)));
        }
        pass(&sim, ["ann", "bob"], "result", "with_id", "late").await?;
        assert_eq!(lines(&sim, "ann").await?, ["Err(true)"]);
        assert_eq!(lines(&sim, "bob").await?.len(), 207);
        Ok(())
    });
}

#[test]
fn retries_with_a_chosen_id_end_before_a_short_window_does() {
    simulate(async |sim| {
        sim.settle().await;
        let turn = |key| {
            let request = sim.actor::<Turnstile>(key).turn(8);
            request.timeout(Duration::from_secs(1)).retry_for(MINUTE)
        };
        let chosen = turn("a").with_id(7).await;
        assert_eq!(chosen.map_err(|it| it.outcome()), Err(Outcome::Unknown));
        assert_eq!(turn("b").await, Ok(1));
        Ok(())
    });
}
