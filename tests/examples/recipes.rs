//! Tests the recipes of the guide while nodes are killed. Their code is in `examples/recipes`, and
//! the guide must show the same.

use std::fmt;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use statekeeper::config::{Config, Millis};
use statekeeper::testing::Cluster;
use statekeeper::{BoxError, CallError, GenServer, Node, NodeName, ReplyTo};
use tempfile::TempDir;

use crate::support::WAIT_TIMEOUT;
use crate::support::depth::at_depth;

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

use database::{Player, Table};
use payments::Account;
use rounds::Price;

/// The number of nodes that host actors. The node after them runs the clients, and hosts none.
const BACKENDS: usize = 3;
const FRONT: usize = BACKENDS;

/// Starts the nodes. `adapt` changes the configuration of each. The returned directory holds their
/// shared table.
async fn start(adapt: fn(&mut Config)) -> Result<(Cluster, TempDir), BoxError> {
    let dir = tempfile::tempdir()?;
    let table = dir.path().to_path_buf();
    let cluster = Cluster::start(BACKENDS + 1, move |mut config| {
        adapt(&mut config);
        let is_front = config.name.starts_with(&format!("node{FRONT}@"));
        let builder = Node::builder(config);
        match is_front {
            true => builder,
            false => builder
                .register(Account)
                .register(Price)
                .register(Player(Table(table.clone()))),
        }
    });
    Ok((cluster.await?, dir))
}

