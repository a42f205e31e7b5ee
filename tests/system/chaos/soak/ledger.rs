//! The acknowledged operations of each account, and the exact states that follow from them.
//!
//! An account has one operation under way at a time, and replies with its number. So a reply shows
//! a repeated operation at once, and also how many of the latest ones are lost. Only a restore
//! may take operations back, and only those that it has put in doubt.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use statekeeper_harness::lock;
use statekeeper_harness::rng::Rng;

use super::client::{Client, for_each};
use super::wait_long;

pub(super) const PROFILE_BYTES: usize = 32_000;

/// The accounts below this number get most of the operations.
pub(super) const BUSY: usize = 100;

pub(super) const BOOKS: usize = 4;

const NOTE: &str = "a note of the usual length, which an event and a row of a table both keep";

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Deposit,
    Pay { payee: usize },
    Remind { at: SystemTime },
    Charge,
}

#[derive(Clone, Debug)]
struct Operation {
    kind: Kind,
    euros: i64,
    acknowledged: Instant,
    is_in_doubt: bool,
}

pub(super) struct Ledger {
    accounts: Vec<Mutex<Vec<Operation>>>,
    /// The acknowledged calls of the hot actor.
    passes: AtomicU64,
}

impl Ledger {
    /// Creates so many accounts.
    pub(super) fn open(client: &Client, accounts: usize) -> Self {
        for_each(accounts, |account| {
            let arguments = json!({"profile": profile(account)});
            client.post(&format!("/actors/account/{account}/open"), &arguments);
        });
        Self {
            accounts: (0..accounts).map(|_| Mutex::default()).collect(),
            passes: AtomicU64::new(0),
        }
    }

    pub(super) fn accounts(&self) -> usize {
        self.accounts.len()
    }

    pub(super) fn operations(&self) -> usize {
        self.accounts
            .iter()
            .map(|account| lock(account).len())
            .sum()
    }

    /// Carries out an operation, with an amount by chance.
    pub(super) fn operate(&self, client: &Client, account: usize, kind: Kind, rng: &mut Rng) {
        let (method, mut arguments) = match kind {
            Kind::Deposit => ("deposit", json!({})),
            Kind::Pay { payee } => ("pay", json!({"payee": payee.to_string()})),
            Kind::Charge => ("charge", json!({})),
            Kind::Remind { at } => {
                let at = at.duration_since(UNIX_EPOCH).expect("a later time");
                ("remind", json!({"at_ms": at.as_millis() as u64}))
            }
        };
        let euros = rng.between(1, 1_000) as i64;
        let book = (account % BOOKS).to_string();
        arguments["ticket"] =
            json!({"id": client.new_id(), "euros": euros, "book": book, "note": NOTE});

        let mut operations = lock(&self.accounts[account]);
        let reply = client.post(&format!("/actors/account/{account}/{method}"), &arguments);
        let number = reply.as_u64().expect("an account keeps its latest reply");
        Self::reconcile(account, &mut operations, number as usize - 1);
        operations.push(Operation {
            kind,
            euros,
            acknowledged: Instant::now(),
            is_in_doubt: false,
        });
    }

    /// Sets the field that the second release has added.
    pub(super) fn tag_accounts(&self, client: &Client) {
        for_each(self.accounts(), |account| {
            if let tag @ 1.. = tag_of(account) {
                let _turn = lock(&self.accounts[account]);
                client.post(
                    &format!("/actors/account/{account}/tag"),
                    &json!({"tag": tag}),
                );
            }
        });
    }

    pub(super) fn call_hot_actor(&self, client: &Client) {
        client.post("/actors/turnstile/gate/pass", &json!({}));
        self.passes.fetch_add(1, Relaxed);
    }

    /// The ledger of a restore point that has all operations before this time, and some later ones.
    pub(super) fn of_point_after(&self, time: Instant) -> Self {
        let copy = |account: &Mutex<Vec<Operation>>| {
            let mut operations = lock(account).clone();
            for operation in &mut operations {
                operation.is_in_doubt = operation.acknowledged >= time;
            }
            Mutex::new(operations)
        };
        Self {
            accounts: self.accounts.iter().map(copy).collect(),
            passes: self.passes.load(Relaxed).into(),
        }
    }

