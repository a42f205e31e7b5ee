//! The name of the caller reaches the method that it is given for, and no other.

use std::fs;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::{BoxError, CallError, Context, Node, testing};
use statekeeper_harness::until;

use crate::actors::Res;

/// The callers of its calls.
#[derive(Default, Serialize, Deserialize)]
struct Guests(Vec<Option<String>>);

#[statekeeper::actor(name = "guests")]
impl Guests {
    fn sign(&mut self, cx: &Context<Self>) {
        self.0.push(cx.caller().map(str::to_owned));
    }

    fn name(&self, cx: &Context<Self>) -> Option<String> {
        cx.caller().map(str::to_owned)
    }

    /// Lets the actor `others` sign three times.
    async fn pass_on(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        let others = cx.actor::<Self>("others");
        others.sign().await?;
        others.sign().with_caller("bob").send(cx)?;
        others.sign_later().await?;
        Ok(())
    }

    fn sign_later(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        cx.timer("sign").after(Duration::ZERO, cx.me().sign())
    }

    fn crash(&mut self, cx: &Context<Self>) {
        assert_ne!(cx.caller(), Some("ann"));
    }
}

#[tokio::test]
async fn calls_casts_and_subscriptions_have_it_but_it_does_not_pass_on() -> Res {
    let node = testing::solo().register(Guests::actor()).start().await?;
    let (guests, ann) = (node.actor::<Guests>("a"), Some("ann".to_owned()));
    let named = guests.clone().with_caller("ann");
    named.sign().cast()?;
    guests.sign().await?;
    guests.sign().with_caller("ann").durable().await?;
    assert_eq!(
        named.state().await?.ok_or("no state")?.0,
        [ann.clone(), None, ann.clone()]
    );
    assert_eq!(named.name().follow().next().await, Some(Ok(ann)));

    named.pass_on().await?;
    let others = node.actor::<Guests>("others");
    let signed = async || others.state().await.ok().flatten().unwrap_or_default().0;
    until("all have signed", async || signed().await.len() == 3).await;
    assert_eq!(
        Vec::from_iter(signed().await.into_iter().flatten()),
        ["bob"]
    );
    Ok(())
}

#[tokio::test]
async fn a_replay_has_the_caller_of_the_crash() -> Res {
    let (dir, mut config) = (tempfile::tempdir()?, Config::from("solo"));
    config.data = Some(dir.path().join("data"));
    config.crash_files = true;
    let builder = Node::builder(config).solo().disk();
    let node = builder.register(Guests::actor()).start().await?;
    assert!(
        node.actor::<Guests>("a")
            .crash()
            .with_caller("ann")
            .await
            .is_err()
    );
    let crashes = dir.path().join("data/crashes");
    // A file that is still being written gives an error, and no panic.
    until("the replay panics", async || {
        let file = fs::read_dir(&crashes)
            .ok()
            .and_then(|mut it| it.next()?.ok());
        let replay = async { testing::replay(&Guests::actor(), file?.path()).await.ok() };
        AssertUnwindSafe(replay).catch_unwind().await.is_err()
    })
    .await;
    Ok(())
}
