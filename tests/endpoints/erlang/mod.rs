//! Tests of the Erlang listener, as an application opens it and a real Erlang node uses it.

mod calls;
mod guard;
mod lifecycle;
mod rex;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use statekeeper::erlang::{Door, Erlang, Exception, Term};
use statekeeper::{Answer, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::erlang::{Epmd, Shell, write_cookie};
use statekeeper_harness::sandbox::Sandbox;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use crate::actors::Res;

const COOKIE: &str = "A COOKIE OF ERLANG";

struct Cart;

#[derive(Clone, Default, Serialize, Deserialize)]
struct State {
    items: BTreeMap<String, u32>,
    notes: Vec<u32>,
    coupon: Option<String>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    AddItem(String, u32, ReplyTo<u32>),
    Take {
        item: String,
        to: ReplyTo<Result<u32, String>>,
    },
    Note(u32),
    Show(ReplyTo<State>),
    Fail(ReplyTo<()>),
    Crash(ReplyTo<()>),
}

impl GenServer for Cart {
    const NAME: &'static str = "cart";
    const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
    type State = State;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<State> {
        Ok(State::default())
    }

    async fn handle_call(&self, _: &Context<Self>, call: Call, state: &mut State) -> Res<Answer> {
        match call {
            Call::AddItem(item, count, to) => {
                let total = state.items.entry(item).or_default();
                *total += count;
                to.reply(total)
            }
            Call::Take { item, to } => {
                to.reply_or_refuse(state.items.remove(&item).ok_or(format!("no {item}")))
            }
            Call::Note(note) => {
                state.notes.push(note);
                Ok(Answer::NONE)
            }
            Call::Show(to) => to.reply(state),
            Call::Fail(_) => Err("no luck".into()),
            Call::Crash(_) => panic!("on purpose"),
        }
    }
}

/// A solo node with carts, and with the module `lab`.
struct Scene {
    listener: Option<Door>,
    gate: Arc<Semaphore>,
    node: Node,
    sandbox: Sandbox,
    runtime: Runtime,
}

impl Scene {
    fn open(epmd_port: u16) -> Self {
        let (runtime, sandbox) = (Runtime::new().expect("a runtime"), Sandbox::new());
        write_cookie(&sandbox.path("home/.erlang.cookie"), COOKIE);
        let builder = Node::builder("shop").no_disk().register(Cart).solo();
        let node = runtime.block_on(builder.start()).expect("a node");
        let mut scene = Self {
            listener: None,
            gate: Arc::new(Semaphore::new(0)),
            node,
            sandbox,
            runtime,
        };
        let gate = Arc::clone(&scene.gate);
        let listener = scene.builder(epmd_port).expose::<Cart>();
        let listener = listener.module("lab", move |_, function, arguments| {
            lab(gate.clone(), function, arguments)
        });
        scene.listener = Some(
            scene
                .runtime
                .block_on(listener.open())
                .expect("an Erlang listener"),
        );
        scene
    }

    fn builder(&self, epmd_port: u16) -> Erlang {
        let cookie = self.sandbox.path("home/.erlang.cookie");
        Erlang::new(&self.node)
            .cookie_file(cookie)
            .epmd_port(epmd_port)
    }

    /// Opens a shell in which `N` is the node, and `Call(Request)` calls the carts.
    fn shell(&self, epmd: &Epmd, name: &str, options: &[&str]) -> Shell {
        let mut shell = epmd.shell(&self.sandbox, name, options);
        let names = format!(
            "N = '{}', Call = fun(R) -> gen_server:call({{cart, N}}, R, infinity) end, ok",
            self.node.name()
        );
        assert_eq!(shell.ask(&names), "ok");
        shell
    }
}

/// The module `lab`. Its function `wait` returns after an `open`.
async fn lab(
    gate: Arc<Semaphore>,
    function: String,
    mut arguments: Vec<Term>,
) -> Result<Term, Exception> {
    match (function.as_str(), arguments.pop()) {
        ("echo", Some(term)) => return Ok(term),
        ("sum", Some(list)) => return Term::of(&list.read::<Vec<i64>>()?.iter().sum::<i64>()),
        ("nan", None) => return Ok(Term::Float(f64::NAN)),
        ("panic", None) => panic!("on purpose"),
        ("wait", None) => gate.acquire().await.expect("it is open").forget(),
        ("open", Some(count)) => gate.add_permits(count.read()?),
        _ => return Err(Exception::undefined()),
    }
    Ok(Term::atom("ok"))
}

/// Runs a test with an epmd, a node and a shell, if Erlang is installed.
fn with_shell(test: impl FnOnce(&mut Epmd, &mut Scene, &mut Shell)) {
    let Some(mut epmd) = Epmd::start() else {
        return;
    };
    let mut scene = Scene::open(epmd.port);
    let mut shell = scene.shell(&epmd, "shell", &[]);
    test(&mut epmd, &mut scene, &mut shell);
}
