//! Parses the files of `examples/deploy`: how a container and a pod are started, and how their
//! health is checked.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use serde_yaml_ng::Deserializer;

pub(super) const UNIT: &str = include_str!("../../../examples/deploy/statekeeper.service");
pub(super) const BACKUP_UNIT: &str =
    include_str!("../../../examples/deploy/statekeeper-backup.service");
pub(super) const IMAGE: &str = include_str!("../../../examples/deploy/Containerfile");
const COMPOSE: &str = include_str!("../../../examples/deploy/compose.yaml");
const KUBERNETES: &str = include_str!("../../../examples/deploy/kubernetes.yaml");
const MONITOR: &str = include_str!("../../../examples/deploy/servicemonitor.yaml");

/// The `PATH` that the base image sets.
const PATH: &str = "PATH=/usr/local/bin:/usr/bin";

/// Disables draining. The tests stop many nodes, and have no load balancer that a node would have
/// to wait for.
pub(super) const NO_DRAIN: &str = "STATEKEEPER_HTTP_DRAIN=0";

/// How a container is started.
#[derive(Debug)]
pub(super) struct Container {
    /// The uid of its user, which is also the gid.
    pub(super) user: u32,
    /// The environment, as `NAME=VALUE` entries.
    pub(super) variables: Vec<String>,
    pub(super) command: Vec<String>,
}

impl Container {
    /// A container of the image with these arguments.
    fn new(arguments: Vec<String>) -> Self {
        let user = instruction("USER").split(':').next();
        let mut command = words(&json(instruction("ENTRYPOINT")));
        command.extend(arguments);
        let variables = instructions("ENV").flat_map(|line| line.split(' '));
        Self {
            user: user.and_then(|user| user.parse().ok()).expect("a number"),
            variables: variables
                .chain([PATH, NO_DRAIN])
                .map(str::to_owned)
                .collect(),
            command,
        }
    }

    /// The command line that runs the container's command as its user.
    pub(super) fn first_process(&self) -> Vec<String> {
        self.as_user(&self.command)
    }

    /// The command line that runs the binary in the container, as `docker exec` does.
    pub(super) fn beside(&self, arguments: &[&str]) -> Vec<String> {
        let program = [&*self.command[0]];
        self.as_user(&[&program, arguments].concat())
    }

    fn as_user(&self, command: &[impl ToString]) -> Vec<String> {
        let mut line = as_user(self.user);
        line.extend(["env", "-i"].map(str::to_owned));
        line.extend(self.variables.iter().cloned());
        line.extend(command.iter().map(ToString::to_string));
        line
    }

    /// A container of the compose file.
    pub(super) fn composed() -> Self {
        let service = service();
        let command = words(&service["command"]).into_iter();
        let mut container = Self::new(command.map(|it| it.replace("${NODES:-3}", "3")).collect());
        let variables = service["environment"].as_object().expect("a map").iter();
        let variables =
            variables.map(|(name, value)| format!("{name}={}", default_of(word(value))));
        container.variables.extend(variables);
        container
    }

    /// The container of the pod of this name.
    pub(super) fn of_pod(name: &str) -> Self {
        let node = pod();
        let for_pod = |word: String| word.replace("$(POD)", name);
        let mut container = Self::new(words(&node["args"]).into_iter().map(for_pod).collect());
        let variables = node["env"].as_array().expect("a list");
        // The other variables come from the pod itself.
        let fixed = variables.iter().filter(|it| it["value"].is_string());
        let fixed = fixed.map(|it| format!("{}={}", word(&it["name"]), word(&it["value"])));
        container.variables.extend(fixed);
        container
    }
}

/// The prefix that runs a command as that user. The command is killed when its parent ends.
pub(super) fn as_user(user: u32) -> Vec<String> {
    let line = format!("setpriv --reuid {user} --regid {user} --clear-groups --pdeathsig KILL");
    line.split(' ').map(str::to_owned).collect()
}

/// The script with which the image builds its binary.
pub(super) fn build_script() -> &'static str {
    let (_, tail) = IMAGE.split_once("\nRUN ").expect("a build");
    tail.split_once("\n\n").expect("its end").0
}

/// The health check command of the image.
pub(super) fn health_check() -> Vec<String> {
    let (_, command) = IMAGE.split_once(" CMD ").expect("a health check");
    words(&json(command))
}

/// The health check command with which the compose file overrides it.
pub(super) fn composed_health_check() -> Vec<String> {
    let test = words(&service()["healthcheck"]["test"]);
    assert_eq!(test[0], "CMD", "the image has no shell");
    test[1..].to_vec()
}

/// The settings with which Prometheus scrapes the pods.
pub(super) fn endpoint() -> Value {
    resource("ServiceMonitor", "game")["spec"]["endpoints"][0].clone()
}

/// The grace period of each platform: how long it lets a node stop before it kills the node, and
/// the stop time that it gives the node.
pub(super) fn stop_times() -> [(&'static str, [Duration; 2]); 4] {
    let after = |file: &'static str, start: &str| {
        let (_, remainder) = file
            .split_once(start)
            .unwrap_or_else(|| panic!("no {start}"));
        let seconds = remainder
            .split(|letter: char| !letter.is_ascii_digit())
            .next();
        Duration::from_secs(seconds.and_then(|it| it.parse().ok()).expect("seconds"))
    };
    [
        ("systemd", UNIT, "\nTimeoutStopSec=", "STOP_TIME="),
        ("docker run", IMAGE, "--stop-timeout ", "STOP_TIME="),
        ("compose", COMPOSE, " stop_grace_period: ", "STOP_TIME: \""),
        (
            "Kubernetes",
            KUBERNETES,
            " terminationGracePeriodSeconds: ",
            "STOP_TIME, value: \"",
        ),
    ]
    .map(|(platform, file, allowed, told)| (platform, [after(file, allowed), after(file, told)]))
}

