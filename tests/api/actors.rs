//! The actor API: what a handler can do, and what its callers see. Each test has its own node,
//! without a network.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::simulate;
use statekeeper::{
    Answer, CallError, Context, GenServer, Node, NodeBuilder, ReplyTo, Server, VALUE_BYTES_MAX,
    Version,
};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::until;

use crate::actors::counter::Step::{Add, After, Arrive};
use crate::actors::counter::{self, Counter, Forgetful};
use crate::actors::{Res, solo};

/// The example actor: a desk with a pile of notes.
struct Desk;

#[derive(Serialize, Deserialize, Default)]
struct Pile {
    notes: Vec<String>,
    /// `Some(None)` and `None` serialize to the same bytes.
    odd: Option<Option<u8>>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    /// Puts a note on the pile. Answers how many there are.
    Put(String, ReplyTo<usize>),
    Notes(ReplyTo<Vec<String>>),
    /// Puts a note, and then fails.
    Fail(ReplyTo<()>),
    Panic(ReplyTo<()>),
    Odd(ReplyTo<()>),
    /// Counts the notes, and declares the state unchanged. If the flag is set, it first puts a note
    /// anyway.
    Count(bool, ReplyTo<usize>),
    /// Puts a note here, and casts a note to another desk. Then fails, if `fails` is set.
    Copy {
        to: String,
        fails: bool,
        done: ReplyTo<()>,
    },
    /// Calls the next desk, which calls the next, and sums their numbers of notes.
    Chain(Vec<String>, ReplyTo<usize>),
    Clear(ReplyTo<()>),
    Version(ReplyTo<Version>),
    /// Sets a timer that puts a note, and then acts as `Then` says.
    Remind(u64, Then, ReplyTo<()>),
    /// Does not answer within a minute.
    Sleep(ReplyTo<()>),
    /// Gives no answer at all.
    Silent(ReplyTo<()>),
}

#[derive(Serialize, Deserialize)]
enum Then {
    Nothing,
    Fail,
    Cancel,
}

impl GenServer for Desk {
    const NAME: &'static str = "desk";
    type State = Pile;
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Res<Pile> {
        tokio::task::yield_now().await;
        match cx.key() {
            "nobody's" => Err("nobody sits there".into()),
            _ => Ok(Pile::default()),
        }
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, pile: &mut Pile) -> Res<Answer> {
        match call {
            Call::Put(note, to) => {
                pile.notes.push(note);
                to.reply(&pile.notes.len())
            }
            Call::Notes(to) => to.reply(&pile.notes),
            Call::Fail(_) => {
                pile.notes.push("lost".to_owned());
                Err("no more room".into())
            }
            Call::Panic(_) => {
                pile.notes.push("lost".to_owned());
                panic!("the pile falls over")
            }
            Call::Count(lies, to) => {
                if lies {
                    pile.notes.push("hidden".to_owned());
                }
                Ok(to.reply(&pile.notes.len())?.unchanged())
            }
            Call::Odd(to) => {
                pile.odd = Some(None);
                to.reply(&())
            }
            Call::Copy { to, fails, done } => {
                pile.notes.push("mine".to_owned());
                let other = cx.actor::<Self>(&to);
                other.cast(Call::Put("a copy".to_owned(), ReplyTo::NOBODY))?;
                match fails {
                    true => Err("no copy either".into()),
                    false => done.reply(&()),
                }
            }
            Call::Chain(mut next, to) => {
                let Some(desk) = next.pop() else {
                    return to.reply(&pile.notes.len());
                };
                let others = cx.actor::<Self>(&desk);
                let others = others.call(|to| Call::Chain(next, to)).await?;
                to.reply(&(pile.notes.len() + others))
            }
            Call::Clear(to) => {
                cx.delete();
                to.reply(&())
            }
            Call::Version(to) => to.reply(&cx.version()),
            Call::Remind(ms, then, to) => {
                let put = Call::Put(format!("after {ms}"), ReplyTo::NOBODY);
                cx.send_after(Duration::from_millis(ms), put)?;
                match then {
                    Then::Nothing => {}
                    Then::Fail => return Err("not now".into()),
                    Then::Cancel => cx.cancel_timer(),
                }
                to.reply(&())
            }
            Call::Sleep(to) => {
                tokio::time::sleep(Duration::from_secs(60)).await;
                to.reply(&())
            }
            Call::Silent(_) => Ok(Answer::NONE),
        }
    }
}

