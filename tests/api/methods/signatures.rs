//! Parameters, return types, creation, and who may call.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::erlang::{self, Term};
use statekeeper::testing::{self, Simulation};
use statekeeper::untyped::{self, Privilege};
use statekeeper::{ActorRegistry, CallError, Node};

use self::wallet::{Refusal, Wallet};
use crate::actors::Res;

/// How often a method has used the services.
type Uses = Arc<AtomicU64>;

mod wallet {
    use serde::{Deserialize, Serialize};
    use statekeeper::{BoxError, Context, JobContext, JobFailure, MethodError, Reply};

    use super::*;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    pub(super) struct Wallet {
        pub(super) cents: u64,
        pub(super) owner: String,
    }

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    pub(super) enum Refusal {
        NotFound,
        Taken,
        Nameless,
        TooPoor(u64),
    }

    impl statekeeper::Refusal for Refusal {}

    #[statekeeper::actor(name = "wallet", services = Uses, event = u64, missing = Refusal::NotFound)]
    impl Wallet {
        const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

        const DURABLE: bool = true;

        #[create(exists = Refusal::Taken)]
        pub(super) fn open(owner: String) -> Result<Self, Refusal> {
            let is_named = !owner.is_empty();
            is_named
                .then_some(Self { cents: 0, owner })
                .ok_or(Refusal::Nameless)
        }

        /// The arguments have the names of the generated code's variables.
        #[public]
        pub(super) async fn deposit(
            &mut self,
            uses: &Uses,
            state: u64,
            #[serde(default)] cx: u64,
        ) -> u64 {
            tokio::task::yield_now().await;
            uses.fetch_add(1, SeqCst);
            self.cents += state + cx;
            self.cents
        }

        pub(super) fn owner(&self) -> &str {
            &self.owner
        }

        pub(super) fn parts(&self, _type: u8) -> Option<(&[u8], Box<str>)> {
            Some((self.owner.as_bytes(), "boxed".into()))
        }

        /// Makes a change of each kind, and then takes the amount.
        pub(super) fn spend(&mut self, cx: &Context<Self>, amount: String) -> Reply<u64, Refusal> {
            self.mark(cx, "!")?;
            cx.timer("later").after(Duration::MAX, cx.me().owner())?;
            cx.job("audit").start(AuditJob {})?;
            cx.actor::<Self>("bank").deposit(1, 0).send(cx)?;
            let amount = amount.parse().map_err(MethodError::failed)?;
            self.cents = self
                .cents
                .checked_sub(amount)
                .ok_or(Refusal::TooPoor(self.cents))?;
            Ok(self.cents)
        }

        #[helper]
        fn mark(&mut self, cx: &Context<Self>, text: &str) -> Result<u64, CallError> {
            self.owner.push_str(text);
            cx.emit(&self.cents)
        }

        #[job(result = audited)]
        async fn audit(_: &JobContext<Self>) -> Result<(), BoxError> {
            std::future::pending().await
        }

        fn audited(&mut self, _result: Result<(), JobFailure>) {}

        /// A read that makes the change with this number. It makes none for a higher one.
        pub(super) fn peek(&self, cx: &Context<Self>, change: u8) -> Result<(), BoxError> {
            match change {
                0 => _ = cx.emit(&1)?,
                1 => cx.timer("later").cancel(),
                2 => cx.job("audit").cancel(),
                3 => _ = cx.me().owner().send(cx)?,
                4 => cx.me().owner().cast()?,
                5 => cx.delete(),
                _ => {}
            }
            Ok(())
        }

        pub(super) fn delete(&mut self) -> &'static str {
            "the user's"
        }

        pub(super) fn timeout(&self, r#type: u8) -> u8 {
            r#type
        }

        #[cfg(not(test))]
        pub(super) fn absent(&self, of: NoSuchType) {}
    }
}

fn register<R: ActorRegistry>(registry: R, uses: &Uses) -> R {
    registry.register(Wallet::actor(uses.clone()))
}

/// A node on which the wallet of ann has 10 cents.
async fn start(uses: &Uses) -> Res<(Node, wallet::WalletClient)> {
    let node = register(testing::solo(), uses).start().await?;
    let ann = node.actor::<Wallet>("ann");
    assert_eq!(ann.open("Ann".into()).await?, Ok(()));
    assert_eq!(ann.deposit(7, 3).await?, Ok(10));
    Ok((node, ann))
}

