//! Three virtual machines, each with a node and a drive, on a network that has nothing else.
//!
//! To the other test code a guest is a [`Node`](statekeeper_harness::node::Node) whose program is
//! `boot.sh`. Killing that process is a power loss of the guest.

use std::env;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::Spec;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};

pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];

/// This node makes durable calls (`--durable`). The others make ordinary ones.
pub(super) const DURABLE: &str = "c";

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/virtual_machines");

/// This variable names the directory into which a kernel's package was unpacked. Without it, the
/// kernel must be installed.
const KERNEL_ROOT: &str = "STATEKEEPER_TEST_KERNEL";

/// The programs that the host needs, and their Debian packages.
const TOOLS: [(&str, &str); 4] = [
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("qemu-img", "qemu-utils"),
    ("busybox", "busybox"),
    ("mke2fs", "e2fsprogs"),
];

/// Dropping this kills the guests.
pub(super) struct Guests {
    pub(super) cluster: Cluster,
    pub(super) kernel: Kernel,
    _hub: Arc<UnixDatagram>,
}

/// Debian's kernel for virtual machines, which has ext4 built in.
pub(super) struct Kernel {
    pub(super) version: String,
    image: PathBuf,
    modules: PathBuf,
}

impl Guests {
    /// Builds the guests and their network. None of them runs yet.
    ///
    /// # Errors
    /// The text says what to install.
    pub(super) fn build() -> Result<Self, String> {
        if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
            return Err("the guests need a binary for Linux on x86-64".to_owned());
        }
        for (tool, package) in TOOLS {
            if !env::split_paths(&search_path()).any(|dir| dir.join(tool).exists()) {
                return Err(format!("{tool} is missing: apt-get install {package}"));
            }
        }
        let (kernel, sandbox) = (Kernel::find()?, Sandbox::new());
        let mut image = Command::new("sh");
        image
            .current_dir(sandbox.path(""))
            .env("PATH", search_path())
            .args([&script("image.sh"), Path::new(binary())])
            .args([&kernel.modules, &script("init.sh")])
            .args(NAMES);
        let built = run(image, "");
        assert_eq!(built.code, Some(0), "{built:?}");
        Ok(Self {
            _hub: hub(&sandbox),
            cluster: Cluster::empty(sandbox),
            kernel,
        })
    }

    /// Boots these guests, and waits until all three serve.
    pub(super) fn boot(&self, names: &[&str]) {
        let specs = names.iter().map(|name| self.spec(name));
        self.cluster.add_all(specs);
        self.cluster.wait_members(&NAMES);
    }

    fn spec(&self, name: &str) -> Spec {
        let directory = self.cluster.sandbox.path("");
        let list = NAMES.map(|name| format!("{name}@{}", address(name)));
        let spec = Spec::new(&format!("{name}@{}", address(name)))
            .program(&script("boot.sh"))
            .env("DIRECTORY", &directory.to_string_lossy())
            .env("KERNEL", &self.kernel.image.to_string_lossy())
            .option("--listen", &format!("{}:21500", address(name)))
            .option("--connect", &list.join(","))
            .option("--data", "/volume/data")
            // Emulation is slow, and the host may be busy.
            .option("--heartbeat", "1000")
            .option("--lease", "6000")
            .option("--suspicion", "9000")
            // A call times out before a failover ends, so the clients have to retry.
            .option("--call-timeout", "4000");
        if name == DURABLE {
            spec.flag("--durable")
        } else {
            spec
        }
    }
}

impl Kernel {
    fn find() -> Result<Self, String> {
        let root = env::var_os(KERNEL_ROOT).unwrap_or_else(|| "/".into());
        let root = std::path::absolute(root).map_err(|error| format!("{KERNEL_ROOT}: {error}"))?;
        let kernel = |file: fs::DirEntry| {
            let name = file.file_name().into_string().ok()?;
            let version = name.strip_prefix("vmlinuz-")?.to_owned();
            let places =
                ["lib/modules", "usr/lib/modules"].map(|dir| root.join(dir).join(&version));
            let modules = places.into_iter().find(|place| place.exists())?;
            version.ends_with("-cloud-amd64").then(|| Self {
                version,
                image: file.path(),
                modules,
            })
        };
        let files = fs::read_dir(root.join("boot")).into_iter().flatten();
        files.flatten().find_map(kernel).ok_or_else(|| {
            format!(
                "{} has no boot/vmlinuz-*-cloud-amd64 with modules: 'apt-get download' the package that linux-image-cloud-amd64 \
                 depends on, unpack it with 'dpkg-deb -x FILE DIR', and set {KERNEL_ROOT}=DIR",
                root.display()
            )
        })
    }
}

/// Starts an Ethernet hub, which passes each frame on to the other guests. It ends when the socket
/// is dropped.
fn hub(sandbox: &Sandbox) -> Arc<UnixDatagram> {
    let socket = Arc::new(UnixDatagram::bind(sandbox.path("hub.net")).expect("a socket"));
    let timeout = Some(Duration::from_secs(1));
    socket.set_read_timeout(timeout).expect("a timeout");
    // Each guest has a sender of its own, whose buffer it cannot take from the others.
    let ports = NAMES.map(|name| {
        let sender = UnixDatagram::unbound().expect("a socket");
        sender.set_nonblocking(true).expect("a mode");
        (sender, sandbox.path(&format!("{name}.net")))
    });
    let hub = Arc::downgrade(&socket);
    thread::spawn(move || {
        let mut frame = vec![0; 65_536];
        while let Some(socket) = hub.upgrade() {
            let Ok((length, from)) = socket.recv_from(&mut frame) else {
                continue;
            };
            for (sender, path) in &ports {
                if from.as_pathname() != Some(path) {
                    // A guest that is off or too slow loses the frame.
                    let _ = sender.send_to(&frame[..length], path);
                }
            }
        }
    });
    socket
}

/// This address exists only between the guests.
fn address(name: &str) -> String {
    format!("192.0.2.{}", name.as_bytes()[0] - b'a' + 1)
}

fn script(name: &str) -> PathBuf {
    Path::new(SCRIPTS).join(name)
}

/// Debian has `mke2fs` outside the `PATH` of ordinary users.
fn search_path() -> String {
    format!("{}:/usr/sbin", env::var("PATH").unwrap_or_default())
}
