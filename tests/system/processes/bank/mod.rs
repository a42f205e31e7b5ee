//! Reliable sends with real processes: a bank on three nodes with disks. Clients order transfers
//! all the time, and the receivers refuse some. After each fault, the sum of all accounts is as
//! before, and each send has been received or refunded exactly once.
//!
//! ```text
//!   a test ──► Bank ──► three nodes, each with clients; `kill -9` drops unsynced writes
//!                └────► audit of the books of all accounts, once the sends have settled
//! ```
//! `STATEKEEPER_TEST_ROUNDS` sets the number of rounds of each test. `--nocapture` shows them.
//!
//! Half of the sends want their result, which must arrive once. Some transfers start a job that
//! each lost node fails, and whose retries must keep one id.

mod account;
mod fixture;
mod network;
mod node;

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::wait_until;

use account::ACCOUNTS;
use fixture::Bank;
use node::NODES;

#[test]
#[ignore = "slow"]
fn power_losses_do_not_change_the_sum() {
    run_rounds(Bank::new(), "power loss", at_depth(2, 5, 20), |bank, _| {
        bank.lose_power();
        bank.start_all();
        bank.check();
        // No client has run in these processes, so these sends come from the disks.
        eprintln!("{} deliveries after the cold start", bank.progress().1);
    });
}

/// The bank goes on in the new cluster, so a late duplicate shows in the next round.
#[test]
#[ignore = "slow"]
fn an_export_under_load_has_the_same_sum_in_an_empty_cluster() {
    run_rounds(Bank::new(), "export", at_depth(1, 5, 20), |bank, node| {
        let file = bank.cluster.sandbox.path("bank.jsonl");
        let file = file.display();
        let all: Result<usize, String> = Ok(ACCOUNTS);
        let exported: Result<_, _> = bank.ask(node, &format!("export {file}"));
        assert_eq!(exported, all);
        bank.replace_cluster();
        let imported: Result<_, _> = bank.ask(node, &format!("import {file}"));
        assert_eq!(imported, all);
        bank.check();
        // No client has run in this cluster, so these sends come from the export.
        eprintln!("{} deliveries after the import", bank.progress().1);
    });
}

#[test]
#[ignore = "slow"]
fn kills_do_not_change_the_sum() {
    run_rounds(Bank::new(), "kill", at_depth(1, 3, 10), |bank, node| {
        bank.kill(node);
        // The node returns at once, or after the others have taken over.
        if rand::random() {
            bank.work(some());
        }
        bank.start(node);
        bank.wait_safe();
        bank.work(some());
        bank.check();
    });
}

#[test]
#[ignore = "slow"]
fn jobs_that_a_kill_interrupts_are_retried_under_their_ids() {
    let mut bank = Bank::new();
    for round in 0..40 {
        bank.work(60);
        bank.kill(round % NODES);
        bank.start(round % NODES);
        bank.wait_safe();
        bank.check();
        if bank.checked.retries > 0 {
            return;
        }
    }
    panic!("no job was retried");
}

#[test]
#[ignore = "slow"]
fn rolling_restarts_do_not_change_the_sum() {
    let rounds = at_depth(1, 1, 4);
    run_rounds(Bank::new(), "rolling restart", rounds, |bank, _| {
        for node in 0..NODES {
            bank.leave(node);
            bank.start(node);
            bank.wait_safe();
            bank.work(some());
        }
        bank.check();
    });
}

#[test]
#[ignore = "slow"]
fn partitions_do_not_change_the_sum() {
    let rounds = at_depth(1, 3, 10);
    run_rounds(Bank::with_proxies(), "partition", rounds, |bank, node| {
        bank.isolate(Some(node));
        wait_until("only the majority serves", || {
            (0..NODES).all(|it| {
                bank.ask::<usize>(it, "members") == if it == node { 0 } else { NODES - 1 }
            })
        });
        bank.work(some());
        bank.isolate(None);
        bank.wait_safe();
        bank.work(some());
        bank.check();
    });
}

/// Runs each round under load, with the next node. A round injects a fault, and checks the books.
fn run_rounds(mut bank: Bank, fault: &str, rounds: usize, round: impl Fn(&mut Bank, usize)) {
    let given = std::env::var("STATEKEEPER_TEST_ROUNDS");
    let rounds = given.map_or(rounds, |rounds| rounds.parse().expect("a number"));
    for number in 1..=rounds {
        bank.work(some());
        round(&mut bank, number % NODES);
        eprintln!("{fault} {number} of {rounds}: {:?}", bank.checked);
    }
    // The bank still works, and the last fault has no late effect.
    bank.work(150);
    bank.check();
    assert!(bank.checked.refunds > 0, "{:?}", bank.checked);
}

/// An amount of work. It is random, so that faults meet the sends in all their steps.
fn some() -> u64 {
    rand::random_range(10..80)
}
