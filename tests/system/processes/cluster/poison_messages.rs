//! Poison messages: a call that crashes its node must not crash one node after another.
//!
//! The binary has no such call. So each test re-executes itself as five nodes built on the library:
//! four host the actors, and the fifth runs the clients.

use std::hint::black_box;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::{join, join_all, join3};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Deserializer, Serialize};
use statekeeper::config::Config;
use statekeeper::{
    AlarmKind, Answer, BoxError, CallError, Context, GenServer, Job, JobContext, JobFailure,
    JobType, Node, ReplyTo, Status,
};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, reexec, until, wait_until};

use crate::actors::retried;

const HOSTS: [&str; 4] = ["a", "b", "c", "d"];
/// The node of the clients. It hosts no actors.
const FRONT: &str = "front";
const ALL: [&str; 5] = ["a", "b", "c", "d", FRONT];
/// How many other actors are called meanwhile.
const OTHERS: u64 = 40;
/// How many nodes a poison message crashes.
const DEATHS: usize = 3;

#[derive(Serialize, Deserialize)]
enum Call {
    Add(u64, ReplyTo<u64>),
    Recurse(ReplyTo<u64>),
    Abort(ReplyTo<u64>),
    /// Recurses a moment later, in a timer, when no caller waits for a reply.
    SetTimer(ReplyTo<u64>),
    /// Like `SetTimer`, but the timer is durable before it fires.
    SetLateTimer(ReplyTo<u64>),
    Fire,
    /// Sends the actor itself an `Abort`, or else an `Add` of 100.
    SendAbort(ReplyTo<u64>),
    /// Sends the actor itself an `Abort`, without an `or_else` call.
    SendAbortOnly(ReplyTo<u64>),
    /// Starts a job that aborts. Its failure adds 100.
    StartAbort(ReplyTo<u64>),
    /// Returns the process id.
    Pid(ReplyTo<i32>),
    Hang(ReplyTo<u64>),
}

#[derive(Serialize, Deserialize)]
struct AbortJob;

impl Job for AbortJob {
    const NAME: &'static str = "abort";
    type Actor = Sum;

    async fn run(self, _: &Sum, _: &JobContext<Sum>) -> Result<Call, BoxError> {
        std::process::abort()
    }

    fn failed(self, failure: JobFailure) -> Call {
        Call::Add(100 * u64::from(failure.has_lost_nodes), ReplyTo::NOBODY)
    }
}

struct Sum;

impl GenServer for Sum {
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<AbortJob>()];
    const NAME: &'static str = "sum";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        sum: &mut u64,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Add(number, to) => {
                *sum += number;
                to.reply(sum)
            }
            Call::Recurse(to) => to.reply(&endless(*sum)),
            // What a panic does under `panic = "abort"`.
            Call::Abort(_) => std::process::abort(),
            Call::SetTimer(to) => {
                cx.send_after(Duration::from_millis(1), Call::Fire)?;
                to.reply(sum)
            }
            Call::SetLateTimer(to) => {
                cx.send_after(Duration::from_secs(2), Call::Fire)?;
                to.reply(sum)
            }
            Call::Fire => {
                endless(*sum);
                Ok(Answer::NONE)
            }
            Call::SendAbort(to) => {
                cx.send::<Self>(cx.key(), Call::Abort(ReplyTo::NOBODY))?
                    .or_else(Call::Add(100, ReplyTo::NOBODY))?;
                to.reply(sum)
            }
            Call::SendAbortOnly(to) => {
                cx.send::<Self>(cx.key(), Call::Abort(ReplyTo::NOBODY))?;
                to.reply(sum)
            }
            Call::StartAbort(to) => {
                cx.job("abort").start(AbortJob)?;
                to.reply(sum)
            }
            Call::Pid(to) => to.reply(&Pid::this().as_raw()),
            Call::Hang(_) => std::future::pending().await,
        }
    }
}

/// An actor whose state cannot be deserialized without the end of the process.
#[derive(Serialize)]
struct Fragile;

impl<'de> Deserialize<'de> for Fragile {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        std::process::abort()
    }
}

impl GenServer for Fragile {
    const NAME: &'static str = "fragile";
    type State = Self;
    type Call = ();

