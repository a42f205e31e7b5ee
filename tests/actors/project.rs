//! An actor with two tables, and the map that its first table must equal.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Bound, Range};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, MethodError, Node, Reply, Table, TableIndex};
use statekeeper_harness::WAIT_TIMEOUT;
use statekeeper_harness::rng::Rng;

use super::Res;

pub(crate) const TICKETS: Table<u32, Ticket> = Table::new("tickets");
const LABELS: Table<String, ()> = Table::new("labels");
const UNLISTED: Table<u32, ()> = Table::new("unlisted");
const BY_RANK: TableIndex<Ticket, u8> = TableIndex::new("by_rank", |ticket| ticket.rank);
const BY_FIRST_BYTE: TableIndex<Ticket, u8> =
    TableIndex::new("by_first_byte", |ticket| ticket.text.as_bytes()[0]);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) rank: u8,
    pub(crate) text: String,
}

/// The expected rows of the table of tickets.
#[derive(Clone, Default)]
pub(crate) struct Tickets(pub(crate) BTreeMap<u32, Ticket>);

/// One action of the method `edit`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Gives these tickets this text, and ranks that depend on its length.
    Put(Range<u32>, String),
    Remove(Range<u32>),
    Clear,
    Label(String),
    Emit,
    /// Sends these steps to that project.
    Send(String, Vec<Step>),
    /// Sets a timer for these steps, which is due at once.
    Later(Vec<Step>),
    Delete,
    OpenUnlisted,
    /// Opens an index that panics at an empty text.
    OpenBadIndex,
    Refuse,
    Fail,
    Panic,
}

pub(crate) type Bounds<T> = (Bound<T>, Bound<T>);

/// The number of tickets, and their hashes in the order of the keys and of the index.
pub(crate) type Digest = (usize, u64, u64);

/// Its state counts the calls of `edit`.
#[derive(Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Project {
    pub(crate) edits: u64,
}

#[statekeeper::actor(name = "project", tables(TICKETS, LABELS), event = u64)]
impl Project {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    /// Returns the number of tickets after the steps.
    pub(crate) async fn edit(
        &mut self,
        cx: &Context<Self>,
        steps: Vec<Step>,
    ) -> Reply<usize, String> {
        self.edits += 1;
        let mut tickets = cx.table(TICKETS).await?;
        for step in steps {
            match step {
                Step::Put(numbers, text) => {
                    for number in numbers {
                        tickets.insert(number, &ticket(number, &text))?;
                    }
                }
                Step::Remove(numbers) => {
                    for (number, ticket) in tickets.range(numbers) {
                        assert_eq!(tickets.remove(&number)?, Some(ticket));
                    }
                }
                Step::Clear => tickets.clear(),
                Step::Label(label) => cx.table(LABELS).await?.insert(label, &())?,
                Step::Emit => _ = cx.emit(&self.edits)?,
                Step::Send(key, steps) => _ = cx.actor::<Self>(&key).edit(steps).send(cx)?,
                Step::Later(steps) => self.edit_later(cx, steps)?,
                Step::OpenBadIndex => _ = tickets.index(BY_FIRST_BYTE).await?,
                Step::Delete => cx.delete(),
                Step::OpenUnlisted => _ = cx.table(UNLISTED).await?,
                Step::Refuse => return Err("refused".to_owned().into()),
                Step::Fail => return Err(MethodError::failed("no luck")),
                Step::Panic => panic!("on purpose"),
            }
        }
        Ok(tickets.len())
    }

    /// Opens no table itself.
    pub(crate) fn edit_later(
        &mut self,
        cx: &Context<Self>,
        steps: Vec<Step>,
    ) -> Result<(), CallError> {
        cx.timer("later").after(Duration::ZERO, cx.me().edit(steps))
    }

    pub(crate) async fn get(
        &self,
        cx: &Context<Self>,
        number: u32,
    ) -> Result<Option<Ticket>, CallError> {
        Ok(cx.table(TICKETS).await?.get(&number))
    }

    /// The numbers in a range, forwards and backwards.
    pub(crate) async fn range(
        &self,
        cx: &Context<Self>,
        numbers: Bounds<u32>,
    ) -> Result<[Vec<u32>; 2], CallError> {
        let tickets = cx.table(TICKETS).await?;
        Ok(both_ways(|| tickets.range(numbers)))
    }

