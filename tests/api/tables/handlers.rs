//! Tests how a handler reads a table, and how its edits are committed or rolled back.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;

use futures_util::TryStreamExt;

use super::*;
use crate::actors::project::Bounds;

/// Each pair of bounds at these values, also those whose start is after their end.
fn all_bounds<T: Copy>(values: &[T]) -> Vec<Bounds<T>> {
    let at_values = values.iter().flat_map(|at| [Included(*at), Excluded(*at)]);
    let bounds = Vec::from_iter(at_values.chain([Unbounded]));
    let from = |start| bounds.iter().map(move |end| (start, *end));
    bounds.iter().copied().flat_map(from).collect()
}

fn both_ways(numbers: Vec<u32>) -> [Vec<u32>; 2] {
    [numbers.clone(), numbers.into_iter().rev().collect()]
}

#[tokio::test]
async fn ranges_of_a_table_and_of_an_index_equal_those_of_a_map() -> Res {
    let (_node, project) = solo().await?;
    let mut expected = Tickets::default();
    expected.edit(&project, &[put(10..30, "a")]).await?;
    // These edits find the index built.
    assert_eq!(project.digest().await?, expected.digest());
    let steps = [put(25..40, "bb"), Step::Remove(18..22)];
    expected.edit(&project, &steps).await?;
    for number in [9, 10, 20, 25] {
        assert_eq!(project.get(number).await?.as_ref(), expected.0.get(&number));
    }
    for range in all_bounds(&[0, 12, 20, 39]) {
        let numbers = expected.0.keys().filter(|number| range.contains(*number));
        let numbers = both_ways(numbers.copied().collect());
        assert_eq!(project.range(range).await?, numbers, "{range:?}");
    }
    let rows = expected.by_rank();
    let positions = Vec::from_iter(rows.iter().map(|(number, row)| (row.rank, *number)));
    let (early, late) = (Some(positions[7]), Some((3, 20)));
    for ranks in all_bounds(&[1, 3]) {
        for (after, before) in [(None, None), (early, None), (early, late), (late, early)] {
            let is_wanted = |position: &&(u8, u32)| {
                ranks.contains(&position.0)
                    && after.is_none_or(|after| after < **position)
                    && before.is_none_or(|before| **position < before)
            };
            let numbers = positions.iter().filter(is_wanted).map(|at| at.1);
            let found = project.ranked(ranks, after, before).await?;
            assert_eq!(found, both_ways(numbers.collect()), "{ranks:?} {after:?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_method_sees_its_own_edits() -> Res {
    let (_node, project) = solo().await?;
    let steps = vec![put(0..10, "a"), Step::Remove(0..4)];
    assert_eq!(project.edit(steps).await?, Ok(6));
    let steps = vec![put(0..1, "b"), Step::Clear, put(7..9, "c")];
    assert_eq!(project.edit(steps).await?, Ok(2));
    assert_eq!(project.range((Unbounded, Unbounded)).await?[0], [7, 8]);
    Ok(())
}

#[tokio::test]
async fn a_refusal_a_failure_and_a_panic_roll_all_changes_back_without_a_load() -> Res {
    let (node, project) = solo().await?;
    let mut expected = Tickets::default();
    expected.fill(&project, 100, "a").await?;
    project.digest().await?;
    let others = [
        Step::Label("urgent".to_owned()),
        Step::Emit,
        Step::Send("gemini".to_owned(), vec![put(0..1, "sent")]),
        Step::Later(vec![put(500..501, "late")]),
    ];
    let edits = [put(90..120, "b"), Step::Remove(0..20), put(5..95, "cc")];
    for edits in [&edits[..], &[put(0..5, "d"), Step::Clear, put(1..2, "e")]] {
        for end in [Step::Refuse, Step::Fail, Step::Panic] {
            let reply = project.edit([edits, &others, &[end]].concat()).await;
            assert!(!matches!(reply, Ok(Ok(_))), "{reply:?}");
            assert_eq!(project.digest().await?, expected.digest());
        }
    }
    assert_eq!(project.state().await?, Some(Project { edits: 1 }));
    assert_eq!(project.labels().await?, [""; 0]);

    let steps = [&edits[..], &others].concat();
    expected.edit(&project, &steps).await?;
    expected.apply(&[put(500..501, "late")]);
    let gemini = super::project(&node, "gemini");
    until("the timer and the send take effect once", async || {
        project.state().await == Ok(Some(Project { edits: 3 }))
            && gemini.state().await == Ok(Some(Project { edits: 1 }))
    })
    .await;
    assert_eq!(project.digest().await?, expected.digest());
    assert_eq!(project.labels().await?, ["urgent"]);
    assert_eq!(project.events().last(9).await?.events.len(), 1);
    assert_eq!(node.vitals().table_loads, 0);
    Ok(())
}

#[tokio::test]
async fn a_panic_of_an_index_crashes_only_its_own_call() -> Res {
    let (node, project) = solo().await?;
    let mut expected = Tickets::default();
    expected.edit(&project, &[put(0..3, "a")]).await?;
    let (bad_row, open) = (put(1..2, ""), Step::OpenBadIndex);
    for steps in [[bad_row.clone(), open.clone()], [open, bad_row]] {
        let reply = project.edit(steps.to_vec()).await;
        assert!(matches!(reply, Err(CallError::Crashed(_))), "{reply:?}");
        assert_eq!(project.digest().await?, expected.digest());
    }
    assert_eq!(node.vitals().table_loads, 0);
    Ok(())
}

#[tokio::test]
async fn a_read_cannot_edit_and_an_unlisted_table_cannot_be_opened() -> Res {
    let (_node, project) = solo().await?;
    project.edit(vec![put(0..3, "a")]).await??;
    let error = project.peek().await.unwrap_err().to_string();
    assert!(error.contains("let the method take `&mut self`"), "{error}");
    let error = project.edit(vec![Step::OpenUnlisted]).await.unwrap_err();
    assert!(error.to_string().contains("`tables(..)`"), "{error}");
    assert_eq!(project.digest().await?.0, 3);
    Ok(())
}

#[tokio::test]
async fn a_follower_on_another_node_sees_each_edit() -> Res {
    let cluster = Cluster::start(3, hosting).await?;
    let owner = project(&cluster.node(0), KEY);
    let mut expected = Tickets::default();
    expected.edit(&owner, &[put(0..3, "a")]).await?;
    let mut digests = project(&cluster.node(1), KEY).digest().follow();
    for step in [put(2..9, "b"), Step::Remove(0..4), Step::Clear] {
        expected.edit(&owner, &[step]).await?;
        while digests.try_next().await?.ok_or("it has ended")? != expected.digest() {}
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_page_is_left_of_a_cleared_an_emptied_or_a_deleted_table() -> Res {
    let (node, project) = solo().await?;
    for end in [Step::Clear, Step::Remove(0..200), Step::Delete] {
        Tickets::default().fill(&project, 200, "a").await?;
        has_pages(&node, 6..=6).await;
        project.edit(vec![end]).await??;
        has_pages(&node, 0..=0).await;
        assert_eq!(project.digest().await?.0, 0);
    }
    Tickets::default().fill(&project, 200, "b").await?;
    assert!(project.delete().await?);
    has_pages(&node, 0..=0).await;
    assert_eq!(node.vitals().memory_tables, 0);
    Ok(())
}

#[tokio::test]
async fn cleaning_keeps_the_pages_of_overwritten_rows_within_twice_the_table() -> Res {
    let (node, project) = solo().await?;
    let mut expected = Tickets::default();
    expected.fill(&project, 200, "a").await?;
    for letter in ["b", "c"].repeat(15) {
        expected.fill(&project, 30, letter).await?;
    }
    has_pages(&node, 6..=14).await;
    assert_eq!(project.digest().await?, expected.digest());
    Ok(())
}
