//! The views of the whole cluster, which the shell and the dashboard present.

#[allow(dead_code, unreachable_pub)]
#[path = "../programs/troubles.rs"]
mod troubles;

use std::sync::{Mutex, mpsc};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::json;
use statekeeper::config::Config;
use statekeeper::inspect::{ActorDetails, ActorResidency};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, CallFilter, Context, GenServer, Inspector, Node, ReplyTo};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use self::troubles::Account;
use crate::actors::text::{self, Text};
use crate::actors::{Res, actor, number_of, solo, steady};

const FOREVER_MS: u64 = 3_600_000;

fn inspect(node: &Node) -> Inspector<'_> {
    node.inspect().timeout(WAIT_TIMEOUT)
}

async fn three() -> Res<Cluster> {
    Cluster::start(3, |config| steady(config).register(Account::actor())).await
}

async fn show(node: &Node, key: &str) -> ActorDetails {
    inspect(node).actor("account", key).await.expect("a type")
}

async fn await_problem(node: &Node, text: &str) {
    until(text, async || {
        let status = inspect(node).status().await;
        let mut found = status.problems.iter().chain(&status.notices);
        !status.is_healthy && found.any(|problem| problem.text.contains(text))
    })
    .await;
}

async fn await_backoff(node: &Node, attempt: u32) {
    until("the job is in its backoff", async || {
        let first = inspect(node).jobs().await.items.into_iter().next();
        first.is_some_and(|row| row.item.attempt == attempt && row.item.next_attempt_ms.is_some())
    })
    .await;
}

async fn await_one_result(node: &Node) -> Res {
    until("the job has ended", async || {
        let jobs = inspect(node).jobs().await.items;
        jobs.iter().all(|row| row.item.name != "payment")
    })
    .await;
    let state = node.actor::<Account>("ann").settled().await?;
    assert_eq!(state, 1);
    let methods = inspect(node).methods().await.items;
    let result = methods.iter().find(|stats| stats.method == "settle");
    assert_eq!(result.ok_or("no method")?.total.calls, 1);
    Ok(())
}

#[tokio::test]
async fn each_node_shows_a_hung_actor_whole_and_the_status_names_its_troubles() -> Res {
    let cluster = three().await?;
    let node = cluster.node(1);
    until("all is well", async || {
        inspect(&node).status().await.is_healthy
    })
    .await;
    assert_eq!(show(&node, "ann").await.residency, ActorResidency::Absent);
    assert_eq!(node.whereis::<Account>("ann").await?, None);
    assert!(inspect(&node).actor("acount", "ann").await.is_err());
    assert!(
        inspect(&node)
            .actor("account", &"a".repeat(256))
            .await
            .is_err()
    );

    let ann = cluster.node(0).actor::<Account>("ann");
    ann.remind().await?;
    ann.close().await?;
    ann.pay("declined".to_owned(), 1).await?;
    assert!(ann.verify("invalid".to_owned()).await.is_err());
    await_problem(
        &node,
        "account.verify in the last minute: 1 of 1 failed; last error: invalid",
    )
    .await;
    await_problem(&node, "'payment' of account 'ann' is failing: declined").await;
    await_problem(&node, "sends from account 'ann' to archive").await;
    let place = node.whereis::<Account>("ann").await?.ok_or("no actor")?;
    for _ in 0..21 {
        ann.report(FOREVER_MS).cast()?;
    }
    await_problem(&node, "account 'ann' has been busy with report").await;
    await_problem(&node, "account 'ann' is hot").await;
    let hot = json!(inspect(&node).status().await.problems[0]);
    let fields = ["kind", "actor_type", "key", "method"].map(|field| &hot[field]);
    assert_eq!(fields, ["hot_actor", "account", "ann", "report"]);
    for number in 0..3 {
        let shown = show(&cluster.node(number), "ann").await;
        assert_eq!(
            (&shown.owner, &shown.keepers),
            (&place.node, &place.keepers)
        );
        assert!(shown.queue >= 20 && shown.size_bytes > shown.state_bytes);
        let shown = json!(shown);
        assert_eq!(shown["running"]["method"], "report");
        assert!(shown["running"]["since_ms"].is_u64());
        assert_eq!(shown["timers"][0]["method"], "reset");
        assert_eq!(shown["jobs"][0]["last_error"], "declined");
        assert_eq!(shown["sends"][0]["receiver_type"], "archive");
        assert!(shown["sends"][0]["reason"].is_string());
    }
    let unreadable = json!(inspect(&node).unreadable().await.items[0]);
    assert_eq!(unreadable["actor_type"], "archive");
    assert_eq!(unreadable["kind"], "send");

    // A keeper without a quorum still answers from its copy.
    let keeper = number_of(place.keepers[0].as_str());
    cluster.cut(keeper, (keeper + 1) % 3);
    cluster.cut(keeper, (keeper + 2) % 3);
    let alone = cluster.node(keeper);
    until("the others do not answer", async || {
        let status = alone.inspect().status().await;
        let silent = status
            .nodes
            .iter()
            .filter(|node| node.state == "unreachable");
        silent.count() == 2
    })
    .await;
    let shown = alone.inspect().actor("account", "ann").await?;
    assert_eq!((shown.jobs.len(), shown.unanswered.len()), (1, 2));
    Ok(())
}

