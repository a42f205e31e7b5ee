//! Headless Chromium and Firefox, for the tests of pages.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use super::WAIT_TIMEOUT;
use super::process::{KillOnDrop, Res};
use super::sandbox::Sandbox;
use super::skipped::skipped;

/// A browser with one tab, driven over the DevTools protocol.
pub struct Browser {
    process: Child,
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The DevTools session of the tab. Empty until there is one.
    page: String,
    count: u64,
}

impl Browser {
    /// Whether there is a browser. If not, the test of `what` is reported as skipped.
    pub fn is_there(what: &str) -> bool {
        let is_there = Command::new("chromium").arg("--version").output().is_ok();
        if !is_there {
            skipped(what, "there is no 'chromium' on the PATH");
        }
        is_there
    }

    /// Opens a page, with the profile in `dir`, and waits until it has loaded.
    pub async fn open(dir: &Path, url: &str) -> Res<Self> {
        let mut command = Command::new("chromium");
        let process = headless(&mut command, dir).arg(url).spawn()?;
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
        let has_loaded = "location.protocol === 'http:' && document.readyState === 'complete'";
        browser.until(has_loaded).await?;
        Ok(browser)
    }

    /// Waits until an expression is true.
    pub async fn until(&mut self, condition: &str) -> Res<()> {
        let begun = Instant::now();
        while self.run(condition).await? != true {
            if begun.elapsed() > WAIT_TIMEOUT {
                let page = self.run("document.body.innerText").await?;
                return Err(format!("timed out until {condition}; the page has {page}").into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Evaluates an expression in the tab.
    pub async fn run(&mut self, expression: &str) -> Res<Value> {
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

/// Opens a page in Chromium, without a driver. It accepts any certificate.
pub fn chromium(sandbox: &Sandbox, url: &str) -> KillOnDrop {
    let mut command = sandbox.command("chromium");
    let command = headless(&mut command, &sandbox.path("browser"));
    KillOnDrop::spawn(command.args(["--ignore-certificate-errors", url]))
}

/// Opens a page on loopback in Firefox, without a driver.
pub fn firefox(sandbox: &Sandbox, url: &str) -> KillOnDrop {
    // Firefox has many services. With these preferences they reach only a closed port.
    let offline = [
        ("network.dns.disabled", json!(true)),
        ("network.proxy.allow_bypass", json!(false)),
        ("network.proxy.failover_direct", json!(false)),
        ("network.proxy.type", json!(1)),
        ("network.proxy.socks", json!(sandbox.addr(1).ip())),
        ("network.proxy.socks_port", json!(1)),
    ];
    let lines = offline.map(|(name, value)| format!("user_pref({name:?}, {value});\n"));
    let profile = sandbox.path("browser");
    fs::create_dir(&profile).expect("a directory");
    fs::write(profile.join("user.js"), lines.concat()).expect("a file");
    let mut command = sandbox.command("firefox-esr");
    command.args(["--headless", "--no-remote", "--profile"]);
    command.arg(profile).arg(url);
    KillOnDrop::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))
}

/// Adds the options of a Chromium without a window, whose profile is in `dir`.
pub fn headless<'a>(chromium: &'a mut Command, dir: &Path) -> &'a mut Command {
    chromium.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--no-first-run",
        "--disable-sync",
        "--disable-background-networking",
        "--disable-component-update",
        "--remote-debugging-port=0",
    ]);
    if nix::unistd::Uid::effective().is_root() {
        chromium.arg("--no-sandbox"); // Chromium does not start as root otherwise.
    }
    chromium.arg(format!("--user-data-dir={}", dir.display()));
    chromium.stdout(Stdio::null()).stderr(Stdio::null())
}

/// Connects to the browser with that profile directory.
async fn driver(dir: &Path) -> Res<WebSocketStream<MaybeTlsStream<TcpStream>>> {
    let address = fs::read_to_string(dir.join("DevToolsActivePort"))?;
    let (port, path) = address.split_once('\n').ok_or("no path yet")?;
    Ok(connect_async(format!("ws://127.0.0.1:{port}{path}"))
        .await?
        .0)
}
