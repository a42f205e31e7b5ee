//! Schema evolution without a new version: a rolling upgrade of an application and a rollback,
//! under load. The next release adds and renames fields, and has new calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, CallError, Context, GenServer, Node, ReplyTo, Server, Version};
use statekeeper_harness::WAIT_TIMEOUT;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::actors::{Res, steady};

/// How many clients a node has. Each adds to its own actor.
const CLIENTS: usize = 8;

/// The actor type of the first release.
struct First;

#[derive(Serialize, Deserialize, Default)]
struct FirstState {
    sum: u64,
}

#[derive(Serialize, Deserialize)]
enum FirstCall {
    Add { n: u64, to: ReplyTo<u64> },
    Sum(bool, ReplyTo<u64>),
}

impl GenServer for First {
    const NAME: &'static str = "sum";
    type State = FirstState;
    type Call = FirstCall;

    async fn init(&self, _: &Context<Self>) -> Res<FirstState> {
        Ok(FirstState::default())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: FirstCall,
        state: &mut FirstState,
    ) -> Res<Answer> {
        let (n, to) = match call {
            FirstCall::Add { n, to } => (n, to),
            FirstCall::Sum(_, to) => (0, to),
        };
        state.sum += n;
        to.reply(&state.sum)
    }
}

/// The same actor type in the next release.
struct Second;

#[derive(Serialize, Deserialize, Default)]
struct SecondState {
    #[serde(default)]
    notes: Vec<String>,
    #[serde(rename = "sum")]
    total: u64,
}

#[derive(Serialize, Deserialize)]
enum SecondCall {
    Note(String, ReplyTo<usize>),
    #[serde(rename = "Add")]
    Increase {
        n: u64,
        #[serde(default)]
        reason: String,
        to: ReplyTo<u64>,
    },
    /// A tuple variant cannot gain a value.
    Sum(bool, ReplyTo<u64>, #[serde(default)] bool),
    /// Adds 100, a moment later.
    Later(ReplyTo<usize>),
}

impl GenServer for Second {
    const NAME: &'static str = "sum";
    type State = SecondState;
    type Call = SecondCall;

    async fn init(&self, _: &Context<Self>) -> Res<SecondState> {
        Ok(SecondState::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: SecondCall,
        state: &mut SecondState,
    ) -> Res<Answer> {
        match call {
            SecondCall::Increase { n, to, .. } => {
                state.total += n;
                to.reply(&state.total)
            }
            SecondCall::Sum(_, to, _) => to.reply(&state.total),
            SecondCall::Note(note, to) => {
                state.notes.push(note);
                to.reply(&state.notes.len())
            }
            SecondCall::Later(to) => {
                let add = Self::add(100, ReplyTo::NOBODY);
                cx.send_after(Duration::from_millis(300), add)?;
                to.reply(&0)
            }
        }
    }
}

/// The call that both releases support.
trait Release: GenServer {
    fn add(n: u64, to: ReplyTo<u64>) -> Self::Call;
}

impl Release for First {
    fn add(n: u64, to: ReplyTo<u64>) -> FirstCall {
        FirstCall::Add { n, to }
    }
}

impl Release for Second {
    fn add(n: u64, to: ReplyTo<u64>) -> SecondCall {
        let reason = "a test".to_owned();
        SecondCall::Increase { n, reason, to }
    }
}

/// Three nodes with clients.
struct Upgrade {
    cluster: Cluster,
    clients: [Clients; 3],
}

impl Upgrade {
    async fn begin() -> Res<Self> {
        let cluster = Cluster::start(3, |config| steady(config).register(First)).await?;
        let clients = [0, 1, 2].map(|node| Clients::of::<First>(&cluster.node(node)));
        Ok(Self { cluster, clients })
    }

    /// Replaces a node by one of that release, with clients of its own.
    async fn replace(&mut self, node: usize, release: u8) -> Res {
        self.clients[node].stop().await?;
        let builder = move |config| match release {
            1 => steady(config).register(First),
            _ => steady(config).register(Second),
        };
        self.cluster.upgrade(node, builder).await?;
        let started = self.cluster.node(node);
        self.clients[node] = match release {
            1 => Clients::of::<First>(&started),
            _ => Clients::of::<Second>(&started),
        };
        Ok(())
    }

