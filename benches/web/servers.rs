//! Starts the servers of one system on loopback, and waits until they take writes.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use statekeeper_harness::bench::{Res, is_installed};
use statekeeper_harness::process::{KillOnDrop, free_port};

pub(crate) const TOKEN: &str = "the-token-of-the-benchmark";
/// Debian does not have this directory in the path of ordinary users.
const NGINX: &str = "/usr/sbin/nginx";
const RESTATE: &str = "RESTATE_SERVER";
const START_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    Nginx,
    Ordinary,
    Durable,
    Restate,
}

/// The running processes of a system, and the request that makes a write.
pub(crate) struct Servers {
    /// The HTTP port of each node.
    pub(crate) ports: Vec<u16>,
    /// With `%s` for the key.
    pub(crate) path: &'static str,
    pub(crate) body: &'static str,
    _processes: Vec<KillOnDrop>,
}

impl System {
    pub(crate) const ALL: [Self; 4] = [Self::Nginx, Self::Ordinary, Self::Durable, Self::Restate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Ordinary => "statekeeper",
            Self::Durable => "statekeeper, durable",
            Self::Restate => "Restate",
        }
    }

    /// Whether the system can be measured here. If not, this prints why.
    pub(crate) fn is_available(self) -> bool {
        match self {
            Self::Nginx => is_installed(NGINX),
            Self::Restate if std::env::var_os(RESTATE).is_none() => {
                eprintln!("SKIPPED: Restate, since {RESTATE} is not set");
                false
            }
            Self::Ordinary | Self::Durable | Self::Restate => true,
        }
    }

    pub(crate) fn start(self, dir: &Path) -> Res<Servers> {
        let servers = match self {
            Self::Nginx => nginx(dir)?,
            Self::Ordinary => statekeeper(dir, &[])?,
            Self::Durable => statekeeper(dir, &["--sure"])?,
            Self::Restate => restate(dir)?,
        };
        for (port, key) in servers.ports.iter().cycle().zip(0..30) {
            let path = servers.path.replace("%s", &format!("ready{key}"));
            post_until_accepted(*port, &path, servers.body)?;
        }
        Ok(servers)
    }
}

fn nginx(dir: &Path) -> Res<Servers> {
    let (port, config) = (free_port()?, dir.join("nginx.conf"));
    let pid = dir.join("pid");
    fs::write(
        &config,
        format!(
            "daemon off; master_process off; pid {pid:?}; events {{}}
            http {{
                access_log off; keepalive_requests 1000000;
                server {{ listen 127.0.0.1:{port}; return 200 '5'; }}
            }}"
        ),
    )?;
    let mut command = Command::new(NGINX);
    command.args(["-e", "stderr", "-c"]).arg(config);
    Ok(Servers {
        ports: vec![port],
        path: "/%s",
        body: "1",
        _processes: vec![spawn(&mut command, dir)],
    })
}

fn statekeeper(dir: &Path, options: &[&str]) -> Res<Servers> {
    let token = dir.join("token");
    fs::write(&token, TOKEN)?;
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600))?;
    let ports = three_ports()?;
    let nodes = ["a", "b", "c"].into_iter().zip(&ports).map(|(name, port)| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_statekeeper"));
        command.args([
            name,
            "--connect",
            "a,b,c",
            "--http",
            &format!("127.0.0.1:{port}"),
        ]);
        command
            .args(["--http-rate", "1000000", "--http-token-file"])
            .arg(&token);
        spawn(
            command.arg("--data").arg(dir.join("data")).args(options),
            dir,
        )
    });
    Ok(Servers {
        _processes: nodes.collect(),
        ports,
        path: "/servers/player/%s",
        body: r#"{"Reward":[1]}"#,
    })
}

fn restate(dir: &Path) -> Res<Servers> {
    let (ports, fabric, admin) = (three_ports()?, three_ports()?, three_ports()?);
    let endpoint = format!("127.0.0.1:{}", free_port()?);
    let mut processes = vec![spawn(Command::new(build_counter()?).arg(&endpoint), dir)];
    for n in 0..ports.len() {
        let (config, base) = (dir.join(format!("{n}.toml")), dir.join(n.to_string()));
        let (is_first, first) = (n == 0, fabric[0]);
        let (port, fabric, admin) = (ports[n], fabric[n], admin[n]);
        fs::write(
            &config,
            format!(
                r#"node-name = "n{n}"
                cluster-name = "bench"
                base-dir = {base:?}
                disable-telemetry = true
                log-filter = "error"
                auto-provision = {is_first}
                default-replication = 2
                default-num-partitions = 4
                bind-address = "127.0.0.1:{fabric}"
                advertised-address = "http://127.0.0.1:{fabric}"
                metadata-client.addresses = ["http://127.0.0.1:{first}"]
                ingress.bind-address = "127.0.0.1:{port}"
                admin.bind-address = "127.0.0.1:{admin}""#
            ),
        )?;
        let mut command = Command::new(std::env::var(RESTATE)?);
        // Restate would read this variable as a setting.
        processes.push(spawn(
            command.env_remove(RESTATE).arg("-c").arg(config),
            dir,
        ));
    }
    let deployment = format!(r#"{{"uri":"http://{endpoint}"}}"#);
    post_until_accepted(admin[0], "/deployments", &deployment)?;
    Ok(Servers {
        ports,
        path: "/Player/%s/reward",
        body: "1",
        _processes: processes,
    })
}

/// Builds the service that Restate calls. It is a package of its own, so that no other build has to
/// compile Restate's SDK.
fn build_counter() -> Res<PathBuf> {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/web/counter/Cargo.toml");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("counter");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--release", "--locked", "--examples"]);
    cargo.arg("--manifest-path").arg(manifest);
    match cargo.arg("--target-dir").arg(&target).status()?.success() {
        true => Ok(target.join("release/examples/counter")),
        false => Err("the service for Restate does not build".into()),
    }
}

fn three_ports() -> Res<Vec<u16>> {
    (0..3).map(|_| free_port()).collect()
}

fn spawn(command: &mut Command, home: &Path) -> KillOnDrop {
    let command = command.env("HOME", home).stdin(Stdio::null());
    KillOnDrop::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))
}

/// Repeats a request until its status is 2xx.
fn post_until_accepted(port: u16, path: &str, body: &str) -> Res<()> {
    let post = || -> Res<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(START_TIMEOUT / 10))?;
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: Bearer {TOKEN}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    let begun = Instant::now();
    loop {
        match post() {
            Ok(response) if response.starts_with("HTTP/1.1 2") => return Ok(()),
            last if begun.elapsed() > START_TIMEOUT => {
                return Err(format!("{path}: {last:?}").into());
            }
            _ => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}
