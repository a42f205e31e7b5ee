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
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::process::{Process, Res, free_port, lines};
use crate::support::reexec;
use crate::support::skipped::skipped;
use futures_util::{SinkExt, StreamExt};
use rooms::Room;
use serde_json::{Value, json};
use services::{Analytics, Database, Log, Reporting};
use statekeeper::{Node, Status};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

/// The path of this test.
const TEST: &str = concat!(
    module_path!(),
    "::two_browsers_see_the_same_lines_while_nodes_are_killed"
);
/// How many lines each person sends. A room keeps 200 for a browser that reconnects.
const LINES: usize = 100;

/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn two_browsers_see_the_same_lines_while_nodes_are_killed() -> Res<()> {
    reexec::in_roles(run_node, drive)
}

fn drive() -> Res<()> {
    if Command::new("chromium").arg("--version").output().is_err() {
        skipped(
            "a chat in two browsers",
            "there is no 'chromium' on the PATH",
        );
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
        let mut browser = Browser::open(&dir.join(name), port).await?;
        let talk = format!(
            "(async () => {{ for (let i = 1; i <= {LINES}; i++) {{
                say('{name}', '{name} ' + i); await new Promise(done => setTimeout(done, 60)) }} }})(), 0"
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
        let begun = Instant::now();
        while browser.run("open.size === 0 && last").await? != json!(2 * LINES) {
            if begun.elapsed() > WAIT_TIMEOUT {
                let shown = browser
                    .run("[open.size, last, socket.readyState].join()")
                    .await?;
                return Err(format!("not all is said: {shown}").into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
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
    println!("both saw the same {} lines, in order", seen[0].len());
    Ok(())
}

async fn run_node(port: String) -> Res<()> {
    let port: u16 = port.parse()?;
    let builder = Node::builder(format!("{}{port}", web::NAME));
    let builder = builder.register(Room).register(Log).register(Database);
    let node = builder
        .register(Reporting)
        .register(Analytics)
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

/// A browser with one tab, driven over the DevTools protocol.
struct Browser {
    process: Child,
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The DevTools session of the tab. Empty until there is one.
    page: String,
    count: u64,
}

impl Browser {
    /// Opens the room 'kitchen' at the node on that port.
    async fn open(dir: &Path, port: u16) -> Res<Self> {
        let mut command = Command::new("chromium");
        command.args([
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-sync",
        ]);
        command.args([
            "--disable-background-networking",
            "--disable-component-update",
            "--remote-debugging-port=0",
        ]);
        if nix::unistd::Uid::effective().is_root() {
            command.arg("--no-sandbox"); // Chromium does not start as root otherwise.
        }
        command.arg(format!("--user-data-dir={}", dir.display()));
        command.arg(format!("http://localhost:{port}/room?name=kitchen"));
        let process = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let begun = Instant::now();
        let socket = loop {
            match driver(dir).await {
                Ok(socket) => break socket,
                Err(error) if begun.elapsed() > WAIT_TIMEOUT => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        };
        let page = String::new();
        let mut browser = Self {
            process,
            socket,
            page,
            count: 0,
        };
        while browser.page.is_empty() {
            let targets = browser.command("Target.getTargets", json!({})).await?;
            let targets = targets["targetInfos"].as_array().ok_or("no targets")?;
            if let Some(page) = targets.iter().find(|target| target["type"] == "page") {
                let params = json!({ "targetId": page["targetId"], "flatten": true });
                let attached = browser.command("Target.attachToTarget", params).await?;
                browser.page = attached["sessionId"]
                    .as_str()
                    .ok_or("not attached")?
                    .to_owned();
            }
        }
        while browser
            .run("document.readyState === 'complete' && typeof say")
            .await?
            != json!("function")
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(browser)
    }

    /// Evaluates an expression in the tab.
    async fn run(&mut self, expression: &str) -> Res<Value> {
        let params = json!({ "expression": expression, "returnByValue": true });
        let answer = self.command("Runtime.evaluate", params).await?;
        Ok(answer["result"]["value"].clone())
    }

    async fn command(&mut self, method: &str, params: Value) -> Res<Value> {
        self.count += 1;
        let mut request = json!({ "id": self.count, "method": method, "params": params });
        if !self.page.is_empty() {
            request["sessionId"] = json!(self.page);
        }
        self.socket.send(request.to_string().into()).await?;
        loop {
            let message = self.socket.next().await.ok_or("the browser has ended")??;
            let mut answer: Value = serde_json::from_str(message.to_text()?)?;
            if answer["id"] == self.count {
                return Ok(answer["result"].take());
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Connects to the browser with that profile directory.
async fn driver(dir: &Path) -> Res<WebSocketStream<MaybeTlsStream<TcpStream>>> {
    let address = std::fs::read_to_string(dir.join("DevToolsActivePort"))?;
    let (port, path) = address.split_once('\n').ok_or("no path yet")?;
    Ok(connect_async(format!("ws://127.0.0.1:{port}{path}"))
        .await?
        .0)
}
