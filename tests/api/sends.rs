//! Sends between actors on real nodes, and what the actors of a durable type tell others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, UNIX_EPOCH};

use crate::actors::with_idle;
use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use statekeeper::config::{Config, Millis};
use statekeeper::testing::{Cluster, Simulation};
use statekeeper::{Answer, CallError, Context, GenServer, NodeBuilder, Outcome, ReplyTo, Server};
use statekeeper_harness::depth::{at_depth, seeds_at_depth};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::time::sleep;

use crate::actors::{
    self, Res, locate, number_of, owner, power_cycle, solo, steady, with_short_leases,
};

use Step::{
    Delete, Fail, FanOut, Flood, Log, LogTime, Panic, Refuse, SendLate, SendOr, SendTo, Sleep,
    Tell, Timers, Witness,
};

/// The limit of an outbox for one receiver.
const RECEIVER_MAX: i64 = 1_000;

/// An actor that follows the script in its call. Its state is a list of numbers.
#[derive(Clone, Default)]
struct Scripted<const KIND: usize> {
    /// The greatest number of any `Witness` step. It outlives the nodes.
    witnessed: Arc<AtomicUsize>,
}

type Plain = Scripted<0>;
/// A type that the nodes host late, or never.
type Late = Scripted<1>;
type Durable = Scripted<2>;

#[derive(Serialize, Deserialize)]
struct Script(Vec<Step>, ReplyTo<Result<(), ()>>);

#[derive(Clone, Serialize, Deserialize, Debug)]
enum Step {
    Log(i64),
    /// Sends a script to a `Plain` actor.
    SendTo(String, Vec<Step>),
    /// The same, with a second script for `or_else`.
    SendOr(String, Vec<Step>, Vec<Step>),
    /// Sends `Log` to a `Late` actor.
    SendLate(String, i64),
    /// Makes the list longer, and has a length witnessed that must be durable by then.
    Tell(Way),
    Witness(usize),
    /// Sends itself this step three times, with `Log(0)` for `or_else`, while the list is empty.
    FanOut(String),
    /// Sends the slow `bob` 400 kB, and itself this step, that many times. Then logs 1.
    Flood(u8),
    /// Sets that many timers.
    Timers(usize),
    LogTime,
    Sleep(u64),
    Delete,
    Refuse,
    Fail,
    Panic,
}

#[derive(Clone, Copy, Serialize, Deserialize, Debug)]
enum Way {
    Cast,
    Timer,
    Call,
}

impl<const KIND: usize> GenServer for Scripted<KIND> {
    const NAME: &'static str = ["plain", "late", "durable"][KIND];
    const DURABLE: bool = KIND == 2;
    type State = Vec<i64>;
    type Call = Script;

    async fn init(&self, cx: &Context<Self>) -> Res<Vec<i64>> {
        match cx.key() {
            "broken" => Err("this actor cannot start".into()),
            _ => Ok(Vec::new()),
        }
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        Script(steps, to): Script,
        list: &mut Vec<i64>,
    ) -> Res<Answer> {
        for step in steps {
            match step {
                Log(number) => list.push(number),
                SendTo(key, steps) => _ = cx.send::<Plain>(&key, script(steps))?,
                SendOr(key, steps, other) => {
                    cx.send::<Plain>(&key, script(steps))?
                        .or_else(script(other))?;
                }
                SendLate(key, number) => _ = cx.send::<Late>(&key, script([Log(number)]))?,
                Tell(way) => {
                    let before = script([Witness(list.len())]);
                    list.push(0);
                    let after = script([Witness(list.len())]);
                    let witness = cx.actor::<Plain>("witness");
                    match way {
                        Way::Cast => witness.cast(after)?,
                        Way::Timer => cx
                            .timer(list.len().to_string())
                            .after(Duration::ZERO, after)?,
                        Way::Call => _ = witness.call(|to| Script(before.0, to)).await?,
                    }
                }
                Witness(length) => _ = self.witnessed.fetch_max(length, SeqCst),
                FanOut(ballast) => {
                    for _ in 0..if list.is_empty() { 3 } else { 0 } {
                        cx.send::<Plain>(cx.key(), script([FanOut(ballast.clone())]))?
                            .or_else(script([Log(0)]))?;
                    }
                }
                Flood(0) => list.push(1),
                Flood(left) => {
                    let slow = [Sleep(100), Log(0), FanOut("x".repeat(400_000))];
                    cx.send::<Plain>("bob", script(slow))?;
                    cx.send::<Plain>(cx.key(), script([Flood(left - 1)]))?;
                }
                Timers(count) => {
                    for name in 0..count {
                        cx.timer(name.to_string()).after(WAIT_TIMEOUT, script([]))?;
                    }
                }
                LogTime => list.push(
                    cx.now()
                        .duration_since(UNIX_EPOCH)?
                        .as_millis()
                        .try_into()?,
                ),
                Sleep(ms) => sleep(Duration::from_millis(ms)).await,
                Delete => cx.delete(),
                Refuse => return to.refuse(()),
                Fail => return Err("the script says so".into()),
                Panic => panic!("the script says so"),
            }
        }
        to.reply(&Ok(()))
    }
}

