//! An S3 server on loopback, SeaweedFS, and an encrypted remote of rclone for it.

use std::fs;
use std::net::TcpListener;
use std::sync::Arc;

use serde_json::json;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::wait_for;

/// The repository in the encrypted remote.
pub(super) const REPOSITORY: &str = "rclone:safe:bank";

/// Each service has a port for HTTP, and one for gRPC that is so much higher.
const SERVICES: [&str; 4] = ["s3", "master", "volume", "filer"];
const GRPC_OFFSET: u16 = 10_000;

pub(super) struct S3Store {
    process: Option<KillOnDrop>,
    /// The port of the first service. SeaweedFS always binds 127.0.0.1, and names its sockets in
    /// `/tmp` after its ports, so the address of the sandbox would not isolate it.
    port: u16,
    starts: usize,
    sandbox: Arc<Sandbox>,
}

impl S3Store {
    pub(super) fn start(sandbox: &Arc<Sandbox>) -> Self {
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let port = wait_for("free ports", || {
            let first = rand::random_range(12_000..20_000);
            let mut ports = (first..).take(SERVICES.len());
            ports
                .all(|port| is_free(port) && is_free(port + GRPC_OFFSET))
                .then_some(first)
        });
        let mut store = Self {
            process: None,
            port,
            starts: 0,
            sandbox: Arc::clone(sandbox),
        };
        store.restart();
        store.configure(sandbox);
        store.rclone("mkdir root:backups");
        store
    }

    /// Gives the commands of a sandbox the remotes `s3` and `safe`, which have only the rights that
    /// the manual names. Only `root` can create a bucket.
    pub(super) fn configure(&self, sandbox: &Sandbox) {
        let remote = |name, key| {
            format!(
                "[{name}]\ntype = s3\nprovider = Other\nendpoint = http://127.0.0.1:{}\n\
                 env_auth = false\naccess_key_id = {key}\nsecret_access_key = {key}\n",
                self.port
            )
        };
        let config = format!(
            "{}{}[safe]\ntype = crypt\nremote = s3:backups/safe\npassword = {}",
            remote("root", "root"),
            remote("s3", "backup"),
            self.rclone("obscure dummy")
        );
        fs::write(sandbox.path("home/.rclone.conf"), config).expect("a file");
    }

    /// The output of a command of rclone, which must succeed.
    pub(super) fn rclone(&self, line: &str) -> String {
        let mut command = self.sandbox.command("rclone");
        command
            .args(line.split(' '))
            .current_dir(self.sandbox.path(""));
        let ended = run(command, "");
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout
    }

    pub(super) fn kill9(&mut self) {
        self.process = None;
    }

    pub(super) fn restart(&mut self) {
        self.starts += 1;
        // A master with its old state would wait for an election.
        let name = format!("seaweedfs{}", self.starts);
        let dir = self.sandbox.path("s3");
        fs::create_dir_all(dir.join(&name)).expect("a directory");
        let filer = "[leveldb2]\nenabled = true\ndir = \"filer\"\n";
        fs::write(dir.join("filer.toml"), filer).expect("a file");
        let identity = |name: &str, actions: &[&str]| {
            let credentials = json!([{"accessKey": name, "secretKey": name}]);
            json!({"name": name, "credentials": credentials, "actions": actions})
        };
        // Here the right to write includes deleting.
        let identities = json!({"identities": [
            identity("root", &["Admin", "Read", "Write", "List"]),
            identity("backup", &["Read:backups", "Write:backups", "List:backups"]),
        ]});
        fs::write(dir.join("keys.json"), identities.to_string()).expect("a file");
        let options = format!(
            "-logtostderr server -s3 -dir=. -master.dir={name} -ip=127.0.0.1 -ip.bind=127.0.0.1 \
             -master.telemetry=false -master.peers=none -s3.port.iceberg=0 \
             -master.volumeSizeLimitMB=64 -volume.max=100 -volume.minFreeSpace=0 \
             -filer.localSocket=filer.sock -s3.localSocket=s3.sock -s3.config=keys.json"
        );
        let mut command = self.sandbox.command("weed");
        command.args(options.split(' ')).current_dir(dir);
        for (service, port) in SERVICES.iter().zip(self.port..) {
            command.arg(format!("-{service}.port={port}"));
        }
        command
            .stdout(self.sandbox.open_log(&name))
            .stderr(self.sandbox.open_log(&name));
        self.process = Some(KillOnDrop::spawn(&mut command));
        self.sandbox
            .wait_logged(&name, "Start Seaweed S3 API Server");
    }
}

impl Drop for S3Store {
    fn drop(&mut self) {
        for (service, port) in SERVICES.iter().zip(self.port + GRPC_OFFSET..) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
        }
    }
}
