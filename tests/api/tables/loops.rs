//! A loop over an index that edits the rows which it reads.

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context, Table, TableIndex};

use super::*;

const DAYS: Table<u8, i32> = Table::new("days");
const BY_DAY: TableIndex<i32, i32> = TableIndex::new("by_day", |day| *day);

/// The change that the loop makes to each row.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Edit {
    Shift(i32),
    /// Removes the row, and inserts it again.
    Reinsert(i32),
    /// The same for all rows, including those that the loop has not reached.
    ShiftAll(i32),
    ReinsertAll(i32),
}

#[derive(Default, Serialize, Deserialize)]
struct Calendar;

#[statekeeper::actor(name = "calendar", tables(DAYS))]
impl Calendar {
    /// Returns the keys that the loop has got.
    async fn run(
        &mut self,
        cx: &Context<Self>,
        edit: Edit,
        is_reversed: bool,
    ) -> Result<Vec<u8>, BoxError> {
        let mut days = cx.table(DAYS).await?;
        (1..=3).try_for_each(|key| days.insert(key, &key.into()))?;
        let mut rows = days.index(BY_DAY).await?.range(-100..100);
        let mut keys = Vec::new();
        while let Some((key, day)) = if is_reversed {
            rows.next_back()
        } else {
            rows.next()
        } {
            keys.push(key);
            match edit {
                Edit::Shift(by) => days.insert(key, &(day + by))?,
                Edit::Reinsert(by) => {
                    days.remove(&key)?;
                    days.insert(key, &(day + by))?;
                }
                Edit::ShiftAll(by) | Edit::ReinsertAll(by) => {
                    for (key, day) in &days {
                        if matches!(edit, Edit::ReinsertAll(_)) {
                            days.remove(&key)?;
                        }
                        days.insert(key, &(day + by))?;
                    }
                }
            }
        }
        Ok(keys)
    }
}

#[tokio::test]
async fn each_row_comes_once_wherever_an_edit_moves_it() -> Res {
    let node = testing::solo().register(Calendar::actor()).start().await?;
    let kinds = [
        Edit::Shift,
        Edit::Reinsert,
        Edit::ShiftAll,
        Edit::ReinsertAll,
    ];
    for edit in kinds.into_iter().flat_map(|kind| [-7, -1, 1, 7].map(kind)) {
        for is_reversed in [false, true] {
            let mut keys = node.actor::<Calendar>("a").run(edit, is_reversed).await?;
            keys.sort_unstable();
            assert_eq!(keys, [1, 2, 3], "{edit:?}, reversed: {is_reversed}");
        }
    }
    Ok(())
}