fn script(steps: impl Into<Vec<Step>>) -> Script {
    Script(steps.into(), ReplyTo::NOBODY)
}

/// A step that has another actor log this number.
fn send(key: &str, number: i64) -> Step {
    SendTo(key.into(), vec![Log(number)])
}

fn plain(config: Config) -> NodeBuilder {
    steady(config).register(Plain::default())
}

/// Three nodes, for a test without faults.
async fn three() -> Res<Cluster> {
    actors::cluster(3, &Plain::default(), steady).await
}

fn actor<G: GenServer>(cluster: &Cluster, node: usize, key: &str) -> Server<G> {
    actors::actor(&cluster.node(node), key)
}

async fn run(actor: &Server<Plain>, steps: impl Into<Vec<Step>>) -> Res {
    let steps = steps.into();
    let reply = actor.call(|to| Script(steps, to)).await?;
    Ok(reply.map_err(|()| "refused")?)
}

/// Waits until an actor has logged `last`, and returns its list. Sends arrive in order, so the list
/// then has all the earlier ones of that sender.
async fn list_with<G: GenServer<State = Vec<i64>>>(actor: &Server<G>, last: i64) -> Vec<i64> {
    let mut list = Vec::new();
    until(&format!("{last} arrives"), async || {
        list = actor.state().await.ok().flatten().unwrap_or_default();
        list.contains(&last)
    })
    .await;
    list
}

#[tokio::test]
async fn sends_arrive_once_and_in_order_whichever_node_is_killed() -> Res {
    let cluster = Cluster::start(4, |config| match number_of(&config.name) {
        3 => steady(config),
        _ => plain(config),
    });
    let cluster = cluster.await?;
    let (ann, bob) = (actor(&cluster, 3, "ann"), actor(&cluster, 3, "bob"));
    let mut sent = 0;
    for node in 0..3 {
        // The kill comes while these are under way.
        let burst = Vec::from_iter((sent..sent + 200).map(|number| send("bob", number)));
        run(&ann, burst).await?;
        sent += 200;
        cluster.kill(node).await;
        run(&ann, [send("bob", sent)]).await?;
        assert_eq!(
            list_with::<Plain>(&bob, sent).await,
            Vec::from_iter(0..=sent)
        );
        sent += 1;
        cluster.restart(node).await?;
        cluster.ready().await?;
    }
    Ok(())
}

/// A send must not arrive while its sender can still lose the change that made it.
#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_send_whose_node_is_lost_while_its_keeper_hangs_has_no_effect_without_its_cause() -> Res {
    let cluster = Cluster::start(4, |mut config| {
        // The partitioned node must not be evicted.
        config.timings.suspicion = Millis(60_000);
        with_short_leases(config).register(Plain::default())
    });
    let cluster = cluster.await?;
    let places = async |node, key: &str| -> Res<[usize; 2]> {
        run(&actor(&cluster, node, key), []).await?;
        let found = locate::<Plain>(&cluster.node(node), key).await;
        let found = found.ok_or("it was just called")?;
        let owner = found.node.as_ref().ok_or("it is not active")?;
        Ok([owner, &found.keepers[0]].map(|name| number_of(name.as_str())))
    };
    let [owner, keeper] = places(0, "ann").await?;
    let other = (0..4).find(|node| ![owner, keeper].contains(node));
    let (other, mut key) = (other.ok_or("no third node")?, "bob".to_owned());
    while places(other, &key).await?.contains(&keeper) {
        key.push('+');
    }
    for node in (0..4).filter(|node| *node != keeper) {
        cluster.cut(keeper, node);
    }
    // The keeper does not acknowledge the first change, so the second one is never sent to it.
    let ann = cluster.node(owner).actor::<Plain>("ann");
    let ann = ann.timeout(Duration::from_millis(300));
    for number in [1, 2] {
        assert!(run(&ann, [Log(number), send(&key, number)]).await.is_err());
    }
    cluster.kill(owner).await;
    cluster.heal();
    let (ann, bob) = (actor(&cluster, other, "ann"), actor(&cluster, other, &key));
    run(&ann, [Log(3), send(&key, 3)]).await?;
    assert_eq!(list_with::<Plain>(&bob, 3).await, list_with(&ann, 3).await);
    Ok(())
}