/// Starts a node, and returns it with the desk "one".
async fn start() -> (Node, Server<Desk>) {
    let node = solo(Desk).await.expect("a node");
    let desk = node.actor::<Desk>("one");
    (node, desk)
}

/// A node that passivates an actor after 100 ms.
fn with_short_idle() -> NodeBuilder {
    let mut config = Config::new("test");
    config.idle = Duration::from_millis(100);
    Node::builder(config).no_disk().solo()
}

async fn is_active(node: &Node) -> bool {
    !node.local::<Desk>().await.expect("a list").is_empty()
}

async fn put(desk: &Server<Desk>, note: &str) -> Result<usize, CallError> {
    desk.call(|to| Call::Put(note.to_owned(), to)).await
}

async fn notes(desk: &Server<Desk>) -> Vec<String> {
    desk.call(Call::Notes).await.expect("an answer")
}

async fn has_notes(desk: &Server<Desk>, wanted: &[&str]) {
    let what = format!("the desk has {wanted:?}");
    until(&what, async || notes(desk).await == wanted).await;
}

#[tokio::test]
async fn each_call_has_an_answer_of_its_own_type() {
    let (_node, desk) = start().await;
    assert_eq!(put(&desk, "a").await, Ok(1));
    assert_eq!(notes(&desk).await, ["a"]);
    let nothing = desk.call(Call::Silent).await;
    assert!(matches!(nothing, Err(CallError::Answer(_))), "{nothing:?}");
}

#[tokio::test]
async fn after_an_error_or_a_panic_the_state_is_as_before() {
    let (_node, desk) = start().await;
    assert_eq!(put(&desk, "a").await, Ok(1));
    let failed = desk.call(Call::Fail).await;
    assert_eq!(failed, Err(CallError::Failed("no more room".to_owned())));
    assert_eq!(notes(&desk).await, ["a"]);
    let crashed = desk.call(Call::Panic).await.expect_err("it panics");
    assert!(
        crashed.to_string().contains("the pile falls over"),
        "{crashed}"
    );
    assert_eq!(notes(&desk).await, ["a"]);
}

#[tokio::test]
async fn an_actor_that_cannot_begin_does_not_exist() {
    let (node, _) = start().await;
    let desk = node.actor::<Desk>("nobody's");
    let failed = Err(CallError::Failed("nobody sits there".to_owned()));
    assert_eq!(put(&desk, "a").await, failed);
    let is_gone = async || node.whereis::<Desk>("nobody's").await == Ok(None);
    until("it does not exist", is_gone).await;
    assert_eq!(put(&desk, "a").await, failed);
}

#[tokio::test]
async fn a_call_with_an_id_is_carried_out_once_however_often_it_is_tried() {
    let (_node, desk) = start().await;
    let first = desk.clone().with_id("first");
    let second = desk.clone().with_id(("second", 2));
    for _ in 0..3 {
        assert_eq!(put(&first, "a").await, Ok(1));
        assert!(matches!(
            second.call(Call::Fail).await,
            Err(CallError::Failed(_))
        ));
    }
    assert_eq!(notes(&desk).await, ["a"]);
}

#[tokio::test]
async fn a_cast_leaves_after_the_handler_and_only_if_it_succeeds() {
    let (node, desk) = start().await;
    for (to, fails) in [("two", true), ("three", false)] {
        let copied = desk.call(|done| Call::Copy {
            to: to.to_owned(),
            fails,
            done,
        });
        assert_eq!(copied.await.is_err(), fails);
    }
    let three = node.actor::<Desk>("three");
    has_notes(&three, &["a copy"]).await;
    assert!(notes(&node.actor::<Desk>("two")).await.is_empty());
    // A client can cast as well.
    three
        .cast(Call::Put("b".to_owned(), ReplyTo::NOBODY))
        .expect("it is sent");
    assert_eq!(notes(&three).await, ["a copy", "b"]);
}

