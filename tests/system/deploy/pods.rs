//! Kubernetes pods: each start gives a pod a new address. Its name and its volume stay.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Platform;
use super::files::Container;
use super::machine::{COOKIE, Machines, give, write, write_names};
use crate::support::http::TOKEN;

/// How many pods are started in a test, at most.
const STARTS_MAX: usize = 13;

pub(super) struct Pods {
    machines: Machines,
    started: AtomicUsize,
}

impl Pods {
    /// # Errors
    /// This user or this system does not permit the setup.
    pub(super) fn new() -> Result<Self, String> {
        Ok(Self {
            machines: Machines::named(STARTS_MAX, |name, address| {
                format!("{address} {name}.game game\n")
            })?,
            started: AtomicUsize::new(0),
        })
    }
}

impl Platform for Pods {
    fn start(&self) {
        let running = self.names();
        let mut names = (0..).map(|number| format!("app-{number}"));
        let name = names.find(|name| !running.contains(name)).expect("a name");
        let container = Container::of_pod(&name);
        let root = self.machines.sandbox.path(&name);
        write_names(&root, "");
        let volume = root.join("var/lib/statekeeper");
        fs::create_dir_all(&volume).expect("a volume");
        // Mounts belong to root, and to the group of the pod.
        for (file, secret) in [
            ("etc/statekeeper/cookie", COOKIE),
            ("etc/statekeeper-http/token", TOKEN),
        ] {
            write(&root, file, secret);
            give(&root.join(file), 0, container.user, 0o440);
        }
        give(&volume, 0, container.user, 0o2770);
        let cable = self.started.fetch_add(1, Ordering::Relaxed);
        self.machines
            .start(&name, cable, &root, &container.first_process());
    }

    fn stop(&self, node: &str) {
        self.machines.terminate(node);
    }

    fn lose(&self, node: &str) {
        self.machines.lose(node);
    }

    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn names(&self) -> Vec<String> {
        self.machines.names()
    }

    fn beside(&self, node: &str, arguments: &[&str]) -> Option<Command> {
        let container = Container::of_pod(node);
        self.machines.beside(node, &container.beside(arguments))
    }
}