/// Pays, and retries until the outcome is known. Returns whether the payment was accepted.
async fn pay(node: &Node, number: u64, (from, to): (&str, &str), amount: u64) -> bool {
    let account = node.server::<Account>(from).with_id((from, number));
    let begun = Instant::now();
    loop {
        let to = to.to_owned();
        let pay = |reply| payments::Call::Pay { to, amount, reply };
        match account.call(pay).await {
            Ok(Ok(_)) | Err(CallError::Answer(_)) => return true,
            // The reason for the refusal has left the dedup window.
            Err(CallError::Failed(_)) => return false,
            Ok(Err(refusal)) => {
                assert_eq!(refusal, payments::Refusal::BalanceTooLow);
                return false;
            }
            // Two nodes were killed while they had the call, so it is quarantined.
            Err(CallError::Crashed(_)) => return false,
            Err(error) => assert!(begun.elapsed() < WAIT_TIMEOUT / 2, "{from}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Polls an actor until its answer satisfies `is_wanted`.
async fn until<G: GenServer, T: DeserializeOwned + fmt::Debug>(
    node: &Node,
    name: &str,
    show: fn(ReplyTo<T>) -> G::Call,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let (server, begun) = (node.server::<G>(name), Instant::now());
    loop {
        let shown = server.call(show).await;
        match shown {
            Ok(shown) if is_wanted(&shown) => return shown,
            shown => assert!(begun.elapsed() < WAIT_TIMEOUT / 2, "{name} says {shown:?}"),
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
        let show = payments::Call::Show;
        until::<Account, _>(node, name, show, |shown| *shown == (due, 0)).await;
    }
}

#[tokio::test]
async fn whichever_node_is_killed_the_recipes_hold() -> Result<(), BoxError> {
    let (cluster, dir) = start(|_| {}).await?;
    let node = &cluster.node(FRONT);
    let (seen, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let goes_on = || !is_over.load(SeqCst);
    let tea = node.server::<Price>("tea");
    while tea.call(rounds::Call::Follow).await.is_err() {}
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
            let (show, last) = (rounds::Call::Show, seen.load(SeqCst));
            let known = until::<Price, _>(node, "tea", show, |known| known.rounds > last).await;
            seen.store(known.rounds, SeqCst);
        }
    };
    let reward = async {
        let mut points = 0;
        while goes_on() {
            points += 5;
            let alice = node.server::<Player>("alice").with_id(points);
            loop {
                match alice.call(|to| database::Reward(5, to)).await {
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
async fn two_accounts_that_pay_each_other_at_the_same_time_both_come_to_an_end()
-> Result<(), BoxError> {
    let (cluster, _dir) = start(|_| {}).await?;
    pay_each_other(&cluster.node(FRONT), 2, |number| {
        number < at_depth(50, 300, 300)
    })
    .await;
    Ok(())
}

/// Creates actors until the node numbers of one's owner and keeper satisfy `is_wanted`.
async fn find<G: GenServer, T: DeserializeOwned + fmt::Debug>(
    node: &Node,
    show: fn(ReplyTo<T>) -> G::Call,
    is_wanted: impl Fn([usize; 2]) -> bool,
) -> (String, [usize; 2]) {
    for number in 0.. {
        let key = format!("{}{number}", G::NAME);
        until::<G, _>(node, &key, show, |_| true).await;
        let found = node.whereis::<G>(&key).await.expect("an answer");
        let found = found.expect("it was just called");
        let place = |name: &NodeName| (0..=FRONT).find(|it| format!("node{it}") == name.short());
        let places = [found.node.as_ref(), found.keepers.first()];
        let places = places.map(|name| name.and_then(place).expect("it is active"));
        if is_wanted(places) {
            return (key, places);
        }
    }
    unreachable!("there are enough names")
}

/// A payment must not arrive while the paying account can still lose its record of it.
#[tokio::test]
async fn a_payment_whose_node_is_lost_while_its_keeper_hangs_is_not_made_twice()
-> Result<(), BoxError> {
    // The partitioned node must not be evicted.
    let (cluster, _dir) = start(|config| config.timings.suspicion = Millis(60_000)).await?;
    let node = &cluster.node(FRONT);
    let (show, see) = (payments::Call::Show, rounds::Call::Show);
    let (payer, [owner, keeper]) = find::<Account, _>(node, show, |[_, it]| it < FRONT).await;
    let is_away = |places: [usize; 2]| places[0] != owner && !places.contains(&keeper);
    let (payee, _) = find::<Account, _>(node, show, is_away).await;
    let (clock, _) = find::<Price, _>(node, see, is_away).await;
    let follow = node.server::<Price>(&clock);
    follow.call(rounds::Call::Follow).await?;
    for other in (0..=FRONT).filter(|other| *other != keeper) {
        cluster.cut(keeper, other);
    }
    // The outcomes of the payments are unknown.
    let pay = async |amount| {
        let to = payee.clone();
        let pay = |reply| payments::Call::Pay { to, amount, reply };
        let _ = node.server::<Account>(&payer).call(pay).await;
    };
    // Other timers keep firing meanwhile.
    let rounds = async |count| {
        until::<Price, _>(node, &clock, see, |known| known.rounds > count).await;
    };
    // The keeper has not acknowledged the frame with the first payment, so the second one has not
    // been sent yet.
    let second = async {
        rounds(5).await;
        let lose = async {
            rounds(10).await;
            cluster.kill(owner).await;
            cluster.heal();
        };
        tokio::join!(pay(300), lose);
    };
    tokio::join!(pay(1), second);
    let (left, _) = until::<Account, _>(node, &payer, show, |(_, open)| *open == 0).await;
    let (got, _) = until::<Account, _>(node, &payee, show, |_| true).await;
    assert_eq!(left + got, 2_000, "{payer} has {left}, {payee} has {got}");
    Ok(())
}

#[test]
fn the_guide_shows_the_recipes_as_they_are_tested() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (recipe, page) in [
        ("recipes/payments", "other_servers"),
        ("recipes/rounds", "timers"),
        ("recipes/database", "databases"),
        ("recipes/traces", "tracing"),
        ("polls", "web"),
        ("bank", "production"),
    ] {
        let read = |path: &str| fs::read_to_string(root.join(path)).expect("a file");
        let code = read(&format!("examples/{recipe}.rs"));
        let (_, code) = code
            .split_once("\n\n")
            .expect("a first line that says what it is");
        let code = code.split("\n#[cfg(test)]").next().unwrap_or(code);
        let page = read(&format!("docs/{page}.md"));
        assert!(
            page.contains(code),
            "copy examples/{recipe}.rs into the page"
        );
    }
}