    /// Checks an account that says it has so many operations, and drops those that it lacks.
    fn reconcile(account: usize, operations: &mut Vec<Operation>, count: usize) {
        assert!(
            count <= operations.len(),
            "account {account} has applied an operation twice"
        );
        for operation in operations.drain(count..) {
            assert!(
                operation.is_in_doubt,
                "account {account} has lost {operation:?}"
            );
        }
    }

    /// Waits until all background work has ended, and then compares each actor with the ledger. No
    /// client may run.
    pub(super) fn audit(&self, client: &Client) {
        let statement = |account| client.get(&format!("/actors/account/{account}/statement"));
        for_each(self.accounts(), |account| {
            let mut operations = lock(&self.accounts[account]);
            if operations.last().is_some_and(|last| last.is_in_doubt) {
                let count = statement(account)["count"].as_u64().expect("a number");
                Self::reconcile(account, &mut operations, count as usize);
            }
        });
        let (balances, books) = self.expected();
        for (book, (count, euros)) in books.into_iter().enumerate() {
            wait_long(|| {
                let total = client.get(&format!("/actors/book/{book}/total"));
                let expected = json!({"count": count, "euros": euros});
                let difference = format!("book {book} has {total}, not {expected}");
                assert!(
                    total["count"].as_u64() <= Some(count),
                    "applied twice: {difference}"
                );
                (total == expected).then_some(()).ok_or(difference)
            });
        }
        for_each(self.accounts(), |account| {
            let count = lock(&self.accounts[account]).len() as u64;
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(profile(account));
            let (euros, tag) = (balances[account], tag_of(account));
            let expected =
                json!({"count": count, "euros": euros, "profile_hash": hash, "tag": tag});
            assert_eq!(
                statement(account),
                expected,
                "account {account} is wrong or has lost work"
            );
            if account < BUSY {
                assert_history(
                    &client.get(&format!("/actors/account/{account}/-/history?limit=400")),
                    count,
                );
            }
        });
        assert_eq!(
            client.get("/actors/turnstile/gate/count"),
            self.passes.load(Relaxed)
        );
    }

    /// The balance of each account, and the number and the sum of the orders of each book.
    fn expected(&self) -> (Vec<i64>, [(u64, i64); BOOKS]) {
        let mut balances = vec![0; self.accounts()];
        let mut books = [(0, 0); BOOKS];
        for (account, operations) in self.accounts.iter().enumerate() {
            for Operation { kind, euros, .. } in lock(operations).iter() {
                match kind {
                    // The payee refuses these.
                    Kind::Pay { .. } if euros % 5 == 0 => {}
                    Kind::Pay { payee } => {
                        balances[account] -= euros;
                        balances[*payee] += euros;
                    }
                    Kind::Deposit | Kind::Remind { .. } | Kind::Charge => {
                        balances[account] += euros
                    }
                }
                if !matches!(kind, Kind::Deposit) {
                    let (count, sum) = &mut books[account % BOOKS];
                    *count += 1;
                    *sum += euros;
                }
            }
        }
        (balances, books)
    }
}

/// Checks that a page has the latest events of an account with so many operations.
fn assert_history(page: &Value, count: u64) {
    let events = page["events"].as_array().expect("a list").iter();
    let numbers = Vec::from_iter(events.filter_map(|event| event["event"]["count"].as_u64()));
    assert_eq!(
        numbers,
        Vec::from_iter(count.saturating_sub(400) + 1..=count)
    );
}

/// The busy accounts and some others get a tag.
fn tag_of(account: usize) -> usize {
    match account < BUSY || account.is_multiple_of(20) {
        true => account + 1,
        false => 0,
    }
}

/// A text that only this account has, and that compresses to no less than half.
fn profile(account: usize) -> String {
    let mut rng = Rng::new(account as u64);
    let parts = (0..PROFILE_BYTES / 16).map(|_| format!("{:016x}", rng.next_u64()));
    parts.collect()
}
