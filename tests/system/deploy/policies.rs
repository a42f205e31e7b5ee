//! Checks what the platforms' validators do not: resources, security settings, monitoring, and that
//! secrets stay out of git and of the build context.

use std::fs;

use serde_json::{Value, json};
use statekeeper_harness::sandbox::{Sandbox, run};

use super::files::{self, IMAGE};

#[test]
fn pods_request_all_the_memory_that_they_may_use() {
    let resources = &files::pod()["resources"];
    let (requests, limits) = (&resources["requests"], &resources["limits"]);
    assert!(requests["cpu"].is_string() && requests["memory"].is_string());
    assert_eq!(*limits, json!({ "memory": requests["memory"] }));
}

#[test]
fn pods_have_the_settings_of_the_restricted_standard() {
    let pod = &files::pod_spec()["securityContext"];
    assert_eq!(pod["runAsNonRoot"], true);
    assert_eq!(pod["seccompProfile"]["type"], "RuntimeDefault");
    assert_eq!(
        files::pod()["securityContext"],
        json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}})
    );
}

#[test]
fn the_service_monitor_selects_only_the_service_that_lists_all_pods() {
    let monitor = &files::resource("ServiceMonitor", "game")["spec"];
    let labels = monitor["selector"]["matchLabels"].as_object();
    let is_selected = |service: &Value| {
        let mut labels = labels.expect("a map").iter();
        labels.all(|(name, value)| service["metadata"]["labels"][name] == *value)
    };
    assert!(is_selected(&files::resource("Service", "game-nodes")));
    assert!(!is_selected(&files::resource("Service", "game-http")));
    assert!(!is_selected(&files::resource("Service", "game-dashboard")));
}

#[test]
fn the_image_runs_on_the_debian_release_that_builds_it() {
    assert!(IMAGE.contains("rust:1-slim-trixie ") && IMAGE.contains("/cc-debian13\n"));
}

/// Git evaluates both files. Docker reads a pattern in the same way if it begins with `/` or `**/`.
#[test]
fn the_secrets_of_the_files_stay_out_of_git_and_of_the_build_context() {
    let secrets = ".env backups cookie token statekeeper.pem statekeeper.pem.key".split(' ');
    let secrets = secrets.flat_map(|name| [name.to_owned(), format!("examples/deploy/{name}")]);
    let secrets: String = secrets.map(|path| path + "\n").collect();
    for file in [
        include_str!("../../../.gitignore"),
        include_str!("../../../.dockerignore"),
    ] {
        let is_portable = |line: &str| line.starts_with(['#', '/']) || line.starts_with("**/");
        assert!(file.lines().all(|it| it.is_empty() || is_portable(it)));
        let sandbox = Sandbox::new();
        fs::write(sandbox.path(".gitignore"), file).expect("a file");
        let mut git = sandbox.command("sh");
        git.current_dir(sandbox.path(""));
        git.args(["-c", "git init --quiet && git check-ignore --stdin"]);
        let ignored = run(git, &format!("{secrets}src/token/mod.rs\n"));
        assert_eq!(ignored.stdout, secrets, "{ignored:?}");
    }
}

/// The formula is that of `docs/operate/sizing.md`. A store also leaves 1 GiB of its volume free.
#[test]
fn each_platform_has_the_disk_to_offload_ten_times_its_memory() {
    for (platform, [memory, disk]) in files::sizes() {
        let records = 10 * memory;
        let needed = records * 5 / 2 + 5 * memory + (1 << 30);
        assert!(disk >= needed, "{platform} has {disk} of {needed} bytes");
    }
}
