//! Tests the recipes of the guide while nodes are killed. Their code is in `examples/recipes`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::join_all;
use jiff::{Timestamp, ToSpan, civil::date, tz::TimeZone};
use statekeeper::testing::{Cluster, Sim, Simulation};
use statekeeper::{CallError, Node};
use statekeeper_harness::WAIT_TIMEOUT;
use statekeeper_harness::depth::{at_depth, seeds_at_depth};
use tempfile::TempDir;

use crate::actors::{Res, number_of, solo, steady};

#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../examples/recipes/daily.rs"]
mod daily;
#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../examples/recipes/exchange.rs"]
mod exchange;
#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../examples/recipes/payments.rs"]
mod payments;
#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../examples/recipes/rounds.rs"]
mod rounds;

/// A player whose points are also in a table that all nodes share: a file for each row.
#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
mod database {
    use std::fs::{File, read_to_string};
    use std::io::{Read, Seek, Write};
    use std::path::PathBuf;

    use statekeeper::Version;

    include!("../../examples/recipes/database.rs");

    pub struct Table(pub PathBuf);

    impl Table {
        pub fn points(&self, name: &str) -> Result<i64, BoxError> {
            let row = read_to_string(self.0.join(name)).unwrap_or_default();
            Ok(row.split(' ').nth(2).map_or(Ok(0), str::parse)?)
        }

        fn update(&self, name: &str, version: Version, points: i64) -> Result<(), BoxError> {
            let mut row = File::options();
            let row = row.create(true).truncate(false).read(true).write(true);
            let mut row = row.open(self.0.join(name))?;
            row.lock()?;
            let mut text = String::new();
            row.read_to_string(&mut text)?;
            let known: Vec<u64> = text
                .split(' ')
                .map_while(|word| word.parse().ok())
                .collect();
            let Version { generation, number } = version;
            if known[..] <= [generation, number, u64::MAX][..] {
                row.rewind()?;
                // Write the row in one piece, so that a node's crash cannot truncate it.
                let text = format!("{generation:09} {number:09} {points:09} ");
                row.write_all(text.as_bytes())?;
            }
            Ok(())
        }
    }
}

use daily::Daily;
use database::{Player, Table};
use exchange::Trader;
use payments::Account;
use rounds::Price;

/// The number of nodes that host actors. The node after them runs the clients, and hosts none.
const BACKENDS: usize = 3;
const FRONT: usize = BACKENDS;

/// Starts the nodes. The returned directory holds their shared table.
async fn start() -> Res<(Cluster, TempDir)> {
    let dir = tempfile::tempdir()?;
    let table = dir.path().to_path_buf();
    let cluster = Cluster::start(BACKENDS + 1, move |config| {
        let is_front = number_of(&config.name) == FRONT;
        let builder = steady(config);
        match is_front {
            true => builder,
            false => builder
                .register(Account::actor())
                .register(Price::actor())
                .register(Player::actor(Table(table.clone()))),
        }
    });
    Ok((cluster.await?, dir))
}

