//! Slow handlers, with dedicated and with shared ractor actors: a busy actor is not passivated,
//! calls behind it time out, and its node can still leave. Also actor types whose `init` refuses a
//! key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

type Res<T> = Result<T, BoxError>;

/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The idle timeout for passivation.
const IDLE: Duration = Duration::from_millis(200);

/// The state that a scenario shares with its handlers.
struct Controls {
    /// How many slow calls have begun.
    begun: AtomicUsize,
    /// A slow call waits for one of these permits.
    permits: Semaphore,
    /// Whether `init` refuses new actors.
    closed: AtomicBool,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Add(u64, ReplyTo<u64>),
    /// Adds 1 once it gets a permit.
    Slow(ReplyTo<u64>),
}

/// The actor type. With `TOGETHER`, its actors share ractor actors.
struct Slow<const TOGETHER: bool>(Arc<Controls>);

impl<const TOGETHER: bool> GenServer for Slow<TOGETHER> {
    const NAME: &'static str = if TOGETHER { "together" } else { "alone" };
    type State = u64;
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Result<u64, BoxError> {
        match self.0.closed.load(Ordering::SeqCst) {
            true => Err(format!("{} is nobody", cx.key()).into()),
            false => Ok(0),
        }
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        sum: &mut u64,
    ) -> Result<Answer, BoxError> {
        let (n, to) = match call {
            Call::Add(n, to) => (n, to),
            Call::Slow(to) => {
                self.0.begun.fetch_add(1, Ordering::SeqCst);
                let permit = self.0.permits.acquire().await;
                permit?.forget();
                // This call must succeed also while the node leaves.
                let witness = cx.server::<Self>("witness");
                witness.call(|to| Call::Add(1, to)).await?;
                (1, to)
            }
        };
        *sum += n;
        to.reply(sum)
    }
}

/// Two nodes, and a call whose handler has begun on the first of them.
struct Scene<const TOGETHER: bool> {
    cluster: Cluster,
    controls: Arc<Controls>,
    slow: JoinHandle<Result<u64, CallError>>,
}

impl<const TOGETHER: bool> Scene<TOGETHER> {
    /// An `idle` of zero disables passivation.
    async fn begin(call_timeout: Duration, idle: Duration) -> Res<Self> {
        let controls = Arc::new(Controls {
            begun: AtomicUsize::new(0),
            permits: Semaphore::new(0),
            closed: AtomicBool::new(false),
        });
        let of_nodes = Arc::clone(&controls);
        let cluster = Cluster::start(2, move |mut config| {
            (config.call_timeout, config.idle) = (call_timeout, idle);
            let server = Slow::<TOGETHER>(Arc::clone(&of_nodes));
            match TOGETHER {
                true => Node::builder(config).register_shared(server),
                false => Node::builder(config).register(server),
            }
        });
        let cluster = cluster.await?;
        let slow = cluster.node(0).server::<Slow<TOGETHER>>("slow");
        // The first call creates the actor on this node. Later calls go to it directly, bypassing
        // its shard.
        assert_eq!(slow.call(|to| Call::Add(5, to)).await?, 5);
        let slow = tokio::spawn(async move { slow.call(Call::Slow).await });
        while controls.begun.load(Ordering::SeqCst) == 0 {
            sleep(POLL_INTERVAL).await;
        }
        Ok(Self {
            cluster,
            controls,
            slow,
        })
    }

    async fn add(&self, name: &str, n: u64) -> Result<u64, CallError> {
        let server = self.cluster.node(0).server::<Slow<TOGETHER>>(name);
        server.call(|to| Call::Add(n, to)).await
    }

    /// Lets the slow calls proceed.
    fn let_go(&self) {
        self.controls.permits.add_permits(10);
    }

    async fn is_active(&self, key: &str) -> Res<bool> {
        let here = self.cluster.node(0).local::<Slow<TOGETHER>>().await?;
        Ok(here.iter().any(|player| player.key == key))
    }

