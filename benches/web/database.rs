//! Runs a PostgreSQL primary and its synchronous standby on loopback.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;
use nix::unistd::{Uid, User, chown};
use statekeeper_harness::bench::Res;
use statekeeper_harness::process::{KillOnDrop, free_port};
use statekeeper_harness::wait_until;

use super::site::Site;

/// The data fits into the buffers, and no checkpoint falls into a run.
const SETTINGS: &str = "
    listen_addresses = '127.0.0.1'
    unix_socket_directories = ''
    synchronous_standby_names = '*'
    max_connections = 200
    shared_buffers = 2GB
    max_wal_size = 16GB
    checkpoint_timeout = 30min
    random_page_cost = 1.1
    default_toast_compression = lz4
";

/// The directory of the programs of the latest version, where Debian installs them.
pub(crate) fn programs() -> Option<PathBuf> {
    let entries = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let dirs = entries.map(|entry| entry.path().join("bin"));
    dirs.filter(|dir| dir.join("postgres").exists()).max()
}

pub(crate) struct Database {
    /// The port at which other servers reach the primary.
    pub(crate) port: u16,
    pub(crate) servers: Vec<KillOnDrop>,
    dir: PathBuf,
    /// PostgreSQL does not run as root, which therefore starts it as this user.
    user: Option<User>,
}

impl Database {
    pub(crate) fn start(dir: &Path, site: &mut Site) -> Res<Self> {
        let user = User::from_name("postgres")?.filter(|_| Uid::effective().is_root());
        chown(dir, user.as_ref().map(|user| user.uid), None)?;
        let port = free_port()?;
        let mut database = Self {
            port: site.link_to(port)?,
            servers: Vec::new(),
            dir: dir.to_owned(),
            user,
        };
        let primary = ["-Dprimary", "-Upostgres", "-Atrust", "-EUTF8", "--locale=C"];
        database.run("initdb", &primary)?;
        fs::write(dir.join("primary/postgresql.auto.conf"), SETTINGS)?;
        database.serve("primary", port, site)?;
        wait_until("the primary serves", || database.query("SELECT").is_ok());
        let standby = ["-Dstandby", "-cfast", "-R", "--create-slot", "-Sstandby"];
        database.run("pg_basebackup", &standby)?;
        database.serve("standby", free_port()?, site)?;
        wait_until("the standby is synchronous", || database.check().is_ok());
        database.query(include_str!("postgres/schema.sql"))?;
        Ok(database)
    }

    /// Fails unless commits wait for the standby.
    pub(crate) fn check(&self) -> Res<()> {
        let standbys = self.query("SELECT state, sync_state FROM pg_stat_replication")?;
        match standbys.trim() {
            "streaming|sync" => Ok(()),
            other => Err(format!("the standby is not synchronous: '{other}'").into()),
        }
    }

    fn query(&self, sql: &str) -> Res<String> {
        self.run("psql", &["--no-psqlrc", "-At", "--command", sql])
    }

    fn serve(&mut self, name: &str, port: u16, site: &Site) -> Res<()> {
        let mut postgres = self.command("postgres")?;
        postgres.args(["-D", name, "-p", &port.to_string()]);
        postgres.envs(site.environment());
        postgres.stderr(fs::File::create(self.dir.join(format!("{name}.log")))?);
        self.servers.push(KillOnDrop::spawn(&mut postgres));
        Ok(())
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Res<String> {
        let output = self.command(program)?.args(arguments).output()?;
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout)?),
            false => Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr)).into()),
        }
    }

    fn command(&self, program: &str) -> Res<Command> {
        let mut command = Command::new(programs().ok_or("no PostgreSQL")?.join(program));
        command.current_dir(&self.dir).env_clear();
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "postgres")]);
        command.env("PGPORT", self.port.to_string());
        if let Some(user) = &self.user {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        Ok(command)
    }
}

impl Drop for Database {
    /// SIGKILL would leave the shared memory behind.
    fn drop(&mut self) {
        for server in &mut self.servers {
            server.signal(Signal::SIGQUIT);
            server.wait_for_end();
        }
    }
}
