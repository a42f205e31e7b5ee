//! Tests of shells and admin sockets in one process.

use std::fmt::Debug;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::commands::Command;
use super::commands::reply::CommandReply;
use super::error::AdminError;
use super::requests::peers::{ErasureRequest, NodeQuery};
use super::requests::transfer::{TransferReply, TransferRequest};
use super::requests::{AdminReply, AdminRequest, AdminResponse, Invocation, NodeStatus};
use super::socket::listener::{AdminSocket, RequestFn};
use super::socket::protocol::{NOT_UNDERSTOOD, ProxyRequest, encode, with_socket_path};
use super::*;
use crate::config::Config;
use crate::error::AttachError;
use crate::host::names::loopback;
use crate::host::registry::{NameClaim, Registry};
use crate::net::auth::cookie::Cookie;
use crate::net::{IDLE_TIMEOUT, Net, NetConfig};
use crate::node::Node;
use crate::protocol::types::{Member, NodeId, NodeName};
use crate::wire::tests::recorded::check;

/// Creates a registry in a directory whose path alone is too long for a socket address.
fn registry() -> (tempfile::TempDir, Registry) {
    let dir = tempfile::tempdir().unwrap();
    let deep = dir.path().join("x".repeat(120));
    let registry = Registry::open_at(deep).unwrap();
    (dir, registry)
}

