//! The dashboard of a `--cluster`, in a real browser and by keyboard. It shows the nodes and the
//! players, kills and starts a node, and makes calls.

mod troubles;

use std::fs;
use std::net::TcpStream;
use std::process::Stdio;
use std::thread;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use statekeeper_harness::browser::headless;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, TOKEN, http_addr, with_http};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{WAIT_TIMEOUT, has, wait_for, wait_until};
use tokio_tungstenite::tungstenite::{WebSocket, client};

/// A key with characters that are special in HTML, in a URL and in a shell.
const ODD_KEY: &str = r#"<img src=x onerror=alert(1)> it's "$(exit)" a/b?c#d%"#;

/// The states of the nodes, as the dashboard shows them.
const STATES: &str = "[...document.querySelectorAll('.node .state')].map(it => it.innerText)";

/// The nodes in whose columns the markers of a role are drawn, each once.
const COLUMNS_OF: &str = "(role => {
    const box = it => it.getBoundingClientRect(), middle = it => box(it).x + box(it).width / 2;
    const markers = [...document.querySelectorAll('.marker.' + role)];
    const hasMarker = name => markers.some(marker => Math.abs(middle(marker) - middle(name)) < 2);
    return [...document.querySelectorAll('.node .name')].filter(hasMarker).map(it => it.innerText);
})";

#[test]
#[ignore = "slow"]
fn the_dashboard_shows_a_cluster_through_the_loss_of_a_node_and_calls_a_player() {
    if !has("chromium") {
        return;
    }
    let sandbox = Sandbox::new();
    let (cluster, address) = start_cluster(&sandbox);
    let mut browser = Browser::open(&sandbox, &address);
    browser.wait(STATES, json!(["serving", "serving", "serving"]));
    browser.wait_text("#empty", "no actors of this type yet");

    lose_nodes_under_load(&mut browser, &sandbox);
    call_an_odd_player(&mut browser, &sandbox, &address);
    show_the_capacity(&mut browser);
    show_a_restore_point(&mut browser, &sandbox);
    fit_a_phone(&mut browser);
    assert_eq!(browser.complaints, [""; 0]);

    drop(cluster);
    browser.wait_text("#error", "No response from app_node1");
}