/// The bytes of memory and of disk that each platform gives a node.
pub(super) fn sizes() -> [(&'static str, [u64; 2]); 3] {
    let in_unit = |start: &str| {
        let (_, tail) = UNIT.split_once(start).expect(start);
        tail.split_whitespace().next().expect("a size")
    };
    let bytes = |size: &str| {
        let (gib, _) = size.split_once(['G', 'g']).expect("a size in GiB");
        gib.parse::<u64>().expect("a number") << 30
    };
    let in_yaml = |size: &Value| bytes(default_of(word(size)));
    let service = service();
    let composed = [
        &service["deploy"]["resources"]["limits"]["memory"],
        &service["environment"]["STATEKEEPER_DISK_MAX"],
    ];
    let claim = &resource("StatefulSet", "app")["spec"]["volumeClaimTemplates"][0];
    let of_pod = [
        &pod()["resources"]["limits"]["memory"],
        &claim["spec"]["resources"]["requests"]["storage"],
    ];
    [
        (
            "systemd",
            ["\nMemoryMax=", " Keep "].map(in_unit).map(bytes),
        ),
        ("compose", composed.map(in_yaml)),
        ("Kubernetes", of_pod.map(in_yaml)),
    ]
}

/// The value of `${NAME:-DEFAULT}` without that variable. Any other text stays as it is.
fn default_of(text: &str) -> &str {
    let parts = text
        .strip_suffix('}')
        .and_then(|text| text.split_once(":-"));
    parts.map_or(text, |(_, default)| default)
}

/// Whether Kubernetes runs a lifecycle hook in a pod before it sends SIGTERM.
pub(super) fn pods_have_hooks() -> bool {
    pod().get("lifecycle").is_some()
}

/// The mount point and the owner of the compose file's volume. Docker takes the owner from the
/// image.
pub(super) fn composed_volume() -> (String, u32) {
    let compose = &documents(COMPOSE)[0];
    let mount = word(&compose["services"]["game"]["volumes"][0]);
    let (name, place) = mount.split_once(':').expect("a name and a place");
    assert!(compose["volumes"].get(name).is_some(), "a named volume");
    let copy = IMAGE.lines().find(|line| line.ends_with(place));
    let owner = copy.and_then(|line| line.split_once("--chown=")?.1.split_once(':'));
    let owner = owner.map_or(0, |(user, _)| user.parse().expect("a number"));
    (place.to_owned(), owner)
}

/// Every environment variable of the binary that one of the files names.
pub(super) fn variables() -> BTreeSet<&'static str> {
    let is_other = |letter: char| !letter.is_ascii_uppercase() && letter != '_';
    let words = |file: &'static str| file.split(is_other);
    let words = [UNIT, IMAGE, COMPOSE, KUBERNETES]
        .into_iter()
        .flat_map(words);
    words
        .filter(|word| word.starts_with("STATEKEEPER_"))
        .collect()
}

/// The service of the compose file.
fn service() -> Value {
    documents(COMPOSE)[0]["services"]["game"].clone()
}

/// The item of a list that has that name.
pub(super) fn named<'a>(list: &'a Value, name: &Value) -> &'a Value {
    let mut items = list.as_array().expect("a list").iter();
    let item = items.find(|it| it["name"] == *name);
    item.unwrap_or_else(|| panic!("no {name} in {list}"))
}

/// The node's container in the pods.
pub(super) fn pod() -> Value {
    pod_spec()["containers"][0].clone()
}

/// The container of the backup in the pods.
pub(super) fn sidecar() -> Value {
    pod_spec()["containers"][1].clone()
}

pub(super) fn pod_spec() -> Value {
    resource("StatefulSet", "app")["spec"]["template"]["spec"].clone()
}

/// The Kubernetes resource of that kind and name.
pub(super) fn resource(kind: &str, name: &str) -> Value {
    let mut all = [KUBERNETES, MONITOR].into_iter().flat_map(documents);
    let found = all.find(|it| it["kind"] == kind && it["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

fn documents(text: &str) -> Vec<Value> {
    let documents = Deserializer::from_str(text);
    let read = |document| Value::deserialize(document).expect("YAML");
    documents.map(read).collect()
}

/// The arguments of the first instruction of that name in the Containerfile.
fn instruction(name: &str) -> &'static str {
    instructions(name)
        .next()
        .unwrap_or_else(|| panic!("no {name}"))
}

/// The arguments of each instruction of that name.
fn instructions(name: &str) -> impl Iterator<Item = &'static str> {
    IMAGE
        .lines()
        .filter_map(move |line| line.strip_prefix(name)?.strip_prefix(' '))
}

/// Parses the JSON value at the beginning of a text.
fn json(text: &str) -> Value {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    values.next().expect("a value").expect("JSON")
}

pub(super) fn words(list: &Value) -> Vec<String> {
    let list = list.as_array().expect("a list");
    list.iter().map(|it| word(it).to_owned()).collect()
}

fn word(value: &Value) -> &str {
    value.as_str().expect("a word")
}
