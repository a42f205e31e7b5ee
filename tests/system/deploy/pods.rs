//! Kubernetes pods: each start gives a pod a new address. Its name and its volume stay.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use statekeeper_harness::http::TOKEN;

use super::Platform;
use super::files::{self, Container};
use super::machine::{COOKIE, Machines, give, write, write_names};

/// How many pods are started in a test, at most.
const STARTS_MAX: usize = 13;

pub(super) struct Pods {
    machines: Machines,
    started: AtomicUsize,
    /// A further `NAME=VALUE` for the first pod.
    pub(super) variable_of_first: Option<&'static str>,
}

impl Pods {
    /// None if the test is skipped.
    pub(super) fn new() -> Option<Self> {
        Some(Self {
            machines: Machines::named(STARTS_MAX, |name, address| {
                format!("{address} {name}.game game\n")
            })?,
            started: AtomicUsize::new(0),
            variable_of_first: None,
        })
    }
}

/// The keys and the value of a secret that the top of the file creates.
pub(super) fn secret(name: &str) -> (&'static [&'static str], &'static str) {
    match name {
        "app-cookie" => (&["cookie"], COOKIE),
        "app-token" => (&["token", "accepted"], TOKEN),
        "app-metrics-token" => (&["token", "accepted"], "the-token-of-prometheus"),
        _ => panic!("no secret is called {name}"),
    }
}

impl Platform for Pods {
    fn start(&self) {
        let running = self.names();
        let mut names = (0..).map(|number| format!("app-{number}"));
        let name = names.find(|name| !running.contains(name)).expect("a name");
        let mut container = Container::of_pod(&name);
        let further = self.variable_of_first.filter(|_| name == "app-0");
        container.variables.extend(further.map(str::to_owned));
        let root = self.machines.sandbox.path(&name);
        write_names(&root, "");
        let volume = root.join("var/lib/statekeeper");
        fs::create_dir_all(&volume).expect("a volume");
        // Mounts belong to root, and to the group of the pod.
        for (name, directory) in files::secret_mounts() {
            let (keys, value) = secret(&name);
            for file in keys.iter().map(|key| format!(".{directory}/{key}")) {
                write(&root, &file, value);
                give(&root.join(file), 0, container.user, 0o440);
            }
        }
        give(&volume, 0, container.user, 0o2770);
        let cable = self.started.fetch_add(1, Ordering::Relaxed);
        self.machines
            .start(&name, cable, &root, &container.first_process());
    }

    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn beside(&self, node: &str, arguments: &[&str]) -> Option<Command> {
        let container = Container::of_pod(node);
        self.machines.beside(node, &container.beside(arguments))
    }
}