#[test]
#[ignore = "slow"]
fn an_event_source_follows_an_actor_through_an_outage_of_the_cluster() {
    if !has("chromium") {
        return;
    }
    let cluster = Cluster::empty(Sandbox::with_short_leases());
    let sandbox = &cluster.sandbox;
    cluster.add_all([with_http(sandbox, cluster.spec("a")), cluster.spec("b")]);
    cluster.connect("a", "b");
    let address = format!("http://{}/?token={TOKEN}", http_addr(sandbox, "a"));
    let mut browser = Browser::open(sandbox, &address);
    browser.wait(STATES, json!(["serving", "serving"]));
    browser.run(&format!(
        "window.source = new EventSource('/servers/player/-/changes?key=..&token={TOKEN}');
        for (const name of ['absent', 'problem', 'state'])
            source.addEventListener(name, event => window.latest = [name, JSON.parse(event.data)]);
        0"
    ));
    browser.wait("window.latest?.[0]", json!("absent"));
    cluster.node("b").signal(Signal::SIGSTOP);
    browser.wait("latest[0]", json!("problem"));
    cluster.node("b").signal(Signal::SIGCONT);
    let reward = Request::new("POST /servers/player/-?key=..").json(r#"{"Reward": 5}"#);
    let reward = reward.header("idempotency-key", "1");
    wait_until("a reward counts", || {
        let response = reward.send(http_addr(sandbox, "a"));
        response.is_ok_and(|it| it.status == 200)
    });
    browser.wait("latest", json!(["state", {"points": 5}]));
}

#[test]
#[ignore = "slow"]
fn in_an_outage_the_dashboard_claims_no_totals_and_counts_as_the_command_does() {
    if !has("chromium") {
        return;
    }
    let cluster = Cluster::start_in(Sandbox::new(), 3, with_http);
    let (a, sandbox) = (cluster.node("a"), &cluster.sandbox);
    assert_eq!(a.reward("ann", 5), "5");
    let address = format!("http://{}/?token={TOKEN}", http_addr(sandbox, "a"));
    let mut browser = Browser::open(sandbox, &address);
    let missing = "[data-key=Replicas] span.second";
    browser.wait_text(missing, "0 missing");
    cluster.kill_at_once(&["b", "c"]);
    browser.wait_text(missing, "unknown");
    browser.wait_text("#totals", "actors and replicas are unknown");
    browser.wait_text("#problems", "backup recover");
    wait_until("both count the same problems", || {
        let status = sandbox.run(&["cluster", "status", "--json"], "").stdout;
        let status: Value = serde_json::from_str(&status).expect("JSON");
        browser.text("#problem-count") == format!("{} problems.", status["problem_count"])
    });
}

/// Starts three nodes, and returns the address of their dashboard.
fn start_cluster(sandbox: &Sandbox) -> (KillOnDrop, String) {
    let log = sandbox.open_log("cluster");
    let mut command = sandbox.command(binary());
    command.args(["--cluster", "3", "--http", &sandbox.addr(0).to_string()]);
    command.args(["--memory-max", "2G", "--rebalance-after", "never"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let cluster = KillOnDrop::spawn(command.stderr(log));
    let address = wait_for("the program tells the address of its dashboard", || {
        let log = sandbox.log("cluster");
        let (line, _) = log.split_once("the dashboard: ")?.1.split_once('\n')?;
        Some(line.to_owned())
    });
    (cluster, address)
}

fn show_a_restore_point(browser: &mut Browser, sandbox: &Sandbox) {
    let repository = sandbox.path("points");
    let created = sandbox.run(&["backup", "create", &repository.to_string_lossy()], "");
    assert_eq!(created.code, Some(0), "{created:?}");
    browser.wait_text("#totals", "The last restore point is ");
}

fn lose_nodes_under_load(browser: &mut Browser, sandbox: &Sandbox) {
    let [owners, keepers] = ["owner", "keeper"].map(|role| format!("{COLUMNS_OF}('{role}')"));
    let reward = ["--remsh", "app_node2", "--eval", "reward_player ann 5"];
    assert_eq!(sandbox.run(&reward, "").stdout, "5\n");
    browser.wait(&owners, json!(["app_node2"]));

    browser.tab_to("#load");
    browser.press(Key::SPACE);
    browser.wait_text(
        "#totals",
        "13 actors are active, with 13 replicas on other nodes",
    );
    browser.wait(&owners, json!(["app_node1", "app_node2", "app_node3"]));

    browser.tab_to("[aria-label='Kill app_node2']");
    browser.press(Key::ENTER);
    browser.wait(STATES, json!(["serving", "down", "serving"]));
    browser.wait(&owners, json!(["app_node1", "app_node3"]));
    browser.wait(&keepers, json!(["app_node1", "app_node3"]));
    browser.wait_text("[data-key=ann] .place", "Passivated");
    browser.wait_text("#load-report", "Around the loss of app_node2");
    browser.wait_text("#load-report", "none failed");

    // The focus has stayed on the button through all updates.
    browser.wait("document.activeElement.ariaLabel", json!("Start app_node2"));
    browser.press(Key::ENTER);
    browser.wait(STATES, json!(["serving", "serving", "serving"]));

    // Only the node that has come back can take the replicas of the next one.
    let safe = sandbox.eval("app_node1", "wait_safe");
    assert_eq!(safe.code, Some(0), "{safe:?}");
    browser.tab_to("[aria-label='Kill app_node3']");
    browser.press(Key::ENTER);
    // The first node may be a keeper as well. A reward that was on the killed node is retried as a
    // possible poison message, which moves its player to the second node.
    browser.wait(&format!("{keepers}.includes('app_node2')"), json!(true));

    browser.tab_to("#load");
    browser.press(Key::SPACE);
}

fn call_an_odd_player(browser: &mut Browser, sandbox: &Sandbox, address: &str) {
    browser.tab_to("[href='#actor']");
    browser.press(Key::ENTER);
    browser.fill("#key", ODD_KEY);
    browser.press(Key::ENTER);
    // A JavaScript number cannot represent 2^53 + 1, nor three times that.
    browser.fill("#body", r#"{"Reward": [9007199254740993]}"#);
    browser.tab_to("#send");
    browser.press(Key::ENTER);
    browser.wait_text("#reply", "9007199254740993");
    browser.wait_text("#state", r#""points": 9007199254740993"#);
    browser.wait_text("#actor-title", ODD_KEY);
    browser.wait_text("#reply", ODD_KEY);
    assert_eq!(browser.run("document.images.length"), 0);

    let (_, token) = address.split_once("?token=").expect("a token");
    let line = browser.text("#curl");
    assert!(!line.contains(token), "{line}");
    for total in ["18014398509481986", "27021597764222979"] {
        let mut shell = sandbox.command("sh");
        shell.args(["-c", &line]).env("TOKEN", token);
        let ended = run(shell, "");
        assert!(ended.stdout.contains(total), "{line}: {ended:?}");
        browser.wait_text("#state", total);
    }
    browser.run("location.hash = '#overview'");
    browser.wait_text("#actors", ODD_KEY);
}

fn show_the_capacity(browser: &mut Browser) {
    let memory = ".usage[data-key=app_node2] [data-key=Memory]";
    browser.wait_text(memory, "MiB of 2 GiB");
    browser.wait_text(memory, "iB needed after a failover");
    browser.wait_text(".usage[data-key=app_node2]", "recently called · 0 moved to");
    browser.wait_text(".gauge[data-key=player]", " B of 4 MiB");

    // The first member now looks like an older one, which reports no limits.
    browser.run(
        r#"const parse = JSON.parse;
        JSON.parse = text => parse(text.replace(/"state_max":\d+/, '"state_max":0'))"#,
    );
    let names = "[...document.querySelectorAll('.usage .name')].map(name => name.textContent)";
    browser.wait(names, json!(["app_node2", "Largest states"]));
}

fn fit_a_phone(browser: &mut Browser) {
    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true });
    browser.command("Emulation.setDeviceMetricsOverride", phone);
    browser.wait("document.documentElement.scrollWidth", json!(360));
}

/// A key of the keyboard: its name, its code, and what it types.
struct Key(&'static str, u8, &'static str);

impl Key {
    const TAB: Self = Self("Tab", 9, "");
    const ENTER: Self = Self("Enter", 13, "\r");
    const SPACE: Self = Self(" ", 32, " ");
}

/// A browser with one tab, driven over the DevTools protocol. If dropped while a test fails, it
/// prints the last value that it saw.
struct Browser {
    socket: WebSocket<TcpStream>,
    /// The DevTools session of the tab. Null until there is one.
    session: Value,
    count: u64,
    /// The tab's exceptions and console lines, which include each failed request and each violation
    /// of the content security policy.
    complaints: Vec<String>,
    /// The value of the last expression.
    last_seen: Value,
    _process: KillOnDrop,
}

impl Browser {
    fn open(sandbox: &Sandbox, address: &str) -> Self {
        let (process, socket) = start_chromium(sandbox);
        let mut browser = Self {
            socket,
            session: Value::Null,
            count: 0,
            complaints: Vec::new(),
            last_seen: Value::Null,
            _process: process,
        };
        let page = browser.command("Target.createTarget", json!({ "url": "about:blank" }));
        let page = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.command("Target.attachToTarget", page)["sessionId"].take();
        browser.command("Runtime.enable", json!({}));
        browser.command("Log.enable", json!({}));
        browser.command("Page.navigate", json!({ "url": address }));
        browser
    }

    /// Evaluates an expression in the page.
    fn run(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true });
        self.last_seen = self.command("Runtime.evaluate", params)["result"]["value"].take();
        self.last_seen.clone()
    }

    /// The text of an element; empty while it is hidden.
    fn text(&mut self, selector: &str) -> String {
        let element = format!("document.querySelector({})", json!(selector));
        let text = self.run(&format!(
            "{element}?.checkVisibility() && {element}.textContent"
        ));
        text.as_str().unwrap_or_default().to_owned()
    }

    #[track_caller]
    fn wait(&mut self, expression: &str, wanted: Value) {
        let what = format!("{expression} is {wanted}");
        wait_until(&what, || self.run(expression) == wanted);
    }

    #[track_caller]
    fn wait_text(&mut self, selector: &str, expected: &str) {
        let what = format!("{selector} shows '{expected}'");
        wait_until(&what, || self.text(selector).contains(expected));
    }

    fn press(&mut self, Key(key, code, text): Key) {
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
            self.command("Input.dispatchKeyEvent", event);
        }
    }

    #[track_caller]
    fn tab_to(&mut self, selector: &str) {
        let is_there = format!("document.activeElement.matches({})", json!(selector));
        wait_until(&format!("the tab key reaches {selector}"), || {
            self.press(Key::TAB);
            self.run(&is_there) == true
        });
    }

    /// Replaces the text of a field.
    #[track_caller]
    fn fill(&mut self, selector: &str, text: &str) {
        self.tab_to(selector);
        self.run("document.activeElement.select()");
        self.command("Input.insertText", json!({ "text": text }));
    }

    fn command(&mut self, method: &str, params: Value) -> Value {
        self.count += 1;
        let mut request = json!({ "id": self.count, "method": method, "params": params });
        if !self.session.is_null() {
            request["sessionId"] = self.session.clone();
        }
        let sent = self.socket.send(request.to_string().into());
        sent.expect("the browser listens");
        loop {
            let message = self.socket.read().expect("the browser answers");
            let mut message: Value = serde_json::from_slice(&message.into_data()).expect("JSON");
            if message["id"] == self.count {
                return message["result"].take();
            }
            if let Some("Log.entryAdded" | "Runtime.exceptionThrown") = message["method"].as_str() {
                self.complaints.push(message["params"].to_string());
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if thread::panicking() {
            let complaints = self.complaints.join("\n");
            eprintln!(
                "---- the dashboard gave {} ----\n{complaints}",
                self.last_seen
            );
        }
    }
}

fn start_chromium(sandbox: &Sandbox) -> (KillOnDrop, WebSocket<TcpStream>) {
    let dir = sandbox.path("browser");
    let mut command = sandbox.command("chromium");
    let process = KillOnDrop::spawn(headless(&mut command, &dir).arg("--window-size=1280,900"));
    let socket = wait_for("the browser takes a driver", || {
        let address = fs::read_to_string(dir.join("DevToolsActivePort")).ok()?;
        let (port, path) = address.split_once('\n')?;
        let stream = TcpStream::connect(format!("127.0.0.1:{port}")).ok()?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
        let (socket, _) = client(format!("ws://127.0.0.1:{port}{path}"), stream).ok()?;
        Some(socket)
    });
    (process, socket)
}