#[tokio::test]
async fn a_call_that_comes_back_fails_at_once() {
    let (node, _) = start().await;
    let chain = async |desks: &[&str]| {
        let mut desks: Vec<String> = desks.iter().map(|desk| (*desk).to_owned()).collect();
        let first = node.actor::<Desk>(&desks.pop().expect("a desk"));
        first.call(|to| Call::Chain(desks, to)).await
    };
    assert_eq!(chain(&["three", "two", "one"]).await, Ok(0));
    for desks in [&["one", "one"][..], &["one", "three", "two", "one"]] {
        let failed = chain(desks).await.expect_err("it waits for itself");
        assert!(failed.to_string().contains("would come back"), "{failed}");
    }
}

#[tokio::test]
async fn an_actor_can_delete_itself() {
    let (_node, desk) = start().await;
    assert_eq!(put(&desk, "a").await, Ok(1));
    assert_eq!(desk.call(Call::Clear).await, Ok(()));
    assert!(notes(&desk).await.is_empty());
}

#[tokio::test]
async fn a_version_grows_with_each_change_and_with_no_read() {
    let (_node, desk) = start().await;
    let mut last = Version::default();
    for note in ["a", "b", "c"] {
        put(&desk, note).await.expect("an answer");
        let version = desk.call(Call::Version).await.expect("an answer");
        assert!(version > last);
        assert_eq!(desk.call(Call::Version).await, Ok(version));
        last = version;
    }
}

#[tokio::test]
async fn who_says_that_nothing_has_changed_must_not_lie() {
    let (_node, desk) = start().await;
    let count = |lies| desk.call(move |to| Call::Count(lies, to));
    assert_eq!(count(false).await, Ok(0));
    assert_eq!(put(&desk, "a").await, Ok(1));
    assert_eq!(count(false).await, Ok(1));
    let lie = count(true).await.expect_err("it is found");
    assert!(lie.to_string().contains("says that it has not"), "{lie}");
    assert_eq!(notes(&desk).await, ["a"]);
}

#[tokio::test]
async fn a_state_that_could_not_be_read_back_is_refused() {
    let (_node, desk) = start().await;
    assert_eq!(put(&desk, "a").await, Ok(1));
    let odd = desk.call(Call::Odd).await.expect_err("it is refused");
    assert!(odd.to_string().contains("read back as `None`"), "{odd}");
    let half = "x".repeat(VALUE_BYTES_MAX / 2);
    assert_eq!(put(&desk, &half).await, Ok(2));
    let large = put(&desk, &half).await.expect_err("it is refused");
    assert!(large.to_string().contains("the limit is"), "{large}");
    assert_eq!(put(&desk, "b").await, Ok(3));
}

#[tokio::test]
async fn a_client_can_have_a_timeout_of_its_own() {
    let (_node, desk) = start().await;
    let hasty = desk.timeout(Duration::from_millis(10));
    let late = hasty.call(Call::Sleep).await;
    assert_eq!(late, Err(CallError::Unknown { timeout_ms: 10 }));
    // This call waits behind the first one.
    let late = hasty.call(Call::Notes).await;
    assert_eq!(late, Err(CallError::Unknown { timeout_ms: 10 }));
}

#[tokio::test]
async fn an_actor_is_passivated_and_comes_back_with_its_state() {
    let builder = with_short_idle().register_shared(Desk);
    let node = builder.start().await.expect("a node");
    let desk = node.actor::<Desk>("one");
    assert_eq!(put(&desk, "a").await, Ok(1));
    until("it is passivated", async || !is_active(&node).await).await;
    assert_eq!(put(&desk, "b").await, Ok(2));
}

#[tokio::test]
async fn an_actor_gets_the_call_that_it_wanted_later_once() {
    let (_node, desk) = start().await;
    let remind = |ms, then| desk.call(move |to| Call::Remind(ms, then, to));
    assert_eq!(remind(0, Then::Nothing).await, Ok(()));
    has_notes(&desk, &["after 0"]).await;
    // The last timer replaces the earlier ones, unless the handler that set it failed.
    assert_eq!(remind(60_000, Then::Nothing).await, Ok(()));
    assert_eq!(remind(200, Then::Nothing).await, Ok(()));
    assert!(remind(0, Then::Fail).await.is_err());
    assert!(desk.call(Call::Panic).await.is_err());
    has_notes(&desk, &["after 0", "after 200"]).await;
    assert_eq!(remind(0, Then::Cancel).await, Ok(()));
    assert_eq!(put(&desk, "last").await, Ok(3));
}

