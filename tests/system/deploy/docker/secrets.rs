//! The rotation of the compose file's secrets, as the manual describes it.

use statekeeper_harness::http::Request;
use statekeeper_harness::wait_until;

use super::project::{MANUAL, Project};

const NEW_COOKIE: &str = "the-new-cookie-of-thirty-two-characters";
pub(super) const NEW_TOKEN: &str = "the-new-token-of-the-clients";

/// A rotation of the cookie and the token. Each step takes effect when the containers are replaced.
pub(super) struct Rotation<'a> {
    project: &'a Project,
    old_cookie: String,
    old_token: String,
}

impl<'a> Rotation<'a> {
    /// Adds the new secrets to `.env`, with the lines of the manual.
    pub(super) fn begin(project: &'a Project) -> Self {
        let add = |name: &str, new: &str| {
            let old = project.sh(&format!(". ./.env; echo ${name}"));
            let start = format!("{name}=");
            let mut lines = MANUAL.lines();
            let shown = lines.find_map(|line| line.trim().strip_prefix(&start));
            let both = shown
                .expect("a line of the manual")
                .replace(&format!("OLD_{name}"), &old)
                .replace(&format!("NEW_{name}"), new);
            project.set(name, &both);
            old
        };
        Self {
            project,
            old_cookie: add("COOKIE", NEW_COOKIE),
            old_token: add("TOKEN", NEW_TOKEN),
        }
    }

    pub(super) fn remove_old_secrets(&self) {
        self.project.set("COOKIE", NEW_COOKIE);
        self.project.set("TOKEN", NEW_TOKEN);
    }

    pub(super) fn old_secrets_are_refused(&self) {
        let project = self.project;
        for _ in project.nodes() {
            let bearer = format!("Bearer {}", self.old_token);
            let request = Request::new("GET /cluster").header("authorization", &bearer);
            let response = request.send(project.addr()).expect("a response");
            assert_eq!(response.status, 401);
        }
        // With a data directory of its own, this node takes no store of the volume.
        let outdated = project.sh(&format!(
            "COOKIE={} docker compose run --detach --env STATEKEEPER_DATA=/tmp/data game",
            self.old_cookie
        ));
        wait_until("a node with the old cookie is refused", || {
            let log = project.sh(&format!("docker logs {outdated} 2>&1"));
            log.contains("another cookie")
        });
        project.sh(&format!("docker rm --force {outdated}"));
    }
}