/// A node that knows only questions, as one of 0.2.19 does.
fn answering<F>(answer: impl Fn(Question) -> F + Send + Sync + 'static) -> RequestFn
where
    F: Future<Output = Answer> + Send + 'static,
{
    Arc::new(move |bytes| {
        let answer = postcard::from_bytes(&bytes).map(&answer);
        Box::pin(async move {
            encode(&match answer {
                Ok(answer) => answer.await,
                Err(_) => Err(NOT_UNDERSTOOD.to_owned()),
            })
        })
    })
}

fn echo() -> RequestFn {
    answering(async |question| match question {
        Question::Run { line, .. } => Ok(vec![line]),
        Question::Complete { line } => Err(line),
    })
}

fn attached(registry: &Registry, name: &NodeName) -> Attached {
    Attached {
        name: name.clone(),
        registry: registry.clone(),
        via: None,
    }
}

async fn net(name: &NodeName) -> Net {
    let mut config = NetConfig::new(Cookie::of(b"secret"));
    config.listen = Some(loopback(0));
    let id = NodeId::new(name.as_str(), 1);
    let me = |addr: SocketAddr| Member::new(id, addr.to_string());
    let net = Net::start(config, me, 2, Arc::new(|_| {})).await;
    net.unwrap()
}

fn run(line: &str) -> Question {
    Question::Run {
        line: line.to_owned(),
        person: false,
    }
}

#[tokio::test]
async fn a_question_is_answered_and_closing_removes_the_socket_file() {
    let (_dir, registry) = registry();
    let name = NodeName::new("a@h");
    let (admin_socket, listener) = AdminSocket::open(&registry, &name).unwrap();
    let mode = fs::metadata(&admin_socket.socket).unwrap().mode();
    assert_eq!(mode & 0o777, 0o600, "nobody else can open it");
    let asking = attached(&registry, &name);
    let shell = async {
        let long = "x".repeat(1 << 20);
        assert_eq!(asking.ask(&run(&long)).await.unwrap(), Ok(vec![long]));
        let complete = Question::Complete { line: "c".into() };
        assert_eq!(asking.ask(&complete).await.unwrap(), Err("c".into()));
    };
    tokio::select! {
        () = admin_socket.serve(listener, echo(), net(&name).await) => {}
        () = shell => {}
    }
    admin_socket.drained().await;
    admin_socket.close();
    assert!(!admin_socket.socket.exists());
    let error = asking.ask(&run("x")).await.unwrap_err();
    assert!(matches!(error, AttachError::Gone(_)), "{error}");
}

#[tokio::test]
async fn the_socket_of_a_dead_process_is_replaced() {
    let (_dir, registry) = registry();
    let name = NodeName::new("a@h");
    // The socket is dropped without being closed, as after kill -9.
    drop(AdminSocket::open(&registry, &name).unwrap());
    let error = attached(&registry, &name).ask(&run("x")).await.unwrap_err();
    assert!(matches!(error, AttachError::Gone(_)), "{error}");
    let (admin_socket, listener) = AdminSocket::open(&registry, &name).unwrap();
    let asking = attached(&registry, &name);
    tokio::select! {
        () = admin_socket.serve(listener, echo(), net(&name).await) => {}
        answer = async { asking.ask(&run("x")).await } => assert_eq!(answer.unwrap(), Ok(vec!["x".into()])),
    }
}

#[tokio::test]
async fn a_shell_waits_for_the_admin_socket_of_a_starting_node() {
    let (_dir, registry) = registry();
    let name = NodeName::new("a@h");
    let claim = registry.claim(&name).unwrap();
    let asking = attached(&registry, &name);
    let answer = tokio::spawn(async move { asking.ask(&run("x")).await });
    tokio::task::yield_now().await;
    assert!(
        !answer.is_finished(),
        "the shell has found no admin socket, and waits"
    );
    let (admin_socket, listener) = AdminSocket::open(&registry, &name).unwrap();
    tokio::select! {
        () = admin_socket.serve(listener, echo(), net(&name).await) => {}
        answer = answer => assert_eq!(answer.unwrap().unwrap(), Ok(vec!["x".into()])),
    }
    drop(claim);
}

#[test]
fn a_short_name_of_two_nodes_names_neither() {
    let (_dir, registry) = registry();
    let names = ["a@h1", "a@h2", "b@h1"].map(NodeName::new);
    let _claims = names.each_ref().map(|name| registry.claim(name).unwrap());
    let attach = |name| Attached::in_registry(name, registry.clone()).map(|it| it.name);
    assert_eq!(attach("b").unwrap(), names[2]);
    assert_eq!(attach("a@h2").unwrap(), names[1]);
    let error = attach("a").unwrap_err();
    assert!(matches!(error, AttachError::Ambiguous { .. }), "{error}");
    assert!(matches!(attach("c"), Err(AttachError::NotRunning { .. })));
}

#[tokio::test]
async fn what_is_no_request_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::new("a");
    config.data = Some(dir.path().join("x".repeat(120)));
    config.cookie_file = Some(dir.path().join("cookie"));
    config.listen = Some(loopback(0));
    fs::write(
        dir.path().join("cookie"),
        "the secret of this one test, and of no other",
    )
    .unwrap();
    fs::set_permissions(dir.path().join("cookie"), fs::Permissions::from_mode(0o600)).unwrap();
    let node = Node::builder(config).no_disk().start().await.unwrap();
    for bytes in [&[0xff; 64][..], &[0x7e, 0xc1], &[0x7f, 9], &[]] {
        let mut stream = with_socket_path(node.data().unwrap(), node.name(), |path| {
            let stream = std::os::unix::net::UnixStream::connect(path)?;
            stream.set_nonblocking(true)?;
            UnixStream::from_std(stream)
        })
        .unwrap();
        stream.write_all(bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        let answer = postcard::from_bytes::<Answer>(&answer[1..]).unwrap();
        assert_eq!(answer, Err(NOT_UNDERSTOOD.to_owned()));
    }
}

/// A node with its own data directory, as if on another machine.
struct Machine {
    dir: tempfile::TempDir,
    name: NodeName,
    net: Net,
    _claim: NameClaim,
    /// The task that serves the admin socket.
    admin_socket: JoinHandle<()>,
}

impl Machine {
    async fn start(name: &str, commands: RequestFn) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::open_at(dir.path().to_owned()).unwrap();
        let name = NodeName::new(name);
        let claim = registry.claim(&name).unwrap();
        let net = net(&name).await;
        let (admin_socket, listener) = AdminSocket::open(&registry, &name).unwrap();
        let socket_net = net.clone();
        Self {
            dir,
            name,
            net,
            _claim: claim,
            admin_socket: tokio::spawn(async move {
                admin_socket.serve(listener, commands, socket_net).await
            }),
        }
    }

    async fn link(&self, other: &Self) {
        let addr = other.net.local_addr().to_string();
        self.net.dial(None, &addr).await.unwrap();
    }

    /// Attaches a shell of this machine.
    async fn attach(&self, name: &str) -> Result<Attached, AttachError> {
        Attached::find(name, Some(self.dir.path())).await
    }
}