#[tokio::test]
async fn a_job_runs_now_from_any_node_also_after_a_failover_and_ends_once() -> Res {
    let cluster = three().await?;
    let ann = cluster.node(0).actor::<Account>("ann");
    ann.pay("declined".to_owned(), 2).await?;
    let owner = show(&cluster.node(0), "ann")
        .await
        .owner
        .ok_or("no owner")?;
    let owner = number_of(owner.as_str());
    let node = cluster.node((owner + 1) % 3);
    let run = async |key, name| node.run_job("account", key, name).await;
    await_backoff(&node, 1).await;
    run("ann", "payment").await?;
    await_backoff(&node, 2).await;

    cluster.kill(owner).await;
    until("the member is missing", async || {
        let status = node.inspect().status().await;
        let is_missing = status
            .nodes
            .get(owner)
            .is_some_and(|row| row.state == "missing");
        let counts_once = status.problem_count == status.problems.len() + 1;
        is_missing && status.serving == 2 && !status.alarms.is_empty() && counts_once
    })
    .await;
    await_backoff(&node, 2).await;
    let (one, other) = tokio::join!(run("ann", "payment"), run("ann", "payment"));
    assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
    await_one_result(&node).await?;

    for key in ["ann", "nobody"] {
        let error = run(key, "payment").await.expect_err("no job");
        assert!(error.contains("has no job 'payment'"), "{error}");
    }
    until("no actor was created", async || {
        show(&node, "nobody").await.residency == ActorResidency::Absent
    })
    .await;
    node.actor::<Account>("ann").publish().await?;
    until("the job runs", async || {
        let error = run("ann", "statement").await.expect_err("no backoff");
        error.contains("already runs; 'job fail")
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_long_list_begins_with_the_failing_job_and_counts_the_omitted_ones() -> Res {
    let builder = steady(Config::new("solo")).register(Account::actor());
    let node = builder.solo().jobs_max(1_002).start().await?;
    let publish = async |key: u32| node.actor::<Account>(&key.to_string()).publish().await;
    for key in 0..1_001 {
        publish(key).await?;
    }
    node.actor::<Account>("ann")
        .pay("declined".to_owned(), 1)
        .await?;
    await_backoff(&node, 1).await;
    let jobs = inspect(&node).jobs().await;
    assert_eq!((jobs.items.len(), jobs.omitted), (1_000, 2));

    // Long jobs are notices, and a few waits in a mailbox are no problem.
    let later = SystemTime::now() + Duration::from_secs(30);
    let mut activity = inspect(&node).activity().await;
    activity.methods.items.truncate(1);
    activity.methods.items[0].recent.calls = 2;
    for (mailbox_us, count) in [(400_000, 1), (5_000_000, 2)] {
        activity.methods.items[0].recent.mailbox_us = mailbox_us;
        let found = activity.diagnose(later);
        assert_eq!((found.problems.len(), found.notices.len()), (count, 3));
        assert!(found.notices[2].text.contains("at least 996 more"));
    }

    publish(1_001).await?;
    until("no permit is left", async || {
        node.vitals().jobs_running == 1_002
    })
    .await;
    node.run_job("account", "ann", "payment").await?;
    until("the job waits for a permit", async || {
        let again = node.run_job("account", "ann", "payment").await;
        again.expect_err("no backoff").contains("as many jobs")
    })
    .await;
    let job = &show(&node, "ann").await.jobs[0];
    assert_eq!(job.last_error.as_deref(), Some("declined"));
    assert_eq!(job.next_attempt_ms, None);
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Auditor(u64);

#[statekeeper::actor(name = "auditor")]
impl Auditor {
    /// Makes a send to each of so many accounts, whose handler never ends.
    fn audit(&mut self, cx: &Context<Self>, accounts: u32) -> Result<(), BoxError> {
        for number in 0..accounts {
            let account = cx.actor::<Account>(&number.to_string());
            account.report(FOREVER_MS).send(cx)?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn long_lists_of_sends_and_handlers_count_the_omitted_ones() -> Res {
    let builder = steady(Config::new("solo")).register(Account::actor());
    let node = builder.register(Auditor::actor()).solo().start().await?;
    node.actor::<Auditor>("ada").audit(1_002).await?;
    until("two receivers are omitted", async || {
        let sends = inspect(&node).sends().await;
        (sends.items.len(), sends.omitted) == (1_000, 2)
    })
    .await;
    until("two handlers are omitted", async || {
        let handlers = inspect(&node).slow_handlers().await;
        (handlers.items.len(), handlers.omitted) == (1_000, 2)
    })
    .await;
    Ok(())
}

/// The next handler of a [`Turnstile`] blocks its thread until this channel is closed.
static TURNSTILE: Mutex<Option<mpsc::Receiver<()>>> = Mutex::new(None);

#[derive(Default, Serialize, Deserialize)]
struct Turnstile(u64);

#[statekeeper::actor(name = "turnstile")]
impl Turnstile {
    fn pass(&mut self) {
        if let Some(closed) = TURNSTILE.lock().expect("no panic").take() {
            let _ = closed.recv_timeout(WAIT_TIMEOUT);
        }
    }
}

#[tokio::test]
async fn a_handler_that_blocks_its_thread_is_shown() -> Res {
    let builder = steady(Config::new("solo")).register(Turnstile::actor());
    let node = builder.solo().start().await?;
    let running = async || {
        let shown = inspect(&node).actor("turnstile", "east").await;
        json!(shown.expect("a type").running)
    };
    let east = node.actor::<Turnstile>("east");
    east.pass().await?;
    let (release, closed) = mpsc::channel();
    *TURNSTILE.lock().expect("no panic") = Some(closed);
    // An idle actor runs its handler on the caller's thread.
    let caller = tokio::task::spawn_blocking(move || east.pass().cast());
    until("the handler is shown", async || {
        running().await == json!({"method": "pass", "since_ms": null})
    })
    .await;
    drop(release);
    caller.await??;
    until("no handler is shown", async || running().await.is_null()).await;
    Ok(())
}

#[tokio::test]
async fn a_passivated_actor_is_shown_with_its_timer() -> Res {
    let mut config = Config::new("solo");
    config.idle = Duration::from_millis(500);
    let node = steady(config)
        .register(Account::actor())
        .solo()
        .start()
        .await?;
    node.actor::<Account>("bob").remind().await?;
    until("the actor is passivated", async || {
        let shown = show(&node, "bob").await;
        shown.residency == ActorResidency::Passivated && shown.timers.len() == 1
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_offloaded_actor_is_shown_with_its_job_which_is_listed_and_can_be_run() -> Res {
    let builder = |config| {
        let builder = steady(config).register(Account::actor());
        builder.register(Text).memory_max(64 << 20).disk()
    };
    let cluster = Cluster::start(2, builder).await?;
    let node = cluster.node(0);
    node.actor::<Account>("ann")
        .pay("e".repeat(200_000), 1)
        .await?;
    await_backoff(&node, 1).await;
    let mut keys = 0..;
    until("the actor is offloaded", async || {
        for key in keys.by_ref().take(50) {
            let ballast = actor::<Text>(&node, &key.to_string());
            let written = ballast.call(|to| text::Call::Set('a', 100_000, to)).await;
            written.expect("a write");
        }
        let shown = show(&node, "ann").await;
        assert!(shown.jobs.len() == 1 && shown.size_bytes > 200_000);
        shown.residency == ActorResidency::Offloaded
    })
    .await;
    await_backoff(&node, 1).await;
    node.run_job("account", "ann", "payment").await?;
    await_one_result(&node).await
}

struct Handwritten;

#[derive(Serialize, Deserialize)]
enum Call {
    Clear,
    Get(ReplyTo<u64>),
    Put(String, u64, ReplyTo<()>),
    Tag { tags: Vec<String>, is_new: bool },
    Wait(Duration),
}

impl GenServer for Handwritten {
    const NAME: &'static str = "handwritten";
    const PUBLIC_CALLS: CallFilter<Call> =
        CallFilter::only(|call| matches!(call, Call::Get(_) | Call::Put(..)));
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut u64) -> Res<Answer> {
        Ok(Answer::NONE)
    }

    fn redact(&self, state: Option<&mut u64>, call: &mut Call) {
        if let (Some(state), Call::Put(..)) = (state, call) {
            *state = state.checked_sub(1).expect("a positive state");
        }
    }
}

#[tokio::test]
async fn types_have_their_methods_with_examples_and_say_which_are_public() -> Res {
    let methods_on = async |node: Node| {
        let types = inspect(&node).types().await.items;
        assert!(types.len() == 1 && types[0].hosts == [node.name().clone()]);
        let methods = types[0].methods.iter();
        Vec::from_iter(methods.map(|method| format!("{} {:?}", method.example, method.is_public)))
    };
    let expected = [
        r#""Clear" Some(false)"#,
        r#"{"Get":null} Some(true)"#,
        r#"{"Put":["",0,null]} Some(true)"#,
        r#"{"Tag":{"tags":[],"is_new":false}} Some(false)"#,
        r#"{"Wait":{}} None"#,
    ];
    assert_eq!(methods_on(solo(Handwritten).await?).await, expected);
    let generated = methods_on(solo(Account::actor()).await?).await;
    for method in [
        r#"{"pay":{"error":"","failures":0}} Some(true)"#,
        r#"{"reset":{}} Some(false)"#,
    ] {
        assert!(generated.contains(&method.to_owned()), "{generated:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_state_is_redacted_with_each_sample_call_or_is_withheld() -> Res {
    let node = solo(Handwritten).await?;
    assert_eq!(node.redact::<Handwritten>(7), Ok(6));
    assert!(node.redact::<Handwritten>(0).is_err());
    assert!(node.redact::<Text>(Default::default()).is_err());
    // This node hosts neither type, and only the first has a `redact`.
    let profile = node.redact::<troubles::ProfileActor>(Default::default());
    let ledger = node.redact::<troubles::LedgerActor>(Default::default());
    assert!(profile.is_err() && ledger.is_ok());
    Ok(())
}