#[tokio::test]
async fn sends_arrive_once_and_in_order_although_both_actors_are_passivated() -> Res {
    let idle = Duration::from_millis(100);
    let builder = move |config| steady(with_idle(config, idle));
    let cluster = actors::cluster(3, &Plain::default(), builder).await?;
    for node in 0..3 {
        let (ann, bob) = (actor(&cluster, node, "ann"), actor(&cluster, node, "bob"));
        let last = 2 * node as i64 + 1;
        run(&ann, [send("bob", last - 1), send("bob", last)]).await?;
        assert_eq!(
            list_with::<Plain>(&bob, last).await,
            Vec::from_iter(0..=last)
        );
        let is_active = async |key| owner::<Plain>(&cluster, key).await.is_some();
        until("both are passivated", async || {
            !is_active("ann").await && !is_active("bob").await
        })
        .await;
    }
    Ok(())
}

#[tokio::test]
async fn a_handler_that_refuses_or_fails_sends_nothing() -> Res {
    let cluster = three().await?;
    let (ann, bob) = (actor(&cluster, 0, "ann"), actor(&cluster, 1, "bob"));
    for (number, end) in (0..).zip([Refuse, Fail, Panic]) {
        assert!(run(&ann, [send("bob", -1), end]).await.is_err());
        run(&ann, [send("bob", number)]).await?;
    }
    assert_eq!(list_with::<Plain>(&bob, 2).await, [0, 1, 2]);
    Ok(())
}

#[tokio::test]
async fn the_sender_gets_its_or_else_call_once_if_the_receiver_refuses_or_fails() -> Res {
    let cluster = three().await?;
    let (ann, bob) = (actor(&cluster, 0, "ann"), actor(&cluster, 1, "bob"));
    let or_log = |key: &str, steps, number| SendOr(key.into(), steps, vec![Log(number)]);
    run(&ann, [or_log("broken", vec![Log(-1)], 0)]).await?;
    assert_eq!(list_with(&ann, 0).await, [0]);
    let steps = [
        or_log("bob", vec![Log(10)], -1),
        or_log("bob", vec![Log(-1), Refuse], 1),
        or_log("bob", vec![Log(-1), Fail], 2),
        or_log("bob", vec![Log(-1), Panic], 3),
        // Without an `or_else` call, a refused send holds up no later one.
        SendTo("bob".into(), vec![Log(-1), Refuse]),
        or_log("bob", vec![Log(11)], -1),
    ];
    run(&ann, steps).await?;
    assert_eq!(list_with(&ann, 3).await, [0, 1, 2, 3]);
    run(&ann, [or_log("bob", vec![Refuse], 4)]).await?;
    assert_eq!(list_with(&ann, 4).await, [0, 1, 2, 3, 4]);
    assert_eq!(list_with::<Plain>(&bob, 11).await, [10, 11]);
    Ok(())
}

#[tokio::test]
async fn a_receiver_that_nobody_hosts_holds_up_no_others_and_its_sends_are_bounded() -> Res {
    let is_hosted = Arc::new(AtomicBool::new(false));
    let hosts = Arc::clone(&is_hosted);
    let builder = move |config| match hosts.load(SeqCst) {
        true => steady(config).register(Late::default()),
        false => steady(config),
    };
    let cluster = actors::cluster(3, &Plain::default(), builder).await?;
    let (ann, bob) = (actor(&cluster, 0, "ann"), actor(&cluster, 1, "bob"));
    let late = |number| SendLate("cy".into(), number);
    run(&ann, Vec::from_iter((0..RECEIVER_MAX).map(late))).await?;

    let once = cluster.node(0).actor::<Plain>("ann");
    let too_much = vec![Log(-1), send("bob", -1), late(-1)];
    let refused = once.call(|to| Script(too_much, to)).await;
    assert_eq!(refused, Err(CallError::Overloaded));
    assert_eq!(CallError::Overloaded.outcome(), Outcome::NotDone);
    run(&ann, [Log(1), send("bob", 1)]).await?;
    assert_eq!(list_with(&ann, 1).await, [1]);
    assert_eq!(list_with::<Plain>(&bob, 1).await, [1]);

    // The sender loses its node, which returns as the first host of the receiver's type.
    is_hosted.store(true, SeqCst);
    let node = owner::<Plain>(&cluster, "ann").await.unwrap_or(0);
    cluster.restart(node).await?;
    let cy = actor::<Late>(&cluster, node, "cy");
    // After a failover they arrive one at a time, so each hundred has a timeout of its own.
    for last in (99..RECEIVER_MAX).step_by(100) {
        list_with(&cy, last).await;
    }
    run(&actor(&cluster, node, "ann"), [late(RECEIVER_MAX)]).await?;
    let arrived = list_with(&cy, RECEIVER_MAX).await;
    assert_eq!(arrived, Vec::from_iter(0..=RECEIVER_MAX));
    Ok(())
}