#[tokio::test]
async fn a_timer_activates_a_passivated_actor() {
    let shared = Counter::default();
    let builder = with_short_idle().register(shared.clone());
    let node = builder.start().await.expect("a node");
    let one = node.actor::<Counter>("one");
    let timer = After(Duration::from_secs(1), vec![Add(1), Arrive]);
    assert_eq!(counter::run(&one, [timer]).await, Ok(0));
    let is_passivated = async || node.local::<Counter>().await.expect("a list").is_empty();
    until("it is passivated", is_passivated).await;
    shared.gate.has(1).await;
    assert_eq!(counter::add(&one, 0).await, Ok(1));
}

#[tokio::test]
async fn every_actor_is_listed_once() {
    let (node, _) = start().await;
    // From the depth `merge` on, one shard has more keys than fit into one reply.
    let count = at_depth(500, 20_000, 20_000);
    let names: BTreeSet<String> = (0..count).map(|n| n.to_string()).collect();
    for name in &names {
        assert_eq!(put(&node.actor::<Desk>(name), "a").await, Ok(1));
    }
    assert_eq!(node.delete::<Desk>("7").await, Ok(true));
    let listed: Vec<String> = node.keys::<Desk>().try_collect().await.expect("all names");
    assert_eq!(listed.len(), names.len() - 1);
    let listed: BTreeSet<String> = listed.into_iter().collect();
    let missing: Vec<_> = names.difference(&listed).collect();
    assert_eq!(missing, ["7"]);
}

#[tokio::test]
async fn who_waits_for_a_change_hears_of_the_next_one() {
    let (node, desk) = start().await;
    let mut seen = Version::default();
    assert_eq!(desk.changed(&mut seen).await, Ok(()));
    for count in 1..5 {
        let others = async { put(&node.actor::<Desk>("one"), "a").await };
        let (changed, put) = tokio::join!(desk.changed(&mut seen), others);
        assert_eq!((changed, put), (Ok(()), Ok(count)));
        let reads = async {
            for _ in 0..10 {
                notes(&desk).await;
            }
        };
        tokio::select! {
            biased;
            changed = desk.changed(&mut seen) => panic!("nothing has changed: {changed:?}"),
            () = reads => {}
        }
    }
    let mut last = seen;
    let (changed, left) = tokio::join!(desk.changed(&mut last), node.leave());
    assert_eq!((changed, left), (Err(CallError::Leaving), Ok(())));
}

/// Maps a number to a call, for the simulation.
fn some_call(number: u64) -> Call {
    match number % 10 {
        0 => Call::Fail(ReplyTo::NOBODY),
        1 => Call::Panic(ReplyTo::NOBODY),
        2 => Call::Clear(ReplyTo::NOBODY),
        3..=5 => Call::Notes(ReplyTo::NOBODY),
        _ => Call::Put((number % 1_000).to_string(), ReplyTo::NOBODY),
    }
}

#[test]
fn an_actor_gives_the_right_answers_whatever_happens_to_its_nodes() {
    simulate(0..at_depth(50, 300, 300), || Desk, some_call);
}

#[test]
#[should_panic = "no call of any seed succeeded"]
fn an_actor_that_always_fails_is_found() {
    simulate(0..3, || Desk, |_| Call::Panic(ReplyTo::NOBODY));
}

#[test]
#[should_panic = "no order of the calls explains their answers"]
fn an_actor_that_depends_on_more_than_its_state_is_found() {
    let add = |_| counter::Call::Add(1, ReplyTo::NOBODY);
    simulate(0..10, Forgetful::default, add);
}

#[tokio::test]
async fn who_calls_a_node_that_has_left_hears_of_it() {
    let (node, desk) = start().await;
    assert_eq!(put(&desk, "a").await, Ok(1));
    assert_eq!(node.leave().await, Ok(()));
    assert_eq!(put(&desk, "b").await, Err(CallError::Leaving));
    assert!(node.connect("other").await.is_err());
}
