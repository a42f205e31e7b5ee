//! Stored names, migrations, and the move from a `GenServer` to methods.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::{self, Cluster};
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, History, ReplyTo, StoredValue};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::exports::export;
use crate::actors::{Res, actor, steady};

/// The release on the trait.
struct Written;

#[derive(Serialize, Deserialize)]
enum WrittenCall {
    Add { euros: u64, to: ReplyTo<u64> },
    Tuple(u64, ReplyTo<u64>),
    Tick,
}

impl History for Written {
    type Event = u64;
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;
}

impl GenServer for Written {
    const NAME: &'static str = "purse";
    type State = (u64, u64); // euros and ticks
    type Call = WrittenCall;

    async fn init(&self, cx: &Context<Self>) -> Res<(u64, u64)> {
        cx.timer("tick")
            .every(Duration::from_millis(200), WrittenCall::Tick)?;
        Ok((0, 0))
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: WrittenCall,
        state: &mut (u64, u64),
    ) -> Res<Answer> {
        let (WrittenCall::Add { euros, to } | WrittenCall::Tuple(euros, to)) = call else {
            return Ok(Answer::NONE);
        };
        state.0 += euros;
        cx.emit(&euros)?;
        to.reply(&state.0)
    }
}

/// The first release with methods.
mod first {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Purse(pub(super) u64, pub(super) u64);

    #[statekeeper::actor(name = "purse", event = u64)]
    impl Purse {
        const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

        fn migrate_call(stored: StoredValue<'_>) -> Result<PurseCall, BoxError> {
            Ok(match stored.read()? {
                WrittenCall::Add { euros, .. } | WrittenCall::Tuple(euros, _) => {
                    PurseCall::Add { euros }
                }
                WrittenCall::Tick => PurseCall::Tick {},
            })
        }

        pub(super) fn add(&mut self, euros: u64) -> u64 {
            self.0 += euros;
            self.0
        }

        fn tick(&mut self) {
            self.1 += 1;
        }
    }
}

/// A release that renames a method and its argument, and adds one of each.
mod second {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Purse {
        cents: u64,
    }

    #[statekeeper::actor(name = "purse", event = String)]
    impl Purse {
        const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

        const VERSION: u32 = 1;
        const EVENT_VERSION: u32 = 1;

        fn migrate(_: u32, stored: StoredValue<'_>) -> Result<Self, BoxError> {
            let first::Purse(euros, _) = stored.read()?;
            Ok(Self { cents: euros * 100 })
        }

        fn migrate_event(_: u32, stored: StoredValue<'_>) -> Result<String, BoxError> {
            Ok(format!("{} euros", stored.read::<u64>()?))
        }

        #[serde(rename = "add")]
        pub(super) fn deposit(
            &mut self,
            #[serde(rename = "euros")] amount: u64,
            #[serde(default)] cents: u64,
        ) -> u64 {
            self.cents += amount * 100 + cents;
            self.cents / 100
        }

        pub(super) fn cents(&self) -> u64 {
            self.cents
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gen_server_moves_to_methods_which_then_change_in_a_rolling_upgrade() -> Res {
    let cluster = Cluster::start(3, |config| steady(config).register(Written)).await?;
    let written = |node| actor::<Written>(&cluster.node(node), "ann");
    let first = |node| {
        cluster
            .node(node)
            .actor::<first::Purse>("ann")
            .retry_for(WAIT_TIMEOUT)
    };
    let second = |node, key| {
        cluster
            .node(node)
            .actor::<second::Purse>(key)
            .retry_for(WAIT_TIMEOUT)
    };
    assert_eq!(
        written(0)
            .call(|to| WrittenCall::Add { euros: 1, to })
            .await?,
        1
    );

    let exported = export(&cluster.node(0)).await?;
    let refused = cluster.node(0).actor::<first::Purse>("ann").add(1).await;
    assert_eq!(
        refused,
        Err(CallError::OtherRelease),
        "an old node lacks the method"
    );

    for node in 0..3 {
        let release = |config: Config| steady(config).register(first::Purse::actor());
        cluster.upgrade(node, release).await?;
    }
    // The state is the same, and the stored timer and the calls of the old release are migrated.
    assert_eq!(first(0).add(1).await?, 2);
    assert_eq!(written(1).call(|to| WrittenCall::Tuple(1, to)).await?, 3);
    let has_ticked = async || matches!(first(0).state().await, Ok(Some(it)) if it.1 > 0);
    until("the old timer fires", has_ticked).await;

    // Each release reads the call of the other. An old node ignores the new argument.
    assert_eq!(second(0, "ann").deposit(1, 50).await?, 4);
    for node in 0..3 {
        let release = |config: Config| steady(config).register(second::Purse::actor());
        cluster.upgrade(node, release).await?;
        assert_eq!(first(node).add(1).await?, 5 + node as u64);
    }
    assert_eq!(second(1, "ann").deposit(0, 50).await?, 7);
    assert_eq!(second(2, "ann").cents().await?, 750);
    let events = second(2, "ann").events().last(9).await?.events;
    assert_eq!(
        Vec::from_iter(events.into_iter().map(|it| it.value)),
        ["1 euros"]
    );

    // An export of the old release opens too, with its timer.
    let node = testing::solo()
        .register(first::Purse::actor())
        .start()
        .await?;
    node.import(exported.as_bytes()).await?;
    let ann = node.actor::<first::Purse>("ann");
    let has_ticked = async || matches!(ann.state().await, Ok(Some(it)) if it.1 > 0);
    until("the imported timer fires", has_ticked).await;
    Ok(())
}
