//! Real Erlang nodes, with a private epmd. Erlang comes from the `PATH`: put another release first
//! to test with that.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

pub use super::has;
use super::process::KillOnDrop;
use super::sandbox::Sandbox;
use super::{WAIT_TIMEOUT, wait_for};

/// An Erlang loop that reads expressions, and prints each value on one line. An exception prints as
/// `{Class, Reason}`.
const EVALUATE: &str = r#"io:setopts([{encoding, unicode}]),
    (fun Next(Before) ->
        {ok, Expressions, _} = case io:parse_erl_exprs('') of {ok, _, _} = Read -> Read; _ -> halt() end,
        {value, Value, After} = try erl_eval:exprs(Expressions, Before) catch Class:Reason -> {value, {Class, Reason}, Before} end,
        io:format("~0p~n", [Value]),
        Next(After)
    end)([])."#;

/// Writes a cookie file that only we can read.
pub fn write_cookie(path: &Path, secret: &str) {
    fs::write(path, secret).expect("a file");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("it is ours");
}

/// An epmd that is private to one test.
pub struct Epmd {
    pub port: u16,
    process: Option<KillOnDrop>,
}

impl Epmd {
    /// Returns None, and skips the test, if Erlang is not installed.
    pub fn start() -> Option<Self> {
        (has("erl") && has("epmd")).then(|| {
            wait_for("an epmd gets a port", || {
                // The port is below the ephemeral range, so it stays free while this epmd is
                // stopped.
                let port = rand::random_range(10_000..20_000);
                drop(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?);
                let process = Some(spawn_epmd(port)?);
                Some(Self { port, process })
            })
        })
    }

    pub fn stop(&mut self) {
        self.process = None;
    }

    pub fn start_again(&mut self) {
        self.process = Some(wait_for("epmd starts again", || spawn_epmd(self.port)));
    }

    /// Whether a node of that short name is registered.
    pub fn knows(&self, name: &str) -> bool {
        self.port_of(name).is_some()
    }

    /// The port that the node of that short name has registered.
    pub fn port_of(&self, name: &str) -> Option<u16> {
        let names = names(self.port)?;
        let (_, tail) = names.split_once(&format!("name {name} at port "))?;
        tail.lines().next()?.parse().ok()
    }

    /// A command for an Erlang program that sees only this epmd and that sandbox, and listens on
    /// loopback.
    pub fn command(&self, sandbox: &Sandbox, program: &str) -> Command {
        let mut command = sandbox.command(program);
        let flags = "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}";
        command.env("ERL_AFLAGS", flags).env("LANG", "C.UTF-8");
        command.env("ERL_EPMD_PORT", self.port.to_string());
        command.current_dir(sandbox.path("home"));
        command
    }

    /// Starts an Erlang node. It uses the cookie in the sandbox's home, and creates one if there is
    /// none.
    pub fn shell(&self, sandbox: &Sandbox, name: &str, options: &[&str]) -> Shell {
        let log = File::create(sandbox.log_file(name)).expect("a log");
        let mut command = self.command(sandbox, "erl");
        // A busy-waiting scheduler would take CPU time from the other tests.
        command.args(["+S", "1", "+sbwt", "none", "-noshell"]);
        command.args([
            if name.contains('.') {
                "-name"
            } else {
                "-sname"
            },
            name,
        ]);
        command.args(options).args(["-eval", EVALUATE]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(log).spawn().expect("erl starts");
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let (sender, lines) = channel();
        thread::spawn(move || {
            let mut lines = BufReader::new(stdout.expect("a pipe")).lines();
            lines.try_for_each(|line| sender.send(line.ok()?).ok())
        });
        Shell {
            stdin: stdin.expect("a pipe"),
            lines,
            _process: KillOnDrop(child),
        }
    }
}

/// Returns None if epmd exits because another program has taken the port.
fn spawn_epmd(port: u16) -> Option<KillOnDrop> {
    // Erlang looks up a node at the address of its host.
    let host = gethostname::gethostname().to_string_lossy().into_owned();
    let found = (host.split('.').next().unwrap_or_default(), 0).to_socket_addrs();
    let own = found.into_iter().flatten().find(SocketAddr::is_ipv4);
    let own = own.map_or(Ipv4Addr::LOCALHOST.into(), |it| it.ip());
    let mut command = Command::new("epmd");
    command.args(["-port", &port.to_string(), "-address", &own.to_string()]);
    let mut process = KillOnDrop::spawn(command.stderr(Stdio::null()));
    let runs = wait_for("epmd listens, or ends", || match process.0.try_wait() {
        Ok(None) => names(port).map(|_| true),
        _ => Some(false),
    });
    runs.then_some(process)
}

fn names(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    stream.write_all(&[0, 1, b'n']).ok()?;
    let mut names = Vec::new();
    stream.read_to_end(&mut names).ok()?;
    Some(String::from_utf8_lossy(&names).into_owned())
}

/// An Erlang node that evaluates expressions, and keeps its variable bindings.
pub struct Shell {
    stdin: ChildStdin,
    lines: Receiver<String>,
    _process: KillOnDrop,
}

impl Shell {
    /// The value of these expressions. If the node logs a report, such as one about a bad frame,
    /// that is returned instead.
    #[track_caller]
    pub fn ask(&mut self, expressions: &str) -> String {
        writeln!(self.stdin, "{expressions}.").expect("erl runs");
        let line = self.lines.recv_timeout(WAIT_TIMEOUT);
        line.unwrap_or_else(|why| panic!("erl has no value for {expressions}: {why}"))
    }

    /// Checks the value of each line. A `…` stands for any text.
    #[track_caller]
    pub fn check(&mut self, lines: &[(&str, &str)]) {
        for (expressions, wanted) in lines {
            let value = self.ask(expressions);
            assert!(
                fits(&value, wanted),
                "{expressions}\n  is {value}\n  not {wanted}"
            );
        }
    }
}

fn fits(text: &str, pattern: &str) -> bool {
    let Some((start, more)) = pattern.split_once('…') else {
        return text == pattern;
    };
    text.strip_prefix(start).is_some_and(|tail| {
        let mut ends = (0..=tail.len()).filter_map(|at| tail.get(at..));
        ends.any(|end| fits(end, more))
    })
}