#[tokio::test]
async fn a_sender_that_deletes_itself_still_delivers_and_its_or_else_call_creates_it_anew() -> Res {
    let cluster = three().await?;
    let (ann, bob) = (actor(&cluster, 0, "ann"), actor(&cluster, 1, "bob"));
    for number in 0..3 {
        run(&ann, [Log(-1), send("bob", number), Delete]).await?;
        assert_eq!(ann.state().await?, None);
    }
    assert_eq!(list_with::<Plain>(&bob, 2).await, [0, 1, 2]);
    assert_eq!(ann.state().await?, None);

    let refused = SendOr("bob".into(), vec![Refuse], vec![Log(7)]);
    run(&ann, [Log(-1), refused, Delete]).await?;
    assert_eq!(list_with(&ann, 7).await, [7]);
    Ok(())
}

#[tokio::test]
async fn a_send_creates_a_deleted_receiver_anew_and_no_earlier_send_is_repeated() -> Res {
    let cluster = three().await?;
    let (ann, bob) = (actor(&cluster, 0, "ann"), actor(&cluster, 1, "bob"));
    run(&ann, [send("bob", 1)]).await?;
    assert_eq!(list_with::<Plain>(&bob, 1).await, [1]);
    assert!(bob.delete().await?);
    run(&ann, [send("bob", 2)]).await?;
    assert_eq!(list_with(&bob, 2).await, [2]);

    let delete = SendTo("bob".into(), vec![Delete]);
    run(&ann, [send("bob", 3), delete, send("bob", 4)]).await?;
    assert_eq!(list_with(&bob, 4).await, [4]);
    Ok(())
}

#[tokio::test]
async fn an_actor_sends_to_itself_also_on_a_solo_node() -> Res {
    let cluster = three().await?;
    let solo = solo(Plain::default()).await?;
    for ann in [actor(&cluster, 0, "ann"), solo.actor::<Plain>("ann")] {
        let again = SendTo("ann".into(), vec![Log(2), send("ann", 4)]);
        run(&ann, [again, send("ann", 3), Log(1)]).await?;
        assert_eq!(list_with(&ann, 4).await, [1, 2, 3, 4]);
    }
    Ok(())
}

#[tokio::test]
async fn a_send_that_can_never_succeed_fails_instead_of_blocking_its_actors() -> Res {
    let solo = solo(Plain::default()).await?;
    let [ann, bob] = ["ann", "bob"].map(|key| solo.actor::<Plain>(key));
    let too_many = Vec::from_iter((0..=RECEIVER_MAX).map(|it| send("bob", it)));
    let refused = ann.call(|to| Script(too_many, to)).await;
    assert!(
        matches!(refused, Err(CallError::TooLarge(why)) if why.contains("more than an outbox"))
    );

    // The receiver's backup refuses that many timers.
    run(
        &ann,
        [SendOr("bob".into(), vec![Timers(1_001)], vec![Log(1)])],
    )
    .await?;
    assert_eq!(list_with(&ann, 1).await, [1]);

    run(&bob, [FanOut("x".repeat(100_000))]).await?;
    list_with(&bob, 0).await;
    Ok(())
}

#[tokio::test]
async fn a_loop_of_sends_waits_while_another_receiver_fills_the_outbox() -> Res {
    let solo = solo(Plain::default()).await?;
    let ann = solo.actor::<Plain>("ann");
    run(&ann, [Flood(8)]).await?;
    list_with(&ann, 1).await;
    Ok(())
}

#[tokio::test]
async fn time_advances_along_a_chain_of_sends() -> Res {
    let solo = solo(Plain::default()).await?;
    let (ann, last) = (solo.actor::<Plain>("ann"), vec![LogTime, Log(0)]);
    let first = vec![LogTime, Sleep(20), SendTo("ann".into(), last)];
    run(&ann, [SendTo("ann".into(), first)]).await?;
    let list = list_with(&ann, 0).await;
    assert!(list[1] > list[0], "{list:?}");
    Ok(())
}

