//! Two people chat in real browsers while nodes are killed, both the owners of their rooms and the
//! nodes that their browsers connect to. No line is lost, duplicated or reordered, and both see the
//! same.

#[path = "../../examples/chat/rooms.rs"]
mod rooms;
#[path = "../../examples/chat/services.rs"]
mod services;
#[path = "../../examples/chat/web.rs"]
mod web;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use rooms::Room;
use services::{Analytics, Log, Reporting};
use statekeeper::{Node, Status};
use statekeeper_harness::browser::Browser;
use statekeeper_harness::process::{Process, Res, free_port, lines};
use statekeeper_harness::reexec;
use tokio::net::TcpListener;

/// The path of this test.
const TEST: &str = "examples::chat::two_browsers_see_the_same_lines_while_nodes_are_killed";
/// How many lines each person sends. Together they fill several pages of the history.
const LINES: usize = 200;

#[test]
#[ignore = "slow"]
fn two_browsers_see_the_same_lines_while_nodes_are_killed() -> Res<()> {
    reexec::in_roles(run_node, drive)
}

fn drive() -> Res<()> {
    if !Browser::is_there("a chat in two browsers") {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    tokio::runtime::Runtime::new()?
        .block_on(chat(dir.path()))
        .inspect_err(|_| eprintln!("the nodes have their logs in {}", dir.keep().display()))
}

/// The nodes, by the ports on which they answer HTTP.
struct Cluster<'a> {
    dir: &'a Path,
    nodes: BTreeMap<u16, Process>,
}

impl Cluster<'_> {
    fn start(&mut self, port: u16) -> Res<()> {
        let mut command = reexec::role(TEST, &port.to_string(), self.dir);
        command.stderr(File::create(self.dir.join(format!("{port}.log")))?);
        let mut started = Process::start(command)?;
        if let Some(other) = self.nodes.keys().next() {
            started.order(&format!("connect {}{other}", web::NAME), "connected")?;
        }
        self.nodes.insert(port, started);
        self.await_all()
    }

    fn kill(&mut self, port: u16) -> Res<()> {
        self.nodes.remove(&port).ok_or("no such node")?.kill9()?;
        self.await_all()
    }

    fn await_all(&mut self) -> Res<()> {
        let count = self.nodes.len();
        for node in self.nodes.values_mut().filter(|_| count > 1) {
            node.order(&format!("await {count}"), "there")?;
        }
        Ok(())
    }
}

async fn chat(dir: &Path) -> Res<()> {
    let nodes = BTreeMap::new();
    let mut cluster = Cluster { dir, nodes };
    let ports = [free_port()?, free_port()?, free_port()?];
    for port in ports {
        cluster.start(port)?;
    }
    let mut people = Vec::new();
    for (name, port) in ["ann", "bob"].into_iter().zip(ports) {
        let url = format!("http://localhost:{port}/room?name=kitchen");
        let mut browser = Browser::open(&dir.join(name), &url).await?;
        browser.until("socket.readyState === 1").await?;
        let talk = format!(
            "(async () => {{ for (let i = 1; i <= {LINES}; i++) {{
                say('{name}', '{name} ' + i); await new Promise(done => setTimeout(done, 30)) }} }})(), 0"
        );
        browser.run(&talk).await?;
        people.push(browser);
    }
    // Kill the node of the first browser and, when it is back, that of the second.
    for port in [ports[0], ports[1]] {
        cluster.kill(port)?;
        cluster.start(port)?;
    }
    let mut seen = Vec::new();
    for browser in &mut people {
        let lines = "at('lines').children.length";
        let has_all = format!("open.size === 0 && {lines} >= {}", 2 * LINES);
        browser.until(&has_all).await?;
        let texts = "[...document.querySelectorAll('#lines span')].map(line => line.textContent)";
        let texts: Vec<String> = serde_json::from_value(browser.run(texts).await?)?;
        for name in ["ann", "bob"] {
            let said: Vec<&String> = texts.iter().filter(|text| text.starts_with(name)).collect();
            let expected: Vec<String> = (1..=LINES).map(|n| format!("{name} {n}")).collect();
            if said != expected.iter().collect::<Vec<_>>() {
                return Err(format!("{name} said, in order: {said:?}").into());
            }
        }
        seen.push(texts);
    }
    if seen[0] != seen[1] {
        return Err("the two do not see the same".into());
    }
    // The history has the same lines, in pages.
    let browser = &mut people[0];
    let history = format!("location = 'http://localhost:{}/history/kitchen'", ports[2]);
    let earlier = "document.querySelector('p a').click()";
    for (step, page) in [&*history, earlier].into_iter().zip(seen[0].rchunks(200)) {
        browser.run(step).await?;
        let shown = "[...document.querySelectorAll('ul:not([id]) span')].map(it => it.textContent)";
        let has_page = format!("{shown}.join() === '{}'", page.join(","));
        browser.until(&has_page).await?;
    }
    println!("both saw the same {} lines, in order", seen[0].len());
    Ok(())
}

async fn run_node(port: String) -> Res<()> {
    let port: u16 = port.parse()?;
    let builder = Node::builder(format!("{}{port}", web::NAME)).no_disk();
    let builder = builder.register(Room::actor()).register(Log::actor());
    let node = builder
        .register(Reporting::actor())
        .register(Analytics::actor())
        .start()
        .await?;
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    tokio::spawn(axum::serve(listener, web::routes(node.clone())).into_future());
    println!("up");
    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        if let Some(peer) = line.strip_prefix("connect ") {
            node.connect(peer).await?;
            println!("connected");
        } else if let Some(count) = line.strip_prefix("await ") {
            let count: usize = count.parse()?;
            let whole =
                node.wait_for(|view| view.members.len() == count && view.status == Status::Serving);
            whole.await;
            println!("there");
        }
    }
    Ok(())
}