    /// The same for a range of the index, between two rows.
    pub(crate) async fn ranked(
        &self,
        cx: &Context<Self>,
        ranks: Bounds<u8>,
        after: Option<(u8, u32)>,
        before: Option<(u8, u32)>,
    ) -> Result<[Vec<u32>; 2], CallError> {
        let by_rank = cx.table(TICKETS).await?.index(BY_RANK).await?;
        let between = by_rank.after(after).clone().before(before);
        Ok(both_ways(|| between.range(ranks)))
    }

    pub(crate) async fn labels(&self, cx: &Context<Self>) -> Result<Vec<String>, CallError> {
        let labels = cx.table(LABELS).await?;
        Ok(labels.iter().map(|(label, ())| label).collect())
    }

    pub(crate) async fn digest(&self, cx: &Context<Self>) -> Result<Digest, CallError> {
        let tickets = cx.table(TICKETS).await?;
        let by_rank = tickets.index(BY_RANK).await?;
        Ok((tickets.len(), hash(tickets.iter()), hash(by_rank.iter())))
    }

    /// A read that edits, by mistake.
    pub(crate) async fn peek(&self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.table(TICKETS).await?.clear();
        Ok(())
    }
}

impl Tickets {
    /// Takes the steps of a call that has succeeded.
    pub(crate) fn apply(&mut self, steps: &[Step]) {
        for step in steps {
            match step {
                Step::Put(numbers, text) => {
                    let rows = numbers.clone().map(|number| (number, ticket(number, text)));
                    self.0.extend(rows);
                }
                Step::Remove(numbers) => self.0.retain(|number, _| !numbers.contains(number)),
                Step::Clear | Step::Delete => self.0.clear(),
                _ => {}
            }
        }
    }

    /// Makes a call with these steps, which must succeed, and takes them too.
    pub(crate) async fn edit(&mut self, project: &ProjectClient, steps: &[Step]) -> Res {
        project.edit(steps.to_vec()).await??;
        self.apply(steps);
        Ok(())
    }

    /// Gives so many tickets a text of 1,000 bytes. About thirty fill a page.
    pub(crate) async fn fill(&mut self, project: &ProjectClient, count: u32, letter: &str) -> Res {
        for start in (0..count).step_by(100) {
            let put = Step::Put(start..count.min(start + 100), letter.repeat(1_000));
            self.edit(project, &[put]).await?;
        }
        Ok(())
    }

    pub(crate) fn by_rank(&self) -> Vec<(u32, Ticket)> {
        let mut rows = Vec::from_iter(self.0.clone());
        rows.sort_by_key(|(_, ticket)| ticket.rank);
        rows
    }

    pub(crate) fn digest(&self) -> Digest {
        (self.0.len(), hash(self.0.clone()), hash(self.by_rank()))
    }
}

/// A client that retries.
pub(crate) fn project(node: &Node, key: &str) -> ProjectClient {
    node.actor::<Project>(key).retry_for(WAIT_TIMEOUT)
}

/// Random edits of up to 300 tickets, which fill several pages.
pub(crate) fn random_steps(rng: &mut Rng) -> Vec<Step> {
    let count = rng.between(1, 4);
    let step = |_| {
        let start = rng.between(0, 300) as u32;
        let numbers = start..start + rng.between(1, 30) as u32;
        match rng.between(0, 100) {
            0 => Step::Clear,
            1..25 => Step::Remove(numbers),
            _ => Step::Put(numbers, "x".repeat(rng.between(0, 1_000) as usize)),
        }
    };
    (0..count).map(step).collect()
}

fn ticket(number: u32, text: &str) -> Ticket {
    Ticket {
        rank: ((number as usize * 3 + text.len()) % 5) as u8,
        text: text.to_owned(),
    }
}

fn both_ways<I: DoubleEndedIterator<Item = (u32, Ticket)>>(rows: impl Fn() -> I) -> [Vec<u32>; 2] {
    let number = |(number, _)| number;
    assert_eq!(rows().count(), rows().map(number).fold(0, |sum, _| sum + 1));
    [
        rows().map(number).collect(),
        rows().rev().map(number).collect(),
    ]
}

fn hash(rows: impl IntoIterator<Item = (u32, Ticket)>) -> u64 {
    let mut hasher = DefaultHasher::new();
    rows.into_iter().for_each(|row| row.hash(&mut hasher));
    hasher.finish()
}
