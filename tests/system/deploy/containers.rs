//! Containers behind one service name, as Docker runs the compose file. Each new container has a
//! new name and a new address, and keeps no files but those of the volume.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use statekeeper_harness::http::TOKEN;

use super::Platform;
use super::files::{self, Container};
use super::machine::{COOKIE, Machines, give, write, write_names};

/// How many containers are started in a test, at most.
const STARTS_MAX: usize = 13;

pub(super) struct Containers {
    machines: Machines,
    started: AtomicUsize,
    container: Container,
    /// Whether all containers have the same volume.
    share_a_volume: bool,
}

impl Containers {
    /// None if the test is skipped.
    pub(super) fn new() -> Option<Self> {
        Some(Self {
            machines: Machines::named(STARTS_MAX, |name, address| {
                // The name of the service, and that of the container.
                format!("{address} game {name}\n")
            })?,
            started: AtomicUsize::new(0),
            container: Container::composed(),
            share_a_volume: true,
        })
    }

    /// Simulates a swarm that starts each container on a different machine, and so with an empty
    /// volume.
    pub(super) fn on_new_machines(self) -> Self {
        Self {
            share_a_volume: false,
            ..self
        }
    }

    /// Simulates an image that was built with another `PROGRAM`.
    pub(super) fn of_program(mut self, program: &'static Path) -> Self {
        self.machines.program = program;
        self
    }

    /// Mounts the volume into the container with that root, and creates the volume if it is new.
    fn mount_volume(&self, root: &Path) {
        let volume = match self.share_a_volume {
            true => self.machines.sandbox.path("volume"),
            false => root.with_extension("volume"),
        };
        let (place, owner) = files::composed_volume();
        if fs::create_dir(&volume).is_ok() {
            give(&volume, owner, owner, 0o755);
        }
        write(root, "volume", &format!("{}\n{place}\n", volume.display()));
    }
}

impl Platform for Containers {
    fn start(&self) {
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let name = format!("{:012x}", 0xc0_ffee_0000_u64 + number as u64);
        let root = self.machines.sandbox.path(&name);
        write_names(&root, "");
        fs::create_dir_all(root.join("home/nonroot")).expect("a home");
        let user = self.container.user;
        for (file, secret) in [("run/secrets/cookie", COOKIE), ("run/secrets/token", TOKEN)] {
            write(&root, file, secret);
            give(&root.join(file), 0, user, 0o440);
        }
        give(&root.join("home/nonroot"), user, user, 0o700);
        self.mount_volume(&root);
        self.machines
            .start(&name, number, &root, &self.container.first_process());
    }

    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn beside(&self, node: &str, arguments: &[&str]) -> Option<Command> {
        self.machines
            .beside(node, &self.container.beside(arguments))
    }
}
