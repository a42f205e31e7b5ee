//! The accounts, and the audit of their books.
//!
//! Each account counts what it has sent to each peer, received from it, and got back. The sends
//! have settled when, for each pair, what was sent equals what was received or refunded. A lost
//! send, a duplicate, or a credit without its debit keeps a pair unequal for ever.
//!
//! Every other send wants its result, which names its payment. Some transfers start a job that
//! files a receipt outside the cluster. Each lost node fails that job, and its account retries it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, Context, GenServer, Job, JobContext, JobFailure, JobType, ReplyTo, SendResult,
};

pub(super) const ACCOUNTS: usize = 30;
const OPENING_BALANCE: i64 = 1_000;

/// How often this process has run the handler of a send.
pub(super) static DELIVERIES: AtomicU64 = AtomicU64::new(0);

/// Its key is its number. It may be overdrawn. The path is the directory of the receipts.
pub(super) struct Account(pub(super) PathBuf);

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Open(ReplyTo<()>),
    Transfer(usize, i64, ReplyTo<()>),
    Receive(Payment, ReplyTo<Result<i64, i64>>),
    Refund(usize, i64),
    /// The reply and the refusal are the number of the payment.
    Decided(usize, Payment, SendResult<Result<i64, i64>>),
    /// Whether the receipt had been filed under another id.
    Filed(bool),
    Refile(JobFailure),
}

/// The job that files a receipt, with the name of the job.
#[derive(Serialize, Deserialize)]
struct Receipt;

impl Job for Receipt {
    const NAME: &'static str = "receipt";
    const LOST_NODES: u32 = 0;
    const CONCURRENCY: u32 = 4;
    type Actor = Account;

    async fn run(self, account: &Account, cx: &JobContext<Account>) -> Result<Call, BoxError> {
        let dir = account.0.join(cx.name());
        std::fs::create_dir_all(dir.join(cx.id()))?;
        cx.sleep(Duration::from_millis(200)).await;
        Ok(Call::Filed(std::fs::read_dir(dir)?.count() > 1))
    }

