//! Events in exports and imports.

use statekeeper::saved::PAGE_TYPES;

use super::*;
use crate::actors::pages::Page;

#[tokio::test]
async fn an_import_keeps_each_event_and_each_position() -> Res {
    let (node, room) = solo::<ALL>().await?;
    // One export has pages in the outbox, most likely, and the other has none there.
    say(&room, 500).await?;
    let early = export(&node).await?;
    has_pages(&node, 7..=7).await;
    let all = room.events().last(999).await?;
    for lines in [early, export(&node).await?] {
        let (restored, there) = solo::<ALL>().await?;
        restored.import(lines.as_bytes()).await?;
        assert_eq!(there.events().last(999).await?, all);
        say(&there, 200).await?;
        expect(&mut there.events().stream(all.events[9].position), 11..=700).await?;
        has_pages(&restored, 9..=10).await;
        there.delete().await?;
        has_pages(&restored, 0..=0).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_import_leaves_no_page_of_an_actor_that_it_skips() -> Res {
    let (node, room) = solo::<ALL>().await?;
    say(&room, 500).await?;
    has_pages(&node, 7..=7).await;
    let (other, there) = solo::<ALL>().await?;
    say(&there, 3).await?;
    other.import(export(&node).await?.as_bytes()).await?;
    has_pages(&other, 0..=0).await;
    assert_has(&there.events().last(9).await?, 1..=3);
    Ok(())
}

#[tokio::test]
async fn an_import_of_only_the_pages_keeps_those_in_use_and_a_copy_of_their_actor_is_refused() -> Res
{
    let (node, room) = solo::<ALL>().await?;
    say(&room, 500).await?;
    has_pages(&node, 7..=7).await;
    let lines = export(&node).await?;
    let is_page = |it: &&str| it.starts_with(r#"{"type":"statekeeper."#);
    let (pages, actor): (Vec<_>, Vec<_>) = lines.lines().partition(is_page);
    assert_eq!(pages.len(), 7);
    // The header and the trailer of an export are in `version`.
    let undelimited = |line: &&str| -> Res<String> {
        let mut line: serde_json::Map<_, _> = serde_json::from_str(line)?;
        line.remove("version");
        Ok(serde_json::to_string(&line)? + "\n")
    };
    let pages: String = pages.iter().map(undelimited).collect::<Res<_>>()?;
    node.import(pages.as_bytes()).await?;
    let copy = undelimited(&actor[0])?.replace("kitchen", "hall");
    let error = node.import(copy.as_bytes()).await.unwrap_err();
    assert!(
        error.to_string().contains("belong to another actor"),
        "{error}"
    );
    assert_has(&room.events().last(999).await?, 1..=500);
    Ok(())
}

/// Deleting a page has the effect of an accepted loss of its nodes.
#[tokio::test]
async fn a_reader_is_told_of_a_lost_page_and_resumes_after_it() -> Res {
    let (node, room) = solo::<ALL>().await?;
    say(&room, 500).await?;
    has_pages(&node, 7..=7).await;
    let (restored, there) = solo::<ALL>().await?;
    let lines = export(&node).await?;
    let is_lost = |it: &&str| it.contains(PAGE_TYPES[1]) && it.contains(r#".3","#);
    let lost = lines.lines().find(is_lost).ok_or("no third page")?;
    let lost: serde_json::Value = serde_json::from_str(lost)?;
    restored.import(lines.as_bytes()).await?;
    let key = lost["key"].as_str().ok_or("no key")?;
    assert!(restored.actor::<Page>(key).delete().await?);

    let mut lines = there.events().stream(Position::START);
    let before: Position = serde_json::from_value(lost["history"]["after"].clone())?;
    expect(&mut lines, 1..=before.number()).await?;
    let HistoryError::Dropped { resume } = next_error(&mut lines).await? else {
        return Err("the reader is not told".into());
    };
    let count = lost["history"]["events"].as_array().map_or(0, Vec::len);
    assert_eq!(resume.number(), before.number() + count as u64);
    expect(
        &mut there.events().stream(resume),
        resume.number() + 1..=500,
    )
    .await
    .map(drop)
}

#[tokio::test]
async fn an_import_refuses_events_that_are_not_consecutive() -> Res {
    let (node, room) = solo::<ALL>().await?;
    say(&room, 3).await?;
    let lines = export(&node)
        .await?
        .replace(r#""id":"2-1-"#, r#""id":"4-1-"#);
    let (restored, there) = solo::<ALL>().await?;
    let error = restored.import(lines.as_bytes()).await.unwrap_err();
    assert!(error.to_string().contains("not consecutive"), "{error}");
    assert_eq!(there.state().await?, None);
    Ok(())
}

#[tokio::test]
async fn the_recorded_export_with_events_is_imported_whole() -> Res {
    let (node, room) = solo::<THOUSAND>().await?;
    let recorded = include_str!("../../exports/4.jsonl");
    node.import(recorded.as_bytes()).await?;
    let page = room.events().last(9).await?;
    assert_has(&page, 1..=5);
    let is_recorded = |it: &Event<Line>| recorded.contains(&format!(r#""id":"{}""#, it.position));
    assert!(page.events.iter().all(is_recorded));
    Ok(())
}
