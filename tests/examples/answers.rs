//! A browser follows a slow answer, and the node with its job and its stream is killed in
//! mid-sentence.

#[path = "../../examples/answers/answer.rs"]
mod answer;
#[path = "../../examples/answers/web.rs"]
mod web;

use std::time::Duration;

use statekeeper_harness::browser::Browser;
use statekeeper_harness::process::Res;
use tokio::net::TcpListener;

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_browser_gets_each_word_once_although_the_node_is_killed() -> Res<()> {
    if !Browser::is_there("an answer in a browser") {
        return Ok(());
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", listener.local_addr()?);
    let routes = web::start(Duration::from_millis(100)).await?;
    tokio::spawn(axum::serve(listener, routes).into_future());
    let dir = tempfile::tempdir()?;
    let mut browser = Browser::open(dir.path(), &url).await?;
    // The page itself presses the button, so that a slow test cannot miss the sentence.
    let kill_at_a_word = "new MutationObserver((_, it) => {
        if (at('answer').textContent.includes('event.')) it.disconnect(), at('kill').click()
    }).observe(at('answer'), { childList: true }), at('ask').click()";
    browser.run(kill_at_a_word).await?;
    browser.until("source?.readyState === 2").await?;
    let shown = browser.run("at('answer').textContent.trim()").await?;
    assert_eq!(shown, answer::TEXT);
    assert_eq!(browser.run("connections > 1").await?, true);
    Ok(())
}