    async fn init(&self, _: &Context<Self>) -> Result<Self, BoxError> {
        Ok(Self)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        (): (),
        _: &mut Self,
    ) -> Result<Answer, BoxError> {
        Ok(Answer::NONE)
    }
}

#[expect(unconditional_recursion, reason = "that is what ends the process")]
fn endless(depth: u64) -> u64 {
    black_box(endless(black_box(depth) + 1)) + 1
}

/// Runs a test in which `deaths` nodes crash. In a node's process, runs that node. The node without
/// actors runs `clients`.
fn run_scenario(deaths: usize, clients: impl AsyncFn(&Node)) {
    let Some(name) = reexec::name() else {
        return drive(deaths);
    };
    reexec::run(async {
        let mut config = reexec::config(&name, &ALL);
        config.call_timeout = WAIT_TIMEOUT;
        config.log_keys = true;
        let builder = Node::builder(config).no_disk();
        let builder = match &*name {
            FRONT => builder,
            _ => builder.register(Sum).register(Fragile),
        };
        let node = builder.start().await.expect("the node starts");
        if name == FRONT {
            node.wait_for(|view| view.members.len() == ALL.len() && view.status == Status::Serving)
                .await;
            clients(&node).await;
        } else {
            reexec::input_ends().await;
        }
    })
}

/// Starts the nodes, and checks how many crash. If several do, a log must name the call.
fn drive(deaths: usize) {
    let sandbox = Sandbox::new();
    let test = reexec::this_test();
    let start = |name| reexec::start(&sandbox, &test, name);
    let mut hosts = HOSTS.map(start);
    let mut front = start(FRONT);
    let status = front.wait_for_end();
    assert!(status.success(), "{status}");
    let names_the_call = |name: &str| {
        let log = sandbox.log(name);
        let mut crashes = log
            .lines()
            .filter(|line| line.contains("statekeeper::crash"));
        let reports = [
            "crashed: each of these processes ended while it had the call",
            "crashed: each of these processes ended while it had this request",
            "too many nodes were lost while they ran it",
        ];
        crashes.any(|line| {
            (line.contains("sum ") || line.contains("fragile "))
                && line.contains("deadly")
                && reports.iter().any(|it| line.contains(it))
        })
    };
    wait_until("a log names actor and call", || {
        deaths < 2 || HOSTS.into_iter().any(names_the_call)
    });
    let dead: Vec<ExitStatus> = hosts
        .iter_mut()
        .filter_map(KillOnDrop::exit_status)
        .collect();
    assert_eq!(dead.len(), deaths, "{dead:?}");
}

async fn add(node: &Node, key: &str, number: u64) -> Result<u64, CallError> {
    let actor = node.actor::<Sum>(key);
    actor.call(|to| Call::Add(number, to)).await
}

/// Keeps calling all other actors until `deadly` completes, and then checks all states.
async fn meanwhile(node: &Node, key: &str, deadly: impl Future<Output = ()>) {
    assert_eq!(add(node, key, 5).await, Ok(5));
    let (is_over, answered) = (AtomicBool::new(false), AtomicU64::new(0));
    let call = async |number: u64| {
        let (key, mut sum) = (format!("other{number}"), 0);
        while !is_over.load(SeqCst) {
            let answer = add(node, &key, number).await;
            // A call on probation is turned away if its attempt must wait for too long.
            if answer == Err(CallError::Overloaded) {
                continue;
            }
            sum += number;
            assert_eq!(answer, Ok(sum), "{key}");
            answered.fetch_add(1, SeqCst);
        }
        (key, sum)
    };
    let others = join_all((0..OTHERS).map(call));
    let deadly = async {
        deadly.await;
        is_over.store(true, SeqCst);
    };
    // Calls are answered after each death.
    let progress = async {
        for missing in 1..=DEATHS {
            let left = ALL.len() - missing;
            node.wait_for(|view| view.members.len() <= left).await;
            let before = answered.load(SeqCst);
            while !is_over.load(SeqCst) && answered.load(SeqCst) == before {
                tokio::task::yield_now().await;
            }
        }
    };
    let (sums, (), ()) = join3(others, deadly, progress).await;
    for (key, sum) in sums {
        assert_eq!(add(node, &key, 0).await, Ok(sum), "{key}");
    }
    assert_eq!(add(node, key, 1).await, Ok(6));
}

