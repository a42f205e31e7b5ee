//! What continues beside a slow handler: committed reads, and the other actors of a leaving node.
//! Also what operators see of that handler.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::future::{try_join, try_join_all};
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::{Cluster, Simulation};
use statekeeper::{AlarmKind, Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::support::{WAIT_TIMEOUT, reexec};

type Res<T = ()> = Result<T, BoxError>;

const SECOND: Duration = Duration::from_secs(1);

/// The slow service.
struct Bank {
    /// How many purchases have begun.
    begun: AtomicUsize,
    /// A purchase waits for one of these permits.
    permits: Semaphore,
}

impl Bank {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            begun: AtomicUsize::new(0),
            permits: Semaphore::new(0),
        })
    }

    async fn is_asked(&self) -> Res {
        until(|| self.begun.load(SeqCst) > 0).await
    }
}

struct Buyer(Arc<Bank>);

#[derive(Serialize, Deserialize)]
enum Call {
    Add(u64, ReplyTo<u64>),
    /// Adds 100, and waits for the bank.
    Buy(String, ReplyTo<u64>),
    /// Sets a timer that buys.
    BuySoon(ReplyTo<u64>),
    /// Adds 100, and waits until the actor `signal` exists.
    AwaitSignal,
}

fn buy(to: ReplyTo<u64>) -> Call {
    Call::Buy("secret".to_owned(), to)
}

impl GenServer for Buyer {
    const NAME: &'static str = "buyer";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, sum: &mut u64) -> Res<Answer> {
        match call {
            Call::Add(n, to) => {
                *sum += n;
                to.reply(sum)
            }
            Call::Buy(_, to) => {
                *sum += 100;
                self.0.begun.fetch_add(1, SeqCst);
                self.0.permits.acquire().await?.forget();
                to.reply(sum)
            }
            Call::BuySoon(to) => {
                cx.send_after(Duration::ZERO, buy(ReplyTo::NOBODY))?;
                to.reply(sum)
            }
            Call::AwaitSignal => {
                *sum += 100;
                while cx.server::<Self>("signal").state().await?.is_none() {}
                Ok(Answer::NONE)
            }
        }
    }
}

async fn until(mut holds: impl FnMut() -> bool) -> Res {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    Ok(timeout(WAIT_TIMEOUT, wait).await?)
}

async fn three_nodes(bank: &Arc<Bank>) -> Res<Cluster> {
    let bank = Arc::clone(bank);
    let builder = move |config| Node::builder(config).register(Buyer(Arc::clone(&bank)));
    Cluster::start(3, builder).await
}

async fn add(node: &Node, key: &str, n: u64) -> Result<u64, CallError> {
    node.server::<Buyer>(key).call(|to| Call::Add(n, to)).await
}

#[tokio::test]
async fn the_committed_state_is_read_on_each_node_while_a_handler_waits() -> Res {
    let bank = Bank::new();
    let cluster = three_nodes(&bank).await?;
    let ann = |node| cluster.node(node).server::<Buyer>("ann");
    assert_eq!(ann(1).committed_state().await?, None);
    assert_eq!(cluster.node(0).names::<Buyer>("").count().await?, 0);
    add(&cluster.node(0), "ann", 5).await?;
    ann(0).cast(buy(ReplyTo::NOBODY))?;
    ann(0).cast(Call::Add(1, ReplyTo::NOBODY))?;
    bank.is_asked().await?;
    for node in 0..3 {
        assert_eq!(ann(node).committed_state().await?, Some(5));
    }
    let in_order = ann(0).timeout(SECOND / 5).state().await;
    assert!(matches!(in_order, Err(CallError::Unknown { .. })));
    bank.permits.add_permits(1);
    assert_eq!(ann(0).state().await?, Some(106));
    for node in 0..3 {
        assert_eq!(ann(node).committed_state().await?, Some(106));
    }
    assert!(ann(2).delete().await?);
    assert_eq!(ann(1).committed_state().await?, None);
    Ok(())
}

#[test]
fn a_simulation_reads_the_committed_state_under_faults_and_beside_a_handler() {
    let simulation = Simulation::new().register(|| Buyer(Bank::new()));
    simulation.run(0..20, async |sim| {
        let ann = || sim.server::<Buyer>("ann").retry_for(60 * SECOND);
        let write = async || {
            for _ in 0..20 {
                let sum = ann().call(|to| Call::Add(1, to)).await?;
                assert!(ann().committed_state().await? >= Some(sum));
            }
            Res::Ok(())
        };
        let read = async || {
            let mut seen = None;
            while seen < Some(20) {
                let state = ann().committed_state().await?;
                assert!(state >= seen, "a state that was read is never lost");
                seen = state;
            }
            Res::Ok(())
        };
        try_join(write(), read()).await?;

        sim.settle().await;
        ann().cast(Call::AwaitSignal)?;
        sim.sleep(SECOND).await;
        assert_eq!(ann().committed_state().await?, Some(20));
        let signal = sim.server::<Buyer>("signal");
        signal.call(|to| Call::Add(1, to)).await?;
        assert_eq!(ann().state().await?, Some(120));
        Ok(())
    });
}