/// Pays, and retries until the outcome is known. Returns whether the payment was accepted.
async fn pay(node: &Node, number: u64, (from, to): (&str, &str), amount: u64) -> bool {
    let account = node.actor::<Account>(from).with_id((from, number));
    let begun = Instant::now();
    loop {
        match account.pay(to.to_owned(), amount).await {
            Ok(Ok(_)) | Err(CallError::Answer(_)) => return true,
            // The reason for the refusal has left the dedup window.
            Err(CallError::Failed(_)) => return false,
            Ok(Err(_)) => return false,
            Err(error) => assert!(begun.elapsed() < WAIT_TIMEOUT / 2, "{from}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// All accounts pay each other. In the end, each must have the right balance.
async fn pay_each_other(node: &Node, accounts: usize, goes_on: impl Fn(u64) -> bool) {
    let names: Vec<String> = (0..accounts).map(|at| format!("account{at}")).collect();
    let clients = (0..accounts).map(async |from| {
        let mut paid = vec![0; accounts];
        for number in (0..).take_while(|number| goes_on(*number)) {
            let to = (from + 1 + number as usize % (accounts - 1)) % accounts;
            let amount = 1 + number % 90;
            if pay(node, number, (&names[from], &names[to]), amount).await {
                paid[to] += amount;
            }
        }
        paid
    });
    let paid = join_all(clients).await;
    for (at, name) in names.iter().enumerate() {
        let sent: u64 = paid[at].iter().sum();
        let received: u64 = paid.iter().map(|paid| paid[at]).sum();
        let due = 1_000 + received - sent;
        let account = node.actor::<Account>(name);
        let is_paid = async || matches!(account.state().await, Ok(Some(it)) if it.0 == due);
        statekeeper_harness::until(&format!("{name} has {due}"), is_paid).await;
    }
}

#[tokio::test]
async fn whichever_node_is_killed_the_recipes_hold() -> Res {
    let (cluster, dir) = start().await?;
    let node = &cluster.node(FRONT);
    let (seen, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let goes_on = || !is_over.load(SeqCst);
    let tea = node.actor::<Price>("tea");
    while tea.start().await.is_err() {}
    let kill_all_in_turn = async {
        for loss in 0..at_depth(3, 9, 9) {
            // Wait for two rounds, or the timer's call would be quarantined for the deaths of two
            // nodes. The clients may see a round late.
            let before = seen.load(SeqCst);
            while seen.load(SeqCst) <= before + 1 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            cluster.restart(loss % BACKENDS).await.expect("it is back");
            cluster.ready().await.expect("all copies are in place");
        }
        is_over.store(true, SeqCst);
    };
    let watch = async {
        while goes_on() {
            let has_polled = async || {
                let rounds = tea.state().await.ok().flatten().map_or(0, |it| it.rounds);
                seen.fetch_max(rounds, SeqCst) < rounds
            };
            statekeeper_harness::until("the price is polled again", has_polled).await;
        }
    };
    let reward = async {
        let mut points = 0;
        while goes_on() {
            points += 5;
            let alice = node.actor::<Player>("alice").with_id(points);
            loop {
                match alice.reward(5).await {
                    Err(CallError::Answer(_)) | Ok(_) => break,
                    Err(CallError::Crashed(crash)) => panic!("{crash}"),
                    Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
            let rewarded = Table(dir.path().to_path_buf()).points("alice");
            assert_eq!(rewarded.expect("a row"), points);
        }
    };
    let pay = pay_each_other(node, 4, |_| goes_on());
    tokio::join!(kill_all_in_turn, watch, reward, pay);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn two_accounts_that_pay_each_other_at_the_same_time_both_come_to_an_end() -> Res {
    let (cluster, _dir) = start().await?;
    pay_each_other(&cluster.node(FRONT), 2, |number| {
        number < at_depth(50, 300, 300)
    })
    .await;
    Ok(())
}

const NAMES: [&str; 3] = ["ann", "bob", "cy"];
const MINUTE: Duration = Duration::from_secs(60);

/// Runs a test under simulated faults. No run may end early, as it would with a quarantined call.
fn simulate(test: impl AsyncFn(Sim) -> Res) {
    let seeds = seeds_at_depth(20, 60, 300);
    let mut ended = 0;
    let simulation = Simulation::new()
        .register(Account::actor())
        .register(Trader::actor());
    simulation.run(seeds.clone(), async |sim| {
        test(sim).await?;
        ended += 1;
        Ok(())
    });
    assert_eq!(ended, seeds.count());
}

#[test]
#[ignore = "slow"]
fn each_accepted_payment_is_credited_once_under_simulated_faults() {
    simulate(async |sim| {
        let client = async |from: usize| {
            let account = sim.actor::<Account>(NAMES[from]).retry_for(MINUTE);
            let mut paid = [0; NAMES.len()];
            for _ in 0..6 {
                let (to, amount) = (sim.random(0..3) as usize, sim.random(1..700));
                let pay = account.pay(NAMES[to].into(), amount);
                if pay.await.expect("a reply").is_ok() {
                    paid[to] += amount;
                }
                sim.sleep(Duration::from_millis(sim.random(0..1_000))).await;
            }
            paid
        };
        let paid = join_all((0..NAMES.len()).map(client)).await;
        sim.settle().await;
        for (at, name) in NAMES.iter().enumerate() {
            let received: u64 = paid.iter().map(|paid| paid[at]).sum();
            let due = 1_000 + received - paid[at].iter().sum::<u64>();
            let balance = sim.actor::<Account>(name).state().await?;
            assert_eq!(balance.map(|it| it.0), Some(due), "{name}");
        }
        Ok(())
    });
}

/// Bids for a sword, and waits for the decision.
async fn bid(sim: &Sim, [buyer, seller]: [&str; 2], price: u64) -> Result<(), String> {
    let buyer = sim.actor::<Trader>(buyer).retry_for(MINUTE);
    buyer.buy(seller.into(), price).await.expect("a decision")
}

/// The gold and the swords of each trader, once all sends have arrived.
async fn bags(sim: &Sim) -> Res<Vec<(u64, u64)>> {
    sim.settle().await;
    let mut bags = Vec::new();
    for name in NAMES {
        let trader = sim.actor::<Trader>(name).state().await?.ok_or(name)?;
        bags.push((trader.gold, trader.swords));
    }
    Ok(bags)
}

#[test]
#[ignore = "slow"]
fn of_two_simulated_bids_for_one_sword_one_wins_and_each_refused_bidder_learns_why() {
    simulate(async |sim| {
        let refusal = async |names, price| bid(&sim, names, price).await.unwrap_err();
        assert_eq!(refusal(["ann", "cy"], 101).await, "no gold");
        assert_eq!(refusal(["ann", "bob"], 29).await, "too low, bid 30");
        let bids = ["ann", "bob"].map(|buyer| bid(&sim, [buyer, "cy"], 40));
        let mut decisions = join_all(bids).await;
        decisions.sort();
        assert_eq!(decisions, [Ok(()), Err("sold out".into())]);
        let mut bags = bags(&sim).await?;
        bags[..2].sort_unstable();
        assert_eq!(bags, [(60, 2), (100, 1), (140, 0)]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn random_trades_neither_lose_nor_duplicate_gold_or_swords_under_simulated_faults() {
    simulate(async |sim| {
        let client = async |buyer| {
            for _ in 0..8 {
                let seller = NAMES[sim.random(0..3) as usize];
                if let Err(why) = bid(&sim, [buyer, seller], sim.random(20..70)).await {
                    assert!(
                        ["no gold", "sold out", "too low, bid 30"].contains(&&*why),
                        "{why}"
                    );
                }
                sim.sleep(Duration::from_millis(sim.random(0..1_000))).await;
            }
        };
        join_all(NAMES.map(client)).await;
        let bags = bags(&sim).await?.into_iter();
        assert_eq!(
            bags.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1)),
            (300, 3)
        );
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn the_daily_report_follows_summer_time_and_a_start_neither_skips_nor_repeats_a_day() {
    let simulation = Simulation::new().register(Daily::actor());
    simulation.run(seeds_at_depth(2, 6, 30), async |sim| {
        for (first, utc_hours) in [
            (date(2030, 3, 30), [6, 5, 5]),
            (date(2030, 10, 26), [5, 6, 6]),
        ] {
            let days = Vec::from_iter(first.series(1.day()).take(3));
            let daily = sim.actor::<Daily>(&first.to_string()).retry_for(MINUTE);
            for (day, hour) in days.iter().zip(utc_hours) {
                let due = SystemTime::try_from(TimeZone::UTC.to_timestamp(day.at(hour, 0, 0, 0))?)?;
                sim.sleep(due.duration_since(sim.now())? - 5 * MINUTE).await;
                daily.start().await?;
                assert_eq!(daily.timers().await?[0].due, due);
                // This call races with the tick.
                let race =
                    due - Duration::from_millis(5) + Duration::from_millis(sim.random(0..10));
                sim.sleep(race.duration_since(sim.now())?).await;
                daily.start().await?;
            }
            sim.sleep(5 * MINUTE).await;
            sim.settle().await;
            assert_eq!(daily.state().await?.ok_or("no state")?.reported, days);
            daily.delete().await?;
            sim.resume_faults();
        }
        Ok(())
    });
}

#[tokio::test]
async fn the_daily_report_makes_up_for_each_day_of_an_outage() -> Res {
    let first = TimeZone::UTC.to_datetime(Timestamp::now()).date() - 3.days();
    let missed = Vec::from_iter(first.series(1.day()).take(3));
    let stored = serde_json::json!({
        "type": "daily",
        "key": "sales",
        "timers": [{"name": "daily", "due_ms": 1, "call": {"tick": {"day": first}}}],
        "state": {"next": first, "reported": []},
    });
    let node = solo(Daily::actor()).await?;
    node.import(format!("{stored}\n").as_bytes()).await?;
    let daily = node.actor::<Daily>("sales");
    daily.start().await?;
    let has_all = async || matches!(daily.state().await, Ok(Some(state)) if state.reported.starts_with(&missed));
    statekeeper_harness::until("each missed day is reported", has_all).await;
    Ok(())
}