    /// Waits until an actor is passivated.
    async fn wait_passivated(&self, key: &str) -> Res<()> {
        while self.is_active(key).await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Defines tests that run with dedicated ractor actors, and then with shared ones.
macro_rules! scenes {
    ($($test:ident: $scene:ident,)*) => {$(
        #[tokio::test]
        async fn $test() -> Res<()> {
            timeout(WAIT_TIMEOUT, Box::pin($scene::<false>())).await??;
            timeout(WAIT_TIMEOUT, Box::pin($scene::<true>())).await?
        }
    )*};
}

scenes! {
    a_busy_actor_is_not_passivated: at_work,
    nobody_waits_for_ever_behind_a_slow_call: given_up,
    a_node_leaves_when_its_handlers_are_through: leaving,
    a_server_type_chooses_who_may_begin: names,
}

async fn at_work<const TOGETHER: bool>() -> Res<()> {
    let mut scene = Scene::<TOGETHER>::begin(WAIT_TIMEOUT, IDLE).await?;
    // The passivation of another actor shows that the idle timeout has passed.
    assert_eq!(scene.add("idle", 1).await?, 1);
    scene.wait_passivated("idle").await?;
    assert!(scene.is_active("slow").await?, "it is at work");
    scene.let_go();
    assert_eq!((&mut scene.slow).await??, 6);
    let begun = scene.controls.begun.load(Ordering::SeqCst);
    assert_eq!(begun, 1, "handled once");
    scene.wait_passivated("slow").await?;
    assert_eq!(scene.add("slow", 1).await?, 7);
    Ok(())
}

async fn given_up<const TOGETHER: bool>() -> Res<()> {
    let mut scene = Scene::<TOGETHER>::begin(Duration::from_secs(1), Duration::ZERO).await?;
    let behind = (0..3).map(|_| scene.add("slow", 100));
    for answer in join_all(behind).await {
        let is_unknown = matches!(answer, Err(CallError::Unknown { .. }));
        assert!(is_unknown, "{answer:?}");
    }
    let slow = (&mut scene.slow).await?;
    assert!(matches!(slow, Err(CallError::Unknown { .. })));
    // These calls have unknown outcomes, and are still queued. The restarted actor handles each of
    // them once. The slow call is dropped.
    let node = scene.cluster.node(0);
    assert!(node.kill::<Slow<TOGETHER>>("slow").await?);
    scene.let_go();
    let sum = loop {
        match scene.add("slow", 1).await {
            Ok(sum) => break sum,
            Err(CallError::Unknown { .. }) => {}
            Err(other) => return Err(other.into()),
        }
    };
    assert!((306..400).contains(&sum), "{sum}");
    assert_eq!(scene.controls.begun.load(Ordering::SeqCst), 1);
    Ok(())
}

async fn leaving<const TOGETHER: bool>() -> Res<()> {
    let scene = Scene::<TOGETHER>::begin(WAIT_TIMEOUT, Duration::ZERO).await?;
    let leaver = scene.cluster.node(0);
    let leave = tokio::spawn(async move { leaver.leave().await });
    // Meanwhile, new calls are refused at once.
    while !matches!(scene.add("other", 1).await, Err(CallError::Leaving)) {}
    scene.let_go();
    leave.await??;
    assert_eq!(scene.slow.await??, 6, "answered before the node left");
    Ok(())
}

async fn names<const TOGETHER: bool>() -> Res<()> {
    let mut scene = Scene::<TOGETHER>::begin(WAIT_TIMEOUT, IDLE).await?;
    scene.let_go();
    assert_eq!((&mut scene.slow).await??, 6);
    scene.controls.closed.store(true, Ordering::SeqCst);
    let nobody = |name| Err(CallError::Failed(format!("{name} is nobody")));
    assert_eq!(scene.add("new", 1).await, nobody("new"));
    let node = scene.cluster.node(0);
    while node.whereis::<Slow<TOGETHER>>("new").await?.is_some() {
        sleep(POLL_INTERVAL).await;
    }
    assert_eq!(scene.add("slow", 1).await, Ok(7), "who exists goes on");
    scene.wait_passivated("slow").await?;
    assert_eq!(scene.add("slow", 1).await, Ok(8), "also after passivation");
    assert!(node.delete::<Slow<TOGETHER>>("slow").await?);
    assert!(!node.delete::<Slow<TOGETHER>>("slow").await?);
    assert_eq!(scene.add("slow", 1).await, nobody("slow"));
    Ok(())
}