/// Each actor logs a debit, and sends the credit to the next one.
#[tokio::test]
#[ignore = "slow"]
async fn after_a_power_loss_each_debit_has_its_credit_and_each_credit_its_debit() -> Res {
    const KEYS: [&str; 5] = ["ann", "bob", "cy", "dee", "eve"];
    /// Added to the number of a round, this follows all its credits.
    const END: i64 = 1_000_000;
    let next = |at: usize| (at + 1) % KEYS.len();
    let cluster = Cluster::start(3, |config| plain(config).disk()).await?;
    for round in 0..at_depth(2, 5, 20) {
        let actors = [0, 1, 2, 3, 4].map(|at| actor::<Plain>(&cluster, at % 3, KEYS[at]));
        let first = 1 + round * 10_000;
        let pay = async |at: usize| {
            for amount in first..first + 10_000 {
                // A failed payment is all or nothing too.
                let _ = run(&actors[at], [Log(-amount), send(KEYS[next(at)], amount)]).await;
                sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            _ = join_all((0..KEYS.len()).map(pay)) => {}
            _ = list_with(&actors[0], first + 20) => {}
        }
        power_cycle(&cluster).await?;

        let actors = KEYS.map(|key| actor::<Plain>(&cluster, 0, key));
        let ends = (0..KEYS.len()).map(|at| run(&actors[at], [send(KEYS[next(at)], END + round)]));
        try_join_all(ends).await?;
        let lists = join_all(actors.iter().map(|it| list_with(it, END + round))).await;
        let amounts = |at: usize, sign: i64| {
            let amounts = lists[at].iter().map(|amount| amount * sign);
            Vec::from_iter(amounts.filter(|amount| (1..END).contains(amount)))
        };
        for (at, key) in KEYS.iter().enumerate() {
            assert_eq!(amounts(at, -1), amounts(next(at), 1), "from {key}");
        }
        assert!(amounts(0, 1).contains(&(first + 20)), "a credit was undone");
    }
    Ok(())
}

/// The witness is outside the nodes, so it remembers each effect, even one that no disk has.
#[tokio::test]
#[ignore = "slow"]
async fn no_cast_timer_or_call_of_a_durable_type_has_an_effect_before_its_cause_is_durable() -> Res
{
    let seen = Arc::new(AtomicUsize::new(0));
    let witnessed = Arc::clone(&seen);
    let cluster = Cluster::start(3, move |config| {
        let witnessed = || Arc::clone(&witnessed);
        let (plain, durable) = (witnessed(), witnessed());
        let builder = steady(config).register(Plain { witnessed: plain });
        builder.register(Durable { witnessed: durable }).disk()
    });
    let cluster = cluster.await?;
    // Timers come last, because they fire again after the power loss.
    for way in [Way::Cast, Way::Call, Way::Timer] {
        let key = format!("{way:?}");
        let source = cluster.node(0).actor::<Durable>(&key);
        seen.store(0, SeqCst);
        until("effects are seen", async || {
            let _ = source.cast(script([Tell(way)]));
            seen.load(SeqCst) >= 3
        })
        .await;
        let length = seen.load(SeqCst);
        power_cycle(&cluster).await?;
        let list = actor::<Durable>(&cluster, 1, &key).state().await?;
        let kept = list.unwrap_or_default().len();
        assert!(kept >= length, "{way:?}: {length} seen, and {kept} kept");
    }
    Ok(())
}

#[test]
fn sends_and_their_or_else_calls_arrive_once_and_in_order_under_simulated_faults() {
    let simulation = Simulation::new().register(Plain::default);
    simulation.run(seeds_at_depth(20, 60, 300), async |sim| {
        let minute = Duration::from_secs(60);
        let [ann, bob, cy] =
            ["ann", "bob", "cy"].map(|it| sim.actor::<Plain>(it).retry_for(minute));
        for number in 0..8 {
            let refused = SendOr("bob".into(), vec![Log(-1), Refuse], vec![Log(number)]);
            run(&ann, [send("bob", number), refused]).await?;
            run(&cy, [send("dee", number), Delete]).await?;
            sim.sleep(Duration::from_millis(sim.random(0..1_000))).await;
        }
        sim.settle().await;
        for actor in [ann, bob, sim.actor::<Plain>("dee")] {
            assert_eq!(actor.state().await?, Some(Vec::from_iter(0..8)));
        }
        assert_eq!(cy.state().await?, None);
        Ok(())
    });
}
