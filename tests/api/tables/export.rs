//! Tables in exports and imports, and the loss of a page.

use statekeeper::UnreadableKind;
use statekeeper::saved::PAGE_TYPES;

use super::*;
use crate::actors::pages::{Page, until_settled};

/// Fills three pages, and exports them once they are archived. Returns the rows and the export.
async fn export_three_pages(node: &Node, project: &ProjectClient) -> Res<(Tickets, String)> {
    let mut rows = Tickets::default();
    rows.fill(project, 100, "a").await?;
    has_pages(node, 3..=3).await;
    Ok((rows, export(node).await?))
}

#[tokio::test]
#[ignore = "slow"]
async fn an_import_brings_each_row_and_leaves_no_page_of_the_table_that_it_replaces() -> Res {
    let (node, project) = solo().await?;
    let mut expected = Tickets::default();
    expected.fill(&project, 200, "a").await?;
    let steps = [Step::Remove(5..9), Step::Label("urgent".to_owned())];
    expected.edit(&project, &steps).await?;
    let lines = export(&node).await?;

    let (other, there) = solo().await?;
    let mut replaced = Tickets::default();
    replaced.fill(&there, 400, "b").await?;
    other.import(lines.as_bytes()).await?;
    assert_eq!(there.digest().await?, replaced.digest());
    has_pages(&other, 12..=12).await;
    other.import_replacing(lines.as_bytes()).await?;
    assert_eq!(there.digest().await?, expected.digest());
    assert_eq!(there.labels().await?, ["urgent"]);
    has_pages(&other, 6..=6).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_repeated_import_still_deletes_the_pages_that_the_first_has_replaced() -> Res {
    let (node, project) = solo().await?;
    let (expected, lines) = export_three_pages(&node, &project).await?;
    Tickets::default().fill(&project, 400, "b").await?;
    has_pages(&node, 12..=20).await;
    // The invalid line keeps the actor paused, with the deletions in its outbox.
    let invalid = format!("{lines}{{}}\n");
    assert!(node.import_replacing(invalid.as_bytes()).await.is_err());
    node.import_replacing(lines.as_bytes()).await?;
    has_pages(&node, 3..=3).await;
    assert_eq!(project.digest().await?, expected.digest());
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_import_stores_a_page_again_that_was_archived_and_deleted_since_the_export() -> Res {
    let (node, project) = solo().await?;
    project.edit(vec![put(0..1, "a")]).await??;
    // The invalid line pauses the actor, so the next export has all pages in its outbox.
    let invalid = format!("{}{{}}\n", export(&node).await?);
    assert!(node.import_replacing(invalid.as_bytes()).await.is_err());
    let mut expected = Tickets::default();
    expected.fill(&project, 100, "a").await?;
    let lines = export(&node).await?;
    assert_eq!(lines.lines().count(), 1);
    project.edit(vec![Step::Clear]).await??;
    command(&node, "resume_imported").await?;
    until_settled(&node).await;

    node.import_replacing(lines.as_bytes()).await?;
    has_pages(&node, 3..=3).await;
    assert_eq!(project.digest().await?, expected.digest());
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_import_just_after_a_deletion_brings_the_pages_back() -> Res {
    let (node, project) = solo().await?;
    let (expected, lines) = export_three_pages(&node, &project).await?;
    project.delete().await?;
    until_settled(&node).await;
    node.import(lines.as_bytes()).await?;
    assert_eq!(project.digest().await?, expected.digest());
    Ok(())
}

#[tokio::test]
async fn the_recorded_export_with_tables_is_imported_whole() -> Res {
    let mut expected = Tickets::default();
    let steps = [
        put(0..2, &"a".repeat(16_000)),
        put(1..4, "b"),
        Step::Remove(2..3),
        Step::Label("urgent".to_owned()),
    ];
    expected.apply(&steps);
    let (node, project) = solo().await?;
    let recorded = include_str!("../../exports/5.jsonl");
    node.import(recorded.as_bytes()).await?;
    assert_eq!(project.digest().await?, expected.digest());
    assert_eq!(project.labels().await?, ["urgent"]);
    Ok(())
}

/// A node whose table lacks its third page, and an export with that page. Deleting a page has the
/// effect of an accepted loss of its nodes.
async fn with_lost_page() -> Res<(Node, ProjectClient, String)> {
    let (first, project) = solo().await?;
    Tickets::default().fill(&project, 200, "a").await?;
    project.edit(vec![Step::Label("kept".to_owned())]).await??;
    has_pages(&first, 6..=6).await;
    let lines = export(&first).await?;
    let is_lost = |line: &&str| line.contains(PAGE_TYPES[1]) && line.contains(r#".3","#);
    let lost = lines.lines().find(is_lost).ok_or("no third page")?;
    let lost: serde_json::Value = serde_json::from_str(lost)?;
    let (node, _) = solo().await?;
    node.import(lines.as_bytes()).await?;
    let key = lost["key"].as_str().ok_or("no key")?;
    assert!(node.actor::<Page>(key).delete().await?);

    let project = node.actor::<Project>(KEY);
    assert_eq!(project.get(0).await, Err(CallError::Damaged));
    assert_eq!(project.labels().await?, ["kept"]);
    let items = node.unreadable();
    assert_eq!(items[0].kind, UnreadableKind::Table);
    assert!(items[0].error.contains("is lost; restore"), "{items:?}");
    Ok((node, project, lines))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_page_is_an_error_and_a_send_waits_until_the_actor_is_restored() -> Res {
    let (node, client, lines) = with_lost_page().await?;
    let send = Step::Send(KEY.to_owned(), vec![put(200..201, "sent")]);
    project(&node, "sender").edit(vec![send]).await??;
    until("the send is reported", async || {
        let mut items = node.unreadable().into_iter();
        items.any(|item| item.kind == UnreadableKind::Send)
    })
    .await;
    node.import_replacing(lines.as_bytes()).await?;
    until("the table is whole, and has the sent row", async || {
        client.digest().await.is_ok_and(|digest| digest.0 == 201)
    })
    .await;
    until("no item is left", async || node.unreadable().is_empty()).await;
    Ok(())
}

#[tokio::test]
async fn a_timer_waits_for_an_unreadable_table_and_its_tries_change_nothing() -> Res {
    let (node, project, _) = with_lost_page().await?;
    let before = project.state().await?.ok_or("no state")?.edits;
    project.edit_later(vec![put(0..1, "late")]).await?;
    until("the timer is reported", async || {
        let mut items = node.unreadable().into_iter();
        items.any(|item| item.kind == UnreadableKind::Timer)
    })
    .await;
    // This call would commit what the timer's handler has left in the state.
    project.edit_later(vec![put(0..2, "late")]).await?;
    assert_eq!(project.state().await?, Some(Project { edits: before }));
    command(&node, &format!("discard project {KEY} table tickets")).await?;
    until("the timer has fired", async || {
        project.digest().await.is_ok_and(|digest| digest.0 == 2)
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn an_operator_can_discard_a_table_only_if_it_is_unreadable() -> Res {
    let (node, project, _) = with_lost_page().await?;
    let discard = async |name| command(&node, &format!("discard project {KEY} table {name}")).await;
    assert!(discard("labels").await.is_err());
    assert_eq!(discard("tickets").await?, ["discarded"]);
    assert_eq!(project.edit(vec![put(0..1, "a")]).await?, Ok(1));
    assert_eq!(project.labels().await?, ["kept"]);
    has_pages(&node, 0..=0).await;
    assert_eq!(node.unreadable(), []);
    Ok(())
}
