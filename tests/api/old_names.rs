//! A program of release 0.2.17 still compiles and works: with its old names, its inferred types,
//! and its own shell commands.
#![allow(deprecated)]

use std::time::{Duration, SystemTime};

use statekeeper::door::Question;
use statekeeper::testing::{self, Simulation};
use statekeeper::{Answer, CallError, Context, GenServer, ReplyTo, Sent, Server, Timer};

use crate::actors::{Res, solo};

#[derive(Default)]
struct Old;

impl GenServer for Old {
    const NAME: &'static str = "old";
    const SURE: bool = true;
    type State = ();
    type Call = String;

    async fn init(&self, _: &Context<Self>) -> Res<()> {
        Ok(())
    }

    async fn handle_call(&self, cx: &Context<Self>, key: String, (): &mut ()) -> Res<Answer> {
        // Only the type of the parameter says what these become.
        cx.timer("never").after(Duration::MAX, "tick".into())?;
        if !key.is_empty() {
            cx.send::<Self>(&key, Default::default())?
                .or_else(Default::default())?;
            cx.server::<Self>(&key).cast(String::new())?;
        }
        ReplyTo::NOBODY.reply(&())
    }
}

/// Six methods have gained a type parameter. They must still have their
/// old signatures, and infer and coerce their argument.
#[allow(dead_code, reason = "it only has to compile")]
fn old_signatures<'a, G: GenServer<Call = Box<[u8]>>>(
    cx: &'a Context<G>,
    sent: Sent<'a, G>,
) -> Res {
    let _: fn(Timer<'a, G>, Duration, G::Call) -> Res = Timer::after;
    let _: fn(Timer<'a, G>, SystemTime, G::Call) -> Res = Timer::at;
    let _: fn(Timer<'a, G>, Duration, G::Call) -> Res = Timer::every;
    let _: fn(Timer<'a, G>, SystemTime, Duration, G::Call) -> Res = Timer::every_from;
    let _: fn(&Context<G>, Duration, G::Call) -> Res = Context::send_after;
    let _: fn(Sent<'a, G>, G::Call) -> Result<(), CallError> = Sent::or_else;
    cx.timer("coerced").after(Duration::MAX, Box::new([1, 2]))?;
    cx.send_after(Duration::MAX, (0..2).collect())?;
    Ok(sent.or_else(serde_json::from_str("[]")?)?)
}

#[tokio::test]
async fn the_old_names_do_what_the_new_ones_do() -> Res {
    let without_disk = solo(Old).await?;
    let failed = without_disk
        .server::<Old>("a")
        .call::<()>(|_| String::new())
        .await;
    assert!(
        matches!(failed, Err(CallError::Failed(_))),
        "SURE makes it durable"
    );

    let node = testing::solo().register(Old).start().await?;
    let actor: Server<Old> = node.server("a");
    actor.sure().call::<()>(|_| "a".into()).await?;
    assert_eq!(node.names::<Old>("").page("", 9).await?, ["a"]);
    assert_eq!(node.server_count(), 1);
    for line in ["servers old", "actors old"] {
        let (line, person) = (line.to_owned(), false);
        let listed = node.answer(Question::Run { line, person }).await?;
        assert!(listed[0].starts_with("a node "), "{listed:?}");
    }
    Ok(())
}

#[test]
fn a_simulation_still_infers_the_type_of_its_closure() {
    let simulation = Simulation::new().register::<Old>(Default::default);
    simulation.run(0..1, async |sim| {
        sim.settle().await;
        Ok(sim.server::<Old>("a").call(|_| String::new()).await?)
    });
}

#[test]
fn an_application_keeps_its_command_although_a_later_release_has_one_of_that_name() {
    use clap::{CommandFactory, FromArgMatches};
    use statekeeper::app::{App, Options};

    let add = |usage: &'static str| {
        let parser = || Options::command().disable_help_subcommand(true);
        let options = || Options::from_arg_matches(&parser().get_matches_from(["app", "a"]));
        let app = || App::new(options().expect("they are valid"));
        let add = || drop(app().command(usage, "", async |_, _| Ok(String::new())));
        std::panic::catch_unwind(add).is_ok()
    };
    assert!(["actors", "migrate TYPE", "versions"].into_iter().all(add));
    assert!(!add("leave"));
}