#[tokio::test]
async fn a_method_gets_its_services_and_may_reply_with_a_reference() -> Res {
    let uses = Uses::default();
    let (_node, ann) = start(&uses).await?;
    assert_eq!(uses.load(SeqCst), 1);
    assert_eq!(ann.owner().await?, Ok("Ann".to_owned()));
    let parts = (b"Ann".to_vec(), "boxed".into());
    assert_eq!(ann.parts(0).await?, Ok(Some(parts)));
    let _stored_without_underscore = wallet::WalletCall::Parts { r#type: 0 };
    Ok(())
}

#[tokio::test]
async fn an_actor_must_be_created_first_and_only_once() -> Res {
    let (node, ann) = start(&Uses::default()).await?;
    assert_eq!(ann.open("Eve".into()).await?, Err(Refusal::Taken));
    let bob = node.actor::<Wallet>("bob");
    assert_eq!(bob.deposit(1, 1).await?, Err(Refusal::NotFound));
    assert_eq!(bob.spend("1".into()).await?, Err(Refusal::NotFound));
    assert_eq!(bob.open(String::new()).await?, Err(Refusal::Nameless));
    assert_eq!(bob.state().await?, None);
    assert_eq!(node.keys_with_prefix::<Wallet>("").count().await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_refusal_and_a_failure_both_roll_back_each_kind_of_change() -> Res {
    let (node, ann) = start(&Uses::default()).await?;
    let bank = node.actor::<Wallet>("bank");
    assert_eq!(bank.open("Bank".into()).await?, Ok(()));
    assert_eq!(ann.spend("11".into()).await?, Err(Refusal::TooPoor(10)));
    let failed = ann.spend("ten".into()).await;
    assert!(
        matches!(&failed, Err(CallError::Failed(why)) if why.contains("invalid digit")),
        "{failed:?}"
    );
    assert_eq!(ann.spend("4".into()).await?, Ok(6));

    // Only the last call has left its changes.
    let (cents, owner) = (6, "Ann!".to_owned());
    assert_eq!(ann.state().await?, Some(Wallet { cents, owner }));
    assert_eq!(ann.events().last(9).await?.events.len(), 1);
    assert_eq!(ann.timers().await?.len(), 1);
    statekeeper_harness::until("the send has arrived", async || {
        node.waiting_sends().is_empty() && bank.deposit(0, 0).await != Ok(Ok(0))
    })
    .await;
    assert_eq!(bank.deposit(0, 0).await?, Ok(1));
    Ok(())
}

#[tokio::test]
async fn a_read_fails_if_it_changes_anything_through_its_context() -> Res {
    let (_node, ann) = start(&Uses::default()).await?;
    for change in 0..6 {
        let error = ann.peek(change).await.expect_err("it is no read");
        assert!(
            error.to_string().contains("`&mut self`"),
            "{change}: {error}"
        );
    }
    assert_eq!(ann.peek(6).await?, Ok(()));
    Ok(())
}

#[tokio::test]
async fn a_method_with_the_name_of_an_operation_of_the_handle_reaches_the_users_code() -> Res {
    let (_node, ann) = start(&Uses::default()).await?;
    assert_eq!(ann.delete().await?, Ok("the user's".to_owned()));
    assert_eq!(ann.timeout(7).await?, Ok(7));
    assert!(ann.as_ref().delete().await?, "the actor was still there");
    Ok(())
}

#[tokio::test]
async fn only_a_method_that_is_marked_as_public_can_be_called_from_outside() -> Res {
    let (_node, ann) = start(&Uses::default()).await?;
    let call = async |terms: &[Term]| {
        let reply = erlang::call(ann.as_ref().clone(), Term::tuple(terms.to_vec())).await;
        format!("{reply:?}")
    };
    let one = Term::Integer(1);
    let deposited = call(&[Term::atom("deposit"), one.clone(), one.clone()]).await;
    assert!(
        deposited.starts_with("Ok(") && deposited.contains("12"),
        "{deposited}"
    );
    let with_default = call(&[Term::atom("deposit"), one.clone()]).await;
    assert!(with_default.contains("13"), "{with_default}");
    let bad = call(&[Term::atom("deposit"), Term::tuple([])]).await;
    let other = call(&[Term::atom("deposit"), one.clone(), Term::tuple([])]).await;
    assert_ne!(
        bad, other,
        "each error names the argument of a public method"
    );
    let unknown = call(&[Term::atom("steal"), one.clone()]).await;
    assert!(unknown.starts_with("Err("), "{unknown}");
    assert_eq!(call(&[Term::atom("timeout"), one]).await, unknown);
    assert_eq!(
        call(&[Term::atom("timeout"), Term::tuple([])]).await,
        unknown
    );
    Ok(())
}

#[test]
fn one_function_registers_a_durable_type_for_a_simulation_too() {
    register(Simulation::new(), &Uses::default()).run(0..3, async |sim| {
        let ann = sim
            .actor::<Wallet>("ann")
            .retry_for(Duration::from_secs(60));
        assert_eq!(ann.open("Ann".into()).await?, Ok(()));
        Ok(())
    });
}

#[derive(Default, Serialize, Deserialize)]
struct Dial;

const fn seven() -> Option<u8> {
    Some(7)
}

#[statekeeper::actor(name = "dial")]
impl Dial {
    #[public]
    fn turn(&self, plain: Option<u8>, #[serde(default = "seven")] own: Option<u8>) -> String {
        self.migrate(format!("{plain:?} and {own:?}"))
    }

    /// Has the name of a hook.
    #[helper]
    fn migrate(&self, text: String) -> String {
        text
    }
}

#[tokio::test]
async fn an_option_that_a_list_leaves_out_gets_its_declared_default() -> Res {
    let node = testing::solo().register(Dial::actor()).start().await?;
    let turn = rmpv::Value::Array(vec!["turn".into()]);
    let reply = untyped::call(node.actor::<Dial>("a").as_ref(), turn, Privilege::Client).await;
    assert_eq!(reply.ok(), Some("None and Some(7)".into()));
    Ok(())
}
