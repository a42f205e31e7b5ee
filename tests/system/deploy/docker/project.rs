//! A Compose project of the shipped files, in a copy of the repository. Only the names of the
//! images differ, since no registry is needed: see `base_images.sh`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs, thread};

use serde_json::json;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::docker::unique_name;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;

pub(super) const MANUAL: &str = include_str!("../../../../docs/operate/compose.md");

/// The base images of the files, and the names of their stand-ins.
const BASE_IMAGES: [(&str, &str, &str); 5] = [
    ("Containerfile", "docker.io/rclone/rclone:1", "rclone"),
    (
        "Containerfile",
        "docker.io/library/rust:1-slim-trixie",
        "rust",
    ),
    (
        "Containerfile",
        "gcr.io/distroless/cc-debian13",
        "distroless",
    ),
    (
        "Containerfile",
        "docker.io/library/busybox:stable-musl",
        "busybox",
    ),
    (
        "compose.yaml",
        "docker.io/library/haproxy:lts-alpine",
        "haproxy",
    ),
];

/// Dropping it removes its containers, networks, volumes and images.
pub(super) struct Project {
    sandbox: Sandbox,
    /// The beginning of the name of everything that the project creates in the engine.
    pub(super) name: String,
}

impl Project {
    /// None if the test is skipped.
    pub(super) fn new() -> Option<Self> {
        let name = unique_name(&["compose", "ls"])?;
        let project = Self {
            sandbox: Sandbox::new(),
            name,
        };
        let (name, clone) = (&project.name, env!("CARGO_MANIFEST_DIR"));
        fs::create_dir_all(project.file("")).expect("a directory");
        project.sh(&format!(
            "tar -c -C '{clone}' --exclude ./target --exclude ./.git --exclude backups . | tar -x -C ../.."
        ));
        // Only the depth `deep` compiles in the container.
        let binary = at_depth(binary(), binary(), "");
        project.sh(&format!(
            "cd ../.. && tests/system/deploy/docker/base_images.sh {name} '{binary}'"
        ));
        for (file, original, stand_in) in BASE_IMAGES {
            let text = fs::read_to_string(project.file(file)).expect("a file");
            assert!(text.contains(original), "{file} has no {original}");
            let text = text.replace(original, &format!("localhost/{name}/{stand_in}"));
            fs::write(project.file(file), text).expect("a file");
        }
        let image = format!("localhost/{name}/game");
        // No DNS query leaves the project. A busy machine must not cost a node its lease. The
        // containers of an interrupted test must not return after a reboot.
        let changes = json!({"name": name, "services": {
            "backup": {"dns": "127.0.0.1", "restart": "no", "image": image},
            "backup-directory": {"image": image},
            "delete-store": {"image": image},
            "balancer": {"dns": "127.0.0.1", "restart": "no"},
            "game": {
                "dns": "127.0.0.1",
                "restart": "no",
                "image": image,
                "build": {"labels": {"release": "${RELEASE:-1}"}},
                "environment": {"STATEKEEPER_LEASE": "8000", "STATEKEEPER_SUSPICION": "10000"},
            },
        }});
        fs::write(project.file("compose.override.yaml"), changes.to_string()).expect("a file");
        Some(project)
    }

    /// The address of the load balancer.
    pub(super) fn addr(&self) -> SocketAddr {
        self.sandbox.addr(8080)
    }

    /// Runs the commands of the manual below that comment, and returns their output.
    #[track_caller]
    pub(super) fn follow_manual(&self, comment: &str) -> String {
        let block = MANUAL.split_once(&format!("```sh\n# {comment}"));
        let (_, block) = block.unwrap_or_else(|| panic!("the manual has no '{comment}'"));
        let (block, _) = block.split_once("```").expect("its end");
        let block = block.replace("127.0.0.1:8080", &self.addr().to_string());
        let block = block.replace("=restored", &format!("={}-restored", self.name));
        self.sh(&format!("#{block}"))
    }

    /// Runs shell code beside the compose file, and returns its output. Each command must succeed.
    #[track_caller]
    pub(super) fn sh(&self, code: &str) -> String {
        let ended = self.try_sh(code);
        ended.unwrap_or_else(|output| panic!("this has failed:\n{code}\n{output}"))
    }

    pub(super) fn try_sh(&self, code: &str) -> Result<String, String> {
        let home = env::home_dir().unwrap_or_default();
        let in_home = |variable, dir| env::var_os(variable).unwrap_or(home.join(dir).into());
        let mut shell = Command::new("timeout");
        shell
            .args([at_depth("5m", "5m", "40m"), "sh", "-ec", code])
            .current_dir(self.file(""))
            .env("DOCKER_CONFIG", in_home("DOCKER_CONFIG", ".docker"))
            .env("CARGO_HOME", in_home("CARGO_HOME", ".cargo"))
            .env("RUSTUP_HOME", in_home("RUSTUP_HOME", ".rustup"))
            .env("HOME", self.sandbox.path("home"))
            .env("PUBLISH", self.addr().to_string())
            .env("no_proxy", "*");
        let ended = shell.stdin(Stdio::null()).output().expect("a shell");
        let [stdout, stderr] = [&ended.stdout, &ended.stderr].map(|it| String::from_utf8_lossy(it));
        match ended.status.success() {
            true => Ok(stdout.trim().to_owned()),
            false => Err(format!("{stdout}{stderr}")),
        }
    }

    /// Sets a variable in `.env`.
    pub(super) fn set(&self, name: &str, value: &str) {
        self.sh(&format!(
            "sed -i /^{name}=/d .env; printf '%s\\n' '{name}={value}' >>.env"
        ));
    }

    /// The ids of the running nodes' containers.
    pub(super) fn nodes(&self) -> Vec<String> {
        let ids = self.sh("docker compose ps --quiet game");
        ids.lines().map(str::to_owned).collect()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.sandbox.path("clone/examples/deploy").join(name)
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if thread::panicking() {
            let logs = self.try_sh("docker compose ps --all; docker compose logs --tail 60");
            eprintln!("{}", logs.unwrap_or_else(|error| error));
        }
        let name = &self.name;
        // The test has its result already, so an error here is only printed.
        let removed = self.try_sh(&format!(
            "set +e
            docker ps --all --quiet --filter label={name} | xargs -r docker rm --force
            docker network ls --quiet --filter name={name} | xargs -r docker network rm
            docker volume ls --quiet --filter name={name} | xargs -r docker volume rm
            docker image prune --all --force --filter label={name}"
        ));
        removed
            .map(drop)
            .unwrap_or_else(|error| eprintln!("{error}"));
    }
}