/// Returns a handler that answers with its name and the line. If the line is a number, the answer
/// is repeated that many more times.
fn named_echo(name: &'static str) -> RequestFn {
    answering(move |question| async move {
        let (Question::Run { line, .. } | Question::Complete { line }) = question;
        if line == "slowly" {
            sleep(2 * IDLE_TIMEOUT).await;
        }
        let more = line.parse().unwrap_or(0);
        let line = format!("{name}: {line}");
        Ok(vec![line; more + 1])
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_reaches_the_nodes_of_other_machines_through_one_of_its_own() {
    let here = Machine::start("a@one", named_echo("a")).await;
    let there = Machine::start("b@two", named_echo("b")).await;
    here.link(&there).await;
    for name in ["b", "b@two"] {
        let shell = here.attach(name).await.unwrap();
        assert_eq!(shell.name(), &there.name);
        let line = Question::Complete { line: "x".into() };
        assert_eq!(shell.ask(&line).await.unwrap(), Ok(vec!["b: x".to_owned()]));
    }
    // More requests than permits, each with a response that spans many records.
    let shell = here.attach("b").await.unwrap();
    let line = format!("{:0>900}", 200);
    let long = run(&line);
    for answer in join_all((0..40).map(|_| shell.ask(&long))).await {
        assert_eq!(answer.unwrap().unwrap(), vec![format!("b: {line}"); 201]);
    }
    // A long request.
    let question = run(&"x".repeat(1 << 20));
    let answer = shell.ask(&question).await.unwrap().unwrap();
    assert_eq!(answer[0].len(), (1 << 20) + 3);
    // A node sends keepalives while it executes a request. Otherwise it would count as lost.
    let slow = shell.ask(&run("slowly")).await.unwrap();
    assert_eq!(slow, Ok(vec!["b: slowly".to_owned()]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_this_machine_wins_and_an_unknown_name_is_an_error() {
    let here = Machine::start("a@one", named_echo("a")).await;
    let (b, other) = tokio::join!(
        Machine::start("a@two", named_echo("b")),
        Machine::start("a@three", named_echo("c"))
    );
    here.link(&b).await;
    here.link(&other).await;
    assert_eq!(here.attach("a").await.unwrap().name(), &here.name);
    assert_eq!(here.attach("a@two").await.unwrap().name(), &b.name);
    // A node on a fourth machine is linked to two remote nodes with the same short name.
    let beside = Machine::start("d@four", named_echo("d")).await;
    beside.link(&b).await;
    beside.link(&other).await;
    let several = beside.attach("a").await.unwrap_err();
    assert!(
        matches!(several, AttachError::Ambiguous { .. }),
        "{several}"
    );
    let nobody = beside.attach("nobody").await.unwrap_err().to_string();
    assert!(
        nobody.contains("no node called nobody runs here; there are: d")
            && nobody.contains("linked"),
        "{nobody}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_is_notified_that_the_link_or_the_admin_socket_is_gone() {
    let here = Machine::start("a@one", named_echo("a")).await;
    let mut there = Machine::start("b@two", named_echo("b")).await;
    here.link(&there).await;
    let shell = here.attach("b").await.unwrap();
    there.admin_socket.abort();
    let _ = (&mut there.admin_socket).await;
    let refused = async || shell.ask(&run("x")).await.unwrap().unwrap_err();
    let reported = refused().await;
    assert!(reported.contains("lets no shell in"), "{reported}");
    there.net.stop().await;
    let unlinked = async {
        while !refused().await.contains("a@one has no link to b@two") {
            sleep(Duration::from_millis(5)).await;
        }
    };
    let noticed = timeout(Duration::from_secs(30), unlinked).await;
    assert!(noticed.is_ok(), "{}", refused().await);
    assert!(
        refused()
            .await
            .starts_with("error: nothing was carried out")
    );
}

/// Golden test: shells and nodes of adjacent releases use the same bytes.
#[test]
fn questions_and_answers_serialize_as_recorded() {
    fn check_said<T: Serialize + DeserializeOwned + PartialEq + Debug>(
        file: &str,
        samples: &[(&str, T)],
    ) {
        check(file, samples, encode, |bytes| {
            postcard::from_bytes(bytes).ok()
        });
    }
    let (line, person) = ("reward_player player1 5".to_owned(), true);
    let run = Question::Run { line, person };
    let complete = Question::Complete {
        line: "rew".to_owned(),
    };
    check_said("door_questions", &[("Run", run), ("Complete", complete)]);
    let lines = vec!["5".to_owned(), "\u{e9}".to_owned()];
    let failed = Err("error: suspended".to_owned());
    check_said("door_answers", &[("lines", Ok(lines)), ("error", failed)]);
    let proxy_requests = [
        ("Find", ProxyRequest::Find("b".to_owned())),
        (
            "PassOn",
            ProxyRequest::PassOn(NodeName::new("b@h"), vec![0, 200]),
        ),
    ];
    check_said("door_errands", &proxy_requests);
    // No proxy request can be mistaken for a `Question`.
    for (_, proxy_request) in proxy_requests {
        assert!(postcard::from_bytes::<Question>(&proxy_request.encode()).is_err());
    }
}

fn invocation(line: &str) -> AdminRequest {
    AdminRequest::Command(Invocation {
        command: Some(Command::View),
        line: line.to_owned(),
        is_interactive: true,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_the_previous_release_gets_the_line_once_and_a_lost_one_never_again() {
    let (asked, mut questions) = tokio::sync::mpsc::unbounded_channel();
    let old = answering(move |question| {
        asked.send(question).unwrap();
        async {
            Ok([
                "cluster: 00000000000000ff",
                "state: suspended",
                "waiting for: c",
            ]
            .map(String::from)
            .into())
        }
    });
    let here = Machine::start("a@one", named_echo("a")).await;
    let mut there = Machine::start("b@two", old).await;
    here.link(&there).await;
    let shell = here.attach("b").await.unwrap();
    let Ok(Ok(AdminReply::Status(status))) = shell.request(&AdminRequest::Status).await else {
        panic!("no status");
    };
    assert_eq!(
        (status.cluster, status.serves, status.has_lost_members),
        (255, false, true)
    );
    assert_eq!(questions.try_recv(), Ok(run("view")));
    assert!(questions.is_empty());

    there.admin_socket.abort();
    let _ = (&mut there.admin_socket).await;
    let error = shell.request(&invocation("x")).await.unwrap().unwrap_err();
    assert!(
        error.line().starts_with("error: nothing was carried out"),
        "{error}"
    );
}

#[test]
fn a_node_of_another_release_parses_the_line_itself() {
    let command_in = |bytes: &[u8]| match requests::decode(bytes) {
        Some(AdminRequest::Command(invocation)) => invocation.command,
        other => panic!("{other:?}"),
    };
    let mut bytes = requests::encode(&invocation("view"));
    assert!(matches!(command_in(&bytes), Some(Command::View)));
    let release = env!("CARGO_PKG_VERSION").as_bytes();
    let at = bytes
        .windows(release.len())
        .position(|text| text == release);
    bytes[at.unwrap()] = b'x';
    assert!(command_in(&bytes).is_none());
}

/// Golden test. The types have no equality, so the samples are their bytes.
#[test]
fn typed_requests_and_replies_serialize_as_recorded() {
    fn check_typed<T: Serialize + DeserializeOwned>(file: &str, samples: Vec<(&str, T)>) {
        let encoded = samples
            .iter()
            .map(|(name, sample)| (*name, requests::encode(sample)));
        let read = |bytes: &[u8]| Some(requests::encode(&requests::decode::<T>(bytes)?));
        check(file, &encoded.collect::<Vec<_>>(), Vec::clone, read);
    }
    let asked = vec![
        ("Complete", AdminRequest::Complete("job l".to_owned())),
        ("Status", AdminRequest::Status),
        ("Query", AdminRequest::Query(NodeQuery::Vitals)),
        ("Transfer", AdminRequest::Transfer(TransferRequest::Sync(7))),
        ("Erasure", AdminRequest::Erasure(ErasureRequest::Progress)),
    ];
    check_typed("admin_requests", asked);
    let status = NodeStatus {
        cluster: 1,
        serves: false,
        is_joining: true,
        has_lost_members: false,
        state: "joining".to_owned(),
        details: vec!["waiting for: b@h".to_owned()],
    };
    let lines = || vec!["a".to_owned()];
    let command = |reply| Ok(AdminReply::Command(reply));
    let responses: Vec<(&str, AdminResponse)> = vec![
        ("Done", command(CommandReply::Done)),
        ("Left", command(CommandReply::Left)),
        ("Safe", command(CommandReply::Safe(Some("why".to_owned())))),
        ("Lines", command(CommandReply::Lines(lines()))),
        ("ForShell", command(CommandReply::ForShell)),
        ("Complete", Ok(AdminReply::Complete(lines()))),
        ("Status", Ok(AdminReply::Status(status))),
        ("Query", Ok(AdminReply::Query(vec![7].into()))),
        (
            "Transfer",
            Ok(AdminReply::Transfer(TransferReply::Synced(7))),
        ),
        ("Erasure", Ok(AdminReply::Erasure(lines()))),
        ("Reason", Err(AdminError::new("why"))),
        ("Verbatim", Err(AdminError::Verbatim("why".to_owned()))),
    ];
    check_typed("admin_responses", responses);
}