    fn failed(self, failure: JobFailure) -> Call {
        Call::Refile(failure)
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Payment {
    from: usize,
    /// Counts the payments of this pair, from 1.
    number: i64,
    amount: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Book {
    balance: i64,
    /// The transfers that clients have ordered.
    orders: u64,
    /// The payments that arrived twice, or after a later one.
    out_of_order: u64,
    /// The results of other payments, and the receipts with two ids.
    mismatches: u64,
    /// The jobs that have not ended, and how often jobs were retried.
    unfiled: i64,
    retries: u64,
    peers: BTreeMap<String, Peer>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Peer {
    sent: Tally,
    refunded: Tally,
    /// How many results are missing.
    undecided: i64,
    received: Tally,
    latest_received: i64,
}

/// A number of payments, and their total amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Tally(i64, i64);

/// The totals of books that add up.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) orders: u64,
    pub(super) sends: i64,
    pub(super) refunds: i64,
    pub(super) retries: u64,
}

impl GenServer for Account {
    const NAME: &'static str = "account";
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Receipt>()];
    type State = Book;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Book, BoxError> {
        Ok(Book::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        book: &mut Book,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Open(to) => to.reply(&()),
            Call::Transfer(receiver, amount, to) => {
                book.orders += 1;
                pay(cx, book, receiver, amount)?;
                if rand::random_ratio(1, 10) {
                    cx.job(rand::random::<u64>().to_string()).start(Receipt)?;
                    book.unfiled += 1;
                }
                to.reply(&())
            }
            Call::Receive(payment, to) => {
                DELIVERIES.fetch_add(1, Relaxed);
                book.credit(&payment);
                // Some money moves on, so that sends cause sends.
                if rand::random_ratio(1, 10) {
                    pay(cx, book, any_account(), payment.amount)?;
                }
                // A refusal is random, so a payment that is handled twice may get both outcomes.
                match rand::random_ratio(1, 8) {
                    true => to.refuse(payment.number),
                    false => to.reply(&Ok(payment.number)),
                }
            }
            Call::Refund(receiver, amount) => {
                DELIVERIES.fetch_add(1, Relaxed);
                book.refund(receiver, amount);
                Ok(Answer::NONE)
            }
            Call::Decided(receiver, payment, result) => {
                let reply = result.into_result()?;
                book.mismatches += u64::from(reply.unwrap_or_else(|it| it) != payment.number);
                book.peer(receiver).undecided -= 1;
                if reply.is_err() {
                    book.refund(receiver, payment.amount);
                }
                Ok(Answer::NONE)
            }
            Call::Filed(is_twice) => {
                book.mismatches += u64::from(is_twice);
                book.unfiled -= 1;
                Ok(Answer::NONE)
            }
            Call::Refile(failure) => {
                cx.job(&failure.name).retry(&failure.id, Receipt)?;
                book.retries += 1;
                Ok(Answer::NONE)
            }
        }
    }
}

/// A random account. Three accounts are picked half of the time.
pub(super) fn any_account() -> usize {
    rand::random_range(0..if rand::random() { 3 } else { ACCOUNTS })
}

/// Checks the books of all accounts, in the order of their numbers.
///
/// # Errors
/// The books do not add up, or sends are still under way.
pub(super) fn audit(books: &[Book]) -> Result<Totals, String> {
    let mut totals = Totals::default();
    for (from, sender) in books.iter().enumerate() {
        if sender.out_of_order > 0 {
            return Err(format!("{from} got payments twice or out of order"));
        }
        let has_all_results = sender.peers.values().all(|it| it.undecided == 0);
        if sender.mismatches > 0 || sender.unfiled != 0 || !has_all_results {
            return Err(format!("{from} has wrong results or jobs: {sender:?}"));
        }
        totals.orders += sender.orders;
        totals.retries += sender.retries;
        for (to, receiver) in books.iter().enumerate() {
            let Peer { sent, refunded, .. } = sender.about(to);
            let received = receiver.about(from).received;
            if sent != Tally(received.0 + refunded.0, received.1 + refunded.1) {
                return Err(format!(
                    "from {from} to {to}: sent {sent:?}, received {received:?}, refunded {refunded:?}"
                ));
            }
            totals.sends += sent.0;
            totals.refunds += refunded.0;
        }
    }
    let sum: i64 = books.iter().map(|book| book.balance).sum();
    match sum - OPENING_BALANCE * ACCOUNTS as i64 {
        0 => Ok(totals),
        change => Err(format!("the sum has changed by {change}")),
    }
}

fn pay(cx: &Context<Account>, book: &mut Book, to: usize, amount: i64) -> Result<(), BoxError> {
    let payment = book.debit(cx.key().parse()?, to, amount);
    let (key, receive) = (to.to_string(), |reply| Call::Receive(payment, reply));
    if rand::random() {
        cx.send_with_result::<Account, _>(&key, receive, |it| Call::Decided(to, payment, it))?;
        book.peer(to).undecided += 1;
    } else {
        cx.send::<Account>(&key, receive(ReplyTo::NOBODY))?
            .or_else(Call::Refund(to, amount))?;
    }
    Ok(())
}

impl Book {
    fn new() -> Self {
        Self {
            balance: OPENING_BALANCE,
            orders: 0,
            out_of_order: 0,
            mismatches: 0,
            unfiled: 0,
            retries: 0,
            peers: BTreeMap::new(),
        }
    }

    fn debit(&mut self, from: usize, to: usize, amount: i64) -> Payment {
        self.balance -= amount;
        let sent = &mut self.peer(to).sent;
        sent.add(amount);
        Payment {
            from,
            number: sent.0,
            amount,
        }
    }

    fn credit(&mut self, payment: &Payment) {
        self.balance += payment.amount;
        self.out_of_order += u64::from(payment.number <= self.about(payment.from).latest_received);
        let peer = self.peer(payment.from);
        peer.received.add(payment.amount);
        peer.latest_received = payment.number;
    }

    fn refund(&mut self, receiver: usize, amount: i64) {
        self.balance += amount;
        self.peer(receiver).refunded.add(amount);
    }

    fn peer(&mut self, number: usize) -> &mut Peer {
        self.peers.entry(number.to_string()).or_default()
    }

    fn about(&self, number: usize) -> Peer {
        let peer = self.peers.get(&number.to_string());
        peer.copied().unwrap_or_default()
    }
}

impl Tally {
    fn add(&mut self, amount: i64) {
        *self = Self(self.0 + 1, self.1 + amount);
    }
}

#[test]
fn the_audit_finds_each_kind_of_fault() {
    let adds_up = |is_debited: bool, arrivals: &[usize]| {
        let mut books = vec![Book::new(); ACCOUNTS];
        let payments = [books[0].debit(0, 1, 5), books[0].debit(0, 1, 5)];
        if !is_debited {
            books[0] = Book::new();
        }
        for at in arrivals {
            books[1].credit(&payments[*at]);
        }
        audit(&books).is_ok()
    };
    assert!(adds_up(true, &[0, 1]));
    assert!(!adds_up(true, &[1]), "a payment is lost");
    assert!(!adds_up(true, &[0, 0]), "a duplicate hides a loss");
    assert!(!adds_up(true, &[1, 0]), "the order is wrong");
    assert!(!adds_up(false, &[0, 1]), "credits have no debits");
}