/// Asserts that the error names the nodes that crashed with the call.
fn check(outcome: Result<u64, CallError>, call: &str) {
    let Err(CallError::Crashed(crash)) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!((&*crash.kind, &*crash.key), ("sum", "deadly"));
    assert_eq!(crash.node.split(", ").count(), 2, "{crash}");
    assert!(crash.reason.contains(call), "{crash}");
}

#[test]
#[ignore = "slow"]
fn endless_recursion_ends_three_nodes_and_no_fourth() {
    run_scenario(DEATHS, async |node| {
        let deadly = async {
            let actor = node.actor::<Sum>("deadly");
            check(actor.call(Call::Recurse).await, "'Recurse'");
        };
        meanwhile(node, "deadly", deadly).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_handler_that_aborts_ends_three_nodes_and_no_fourth() {
    run_scenario(DEATHS, async |node| {
        let deadly = async {
            let actor = node.actor::<Sum>("deadly");
            check(actor.call(Call::Abort).await, "'Abort'");
        };
        meanwhile(node, "deadly", deadly).await;
    });
}

/// An actor's home fires its timers. Here the actor lives on its home, which crashes with the call.
#[test]
#[ignore = "slow"]
fn a_timer_whose_call_ends_its_node_ends_three_nodes_and_no_fourth() {
    run_scenario(DEATHS, async |node| {
        let key = with_its_home(node).await;
        let deadly = async {
            let actor = node.actor::<Sum>(&key);
            assert_eq!(actor.call(Call::SetTimer).await, Ok(5));
            let left = ALL.len() - DEATHS;
            node.wait_for(|view| view.members.len() <= left).await;
        };
        meanwhile(node, &key, deadly).await;
        is_a_dead_letter(node).await;
    });
}

/// The courier of the send dies with it, so no node remembers the request.
#[test]
#[ignore = "slow"]
fn a_send_that_ends_its_node_ends_three_nodes_and_is_refused() {
    run_scenario(DEATHS, async |node| {
        assert_eq!(add(node, "deadly", 5).await, Ok(5));
        // The node may end before its answer has left.
        let _ = node.actor::<Sum>("deadly").call(Call::SendAbort).await;
        let left = ALL.len() - DEATHS;
        node.wait_for(|view| view.members.len() <= left).await;
        let mut sum = Ok(5);
        while sum == Ok(5) {
            sum = add(node, "deadly", 0).await;
        }
        assert_eq!(sum, Ok(105));
    });
}

#[test]
#[ignore = "slow"]
fn a_poison_send_without_or_else_is_a_dead_letter() {
    run_scenario(DEATHS, async |node| {
        assert_eq!(add(node, "deadly", 5).await, Ok(5));
        // The node may end before its answer has left.
        let _ = node.actor::<Sum>("deadly").call(Call::SendAbortOnly).await;
        is_a_dead_letter(node).await;
        assert_eq!(add(node, "deadly", 0).await, Ok(5));
    });
}

/// Waits until a member has the alarm, and checks the dead letter.
async fn is_a_dead_letter(node: &Node) {
    until("a member has the alarm", async || {
        let members = node.view().members;
        let members = join_all(members.iter().map(|it| node.vitals_of(it))).await;
        let mut alarms = members.into_iter().flatten().flat_map(|it| it.alarms);
        alarms.any(|it| it.kind == AlarmKind::DeadLetters)
    })
    .await;
    let letters: Vec<_> = retried(async || node.dead_letters().try_collect().await).await;
    let [letter] = &letters[..] else {
        panic!("{letters:?}");
    };
    assert!(
        letter.key.starts_with("deadly") && letter.error.contains("each of these processes ended"),
        "{letter}"
    );
}

/// Each crash of a solo node is a cold start, and no keeper has the attempt.
#[test]
#[ignore = "slow"]
fn a_poison_timer_crashes_a_solo_node_four_times() {
    if reexec::name().is_some() {
        reexec::run(async {
            let builder = Node::builder(Config::new("solo"))
                .no_disk()
                .register(Sum)
                .disk();
            let node = builder.solo().start().await.expect("the node starts");
            let actor = node.actor::<Sum>("deadly").durable();
            if actor.state().await == Ok(None) {
                assert_eq!(actor.call(Call::SetLateTimer).await, Ok(0));
            }
            let has_ended = async || actor.timers().await.is_ok_and(|it| it.is_empty());
            until("the timer is quarantined", has_ended).await;
            is_a_dead_letter(&node).await;
        });
    }
    let sandbox = Sandbox::new();
    let test = reexec::this_test();
    let crashes = (0..10).position(|_| {
        let mut solo = reexec::start(&sandbox, &test, "solo");
        solo.wait_for_end().success()
    });
    assert_eq!(crashes, Some(DEATHS + 1), "{}", sandbox.log("solo"));
}

/// A node is killed while it has both slow and quick calls. The retries of the quick calls need not
/// wait for each slow one.
#[test]
#[ignore = "slow"]
fn calls_at_a_killed_node_are_answered_elsewhere_though_some_take_for_ever() {
    run_scenario(1, async |node| {
        let pid = async |number: u64| {
            let actor = node.actor::<Sum>(&format!("server{number}"));
            let pid = actor.call(Call::Pid).await.expect("it answers");
            (pid, actor)
        };
        let actors = join_all((0..at_depth(1_000, 5_000, 5_000)).map(pid)).await;
        let victim = actors[0].0;
        let (there, elsewhere): (Vec<_>, Vec<_>) =
            actors.into_iter().partition(|(pid, _)| *pid == victim);
        let signal = |signal| kill(Pid::from_raw(victim), signal).expect("it is there");
        signal(Signal::SIGSTOP);
        let (slow, quick) = there.split_at(100);
        let hanging = join_all(slow.iter().map(|(_, actor)| actor.call(Call::Hang)));
        let answers = join_all(quick.iter().map(|(_, s)| s.call(|to| Call::Add(1, to))));
        let killing = async {
            // The shards of this node handle these calls after those above.
            let later = elsewhere.iter().take(50);
            join_all(later.map(|(_, actor)| actor.call(Call::Pid))).await;
            signal(Signal::SIGKILL);
        };
        let answers = async {
            let (answers, ()) = join(answers, killing).await;
            assert!(answers.iter().all(|answer| *answer == Ok(1)), "{answers:?}");
        };
        tokio::select! {
            biased;
            _ = hanging => panic!("they take for ever"),
            () = answers => {}
        }
    });
}

/// The key of an actor that lives on its home. The home is the owner or the first keeper, and an
/// actor lives elsewhere only if its home is the node without actors.
async fn with_its_home(node: &Node) -> String {
    for number in 0.. {
        let key = format!("deadly{number}");
        add(node, &key, 0).await.expect("it answers");
        let found = node.whereis::<Sum>(&key).await.expect("the home answers");
        let found = found.expect("it was just called");
        if !found.keepers.iter().any(|keeper| keeper.short() == FRONT) {
            return key;
        }
    }
    unreachable!("there are enough names")
}

#[test]
#[ignore = "slow"]
fn a_job_that_aborts_ends_three_nodes_and_its_actor_is_told() {
    run_scenario(DEATHS, async |node| {
        let actor = node.actor::<Sum>("deadly").retry_for(WAIT_TIMEOUT);
        // The job may end the node before the reply has left it.
        let _ = actor.call(Call::StartAbort).await;
        node.wait_for(|view| view.members.len() == ALL.len() - DEATHS)
            .await;
        until("the actor is told", async || {
            actor.state().await == Ok(Some(100))
        })
        .await;
    });
}

#[test]
#[ignore = "slow"]
fn an_imported_state_that_aborts_ends_three_nodes_and_is_refused() {
    run_scenario(DEATHS, async |node| {
        let line = b"{\"type\":\"fragile\",\"key\":\"deadly\",\"state\":null}\n";
        let error = node.import(&line[..]).await.expect_err("it is poison");
        assert!(error.to_string().contains("refused line 1"), "{error}");
    });
}