#[tokio::test]
async fn the_other_actors_of_a_leaving_node_move_while_a_handler_waits() -> Res {
    let bank = Bank::new();
    let cluster = three_nodes(&bank).await?;
    let (leaver, keys) = (
        cluster.node(0),
        Vec::from_iter((0..24).map(|n| n.to_string())),
    );
    for key in keys.iter().map(String::as_str).chain(["ann"]) {
        add(&leaver, key, 1).await?;
    }
    let ann = leaver.server::<Buyer>("ann");
    let purchase = tokio::spawn(async move { ann.call(buy).await });
    bank.is_asked().await?;
    let leave = tokio::spawn({
        let leaver = leaver.clone();
        async move { leaver.leave().await }
    });
    while add(&leaver, "0", 0).await != Err(CallError::Leaving) {}

    let add_one = async |node, key| add(&cluster.node(node), key, 1).await;
    for (node, sum) in [(1, 2), (2, 3)] {
        let sums = try_join_all(keys.iter().map(|key| add_one(node, key))).await?;
        assert_eq!(sums, [sum; 24]);
    }
    for key in &keys {
        let place = cluster.node(1).whereis::<Buyer>(key).await?;
        assert_ne!(place.and_then(|it| it.node).as_ref(), Some(leaver.name()));
    }
    let ann = cluster.node(1).server::<Buyer>("ann");
    assert_eq!(ann.committed_state().await?, Some(1));

    // The handler was not aborted, so nothing above has waited for the end of its grace period.
    bank.permits.add_permits(1);
    assert_eq!(purchase.await?, Ok(101));
    leave.await??;
    assert_eq!(ann.state().await?, Some(101));
    assert_eq!(bank.begun.load(SeqCst), 1);
    Ok(())
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl Log {
    fn lines_with(&self, text: &str) -> Vec<String> {
        let log = self.0.lock().expect("a lock");
        let lines = log.lines().filter(|line| line.contains(text));
        lines.map(str::to_owned).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        *self.0.lock().expect("a lock") += &String::from_utf8_lossy(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The subscriber is global to its process, so the test re-executes itself.
#[test]
fn a_slow_timer_is_listed_raises_the_alarm_and_is_logged_once() -> Res {
    if reexec::name().is_some() {
        return tokio::runtime::Runtime::new()?.block_on(slow_timer());
    }
    let test = concat!(
        module_path!(),
        "::a_slow_timer_is_listed_raises_the_alarm_and_is_logged_once"
    );
    let dir = tempfile::tempdir()?;
    let child = reexec::role(test, "solo", dir.path()).output()?;
    let (out, err) = (&child.stdout, &child.stderr);
    let text = String::from_utf8_lossy(out) + String::from_utf8_lossy(err);
    assert!(text.contains("1 passed"), "{text}");
    Ok(())
}

async fn slow_timer() -> Res {
    let (log, bank) = (Log::default(), Bank::new());
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
    subscriber.with_ansi(false).init();
    let config = Config {
        call_timeout: SECOND,
        ..Config::new("solo")
    };
    let builder = Node::builder(config).register(Buyer(Arc::clone(&bank)));
    let node = builder.solo().start().await?;
    let (ann, before) = (node.server::<Buyer>("ann"), SystemTime::now() - SECOND);
    ann.call(Call::BuySoon).await?;

    let alarm = || {
        let mut alarms = node.alarms().into_iter();
        alarms.find(|it| it.kind == AlarmKind::SlowHandler)
    };
    until(|| alarm().is_some()).await?;
    let [slow] = &node.slow_handlers()[..] else {
        panic!("one handler is slow");
    };
    let line = slow.to_string();
    assert!(
        line.starts_with("buyer 'ann' is busy with Buy since 2"),
        "{line}"
    );
    assert!((before..SystemTime::now()).contains(&slow.since));
    assert!(alarm().is_some_and(|it| it.text.contains(&line)));
    assert_eq!(
        node.run_command(&["slow_handlers"]).await,
        Ok(vec![line.clone()])
    );

    // Meanwhile the timer fires again, and those calls time out too.
    let behind = ann.clone().timeout(3 * SECOND).state().await;
    assert!(matches!(behind, Err(CallError::Unknown { .. })));
    bank.permits.add_permits(1);
    until(|| alarm().is_none()).await?;
    assert_eq!(node.slow_handlers(), []);
    assert_eq!(ann.state().await?, Some(100));
    assert_eq!(log.lines_with("a call that nobody waits for"), [""; 0]);
    let logged = log.lines_with("a handler is slow");
    assert!(
        matches!(&logged[..], [it] if it.contains(&line)),
        "{logged:?}"
    );
    assert_eq!(log.lines_with("secret"), [""; 0]);
    Ok(())
}