    async fn add<R: Release>(&self, node: usize) -> Result<u64, CallError> {
        let noted = self.cluster.node(node).actor::<R>("noted");
        noted.call(|to| R::add(1, to)).await
    }

    async fn note(&self, node: usize) -> Result<usize, CallError> {
        let noted = self.cluster.node(node).actor::<Second>("noted");
        noted
            .call(|to| SecondCall::Note("hello".to_owned(), to))
            .await
    }
}

#[tokio::test]
async fn no_call_fails_while_a_cluster_goes_to_the_next_release_and_back() -> Res {
    timeout(WAIT_TIMEOUT, Box::pin(there_and_back())).await?
}

async fn there_and_back() -> Res {
    let mut nodes = Upgrade::begin().await?;
    nodes.replace(0, 2).await?;
    assert_eq!(nodes.note(0).await?, 1);
    // Roll back: the actor with the note now lives on a node whose release has no notes.
    nodes.replace(0, 1).await?;
    assert_eq!(nodes.add::<First>(1).await?, 1);
    nodes.replace(0, 2).await?;
    assert_eq!(nodes.note(0).await, Err(CallError::OtherRelease));
    let noted = nodes.cluster.node(0).actor::<Second>("noted");
    let longer = noted.call(|to| SecondCall::Sum(true, to, true)).await;
    assert!(matches!(longer, Err(CallError::Codec(_))), "{longer:?}");
    nodes.replace(1, 2).await?;
    nodes.replace(2, 2).await?;
    assert_eq!(nodes.note(2).await?, 2);
    assert_eq!(nodes.add::<Second>(0).await?, 2);

    // A client follows the actor, whose timer survives the loss of its node.
    let (sum, mut seen) = watch::channel(0);
    let followed = nodes.cluster.node(1).actor::<Second>("noted");
    tokio::spawn(follow(followed, sum));
    assert_eq!(nodes.add::<Second>(0).await?, 3);
    seen.wait_for(|seen| *seen == 3).await?;
    nodes.clients[0].stop().await?;
    let noted = nodes.cluster.node(0).actor::<Second>("noted");
    assert_eq!(noted.call(SecondCall::Later).await?, 0);
    nodes.cluster.kill(0).await;
    seen.wait_for(|seen| *seen == 103).await?;
    nodes.clients[1].stop().await?;
    nodes.clients[2].stop().await
}

/// The clients of one node.
struct Clients {
    is_over: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<Res>>,
}

impl Clients {
    fn of<R: Release>(node: &Node) -> Self {
        let (run_id, is_over) = (rand::random::<u64>(), Arc::default());
        let actor = |n| node.actor::<R>(&format!("{run_id} {n}"));
        let client = |n| tokio::spawn(add_all(actor(n), Arc::clone(&is_over)));
        let tasks = (0..CLIENTS).map(client).collect();
        Self { is_over, tasks }
    }

    /// Stops the clients. Fails if any call has failed.
    async fn stop(&mut self) -> Res {
        self.is_over.store(true, Ordering::Relaxed);
        for client in self.tasks.drain(..) {
            client.await??;
        }
        Ok(())
    }
}

/// Reads the actor after each of its changes.
async fn follow<R: Release>(actor: Server<R>, sum: watch::Sender<u64>) -> Result<(), CallError> {
    let mut version = Version::default();
    loop {
        actor.changed(&mut version).await?;
        if let Ok(now) = actor.call(|to| R::add(0, to)).await {
            sum.send_replace(now);
        }
    }
}

/// Adds one again and again. The actor must count every call, wherever it lives.
async fn add_all<R: Release>(actor: Server<R>, is_over: Arc<AtomicBool>) -> Res {
    let mut sum = 0;
    while !is_over.load(Ordering::Relaxed) {
        sum += 1;
        let answer = actor.call(|to| R::add(1, to)).await?;
        if answer != sum {
            return Err(format!("{answer} instead of {sum}").into());
        }
    }
    Ok(())
}
