//! Builds the image and runs the compose file in a real Docker engine, with the commands of the
//! manual. Clients with a ledger call through the load balancer all the time.

mod backup;
mod budget;
mod ledger;
mod project;
mod secrets;

use serde_json::{Value, json};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::http::sample;
use statekeeper_harness::wait_until;

use self::ledger::HttpLedger;
use self::project::Project;
use self::secrets::Rotation;

const MEMBER_MISSING: &str = "member_missing";

#[test]
#[ignore = "needs Docker with Compose"]
fn the_compose_file_loses_and_repeats_nothing() {
    let Some(project) = &Project::new() else {
        return;
    };
    assert!(project.follow_manual("Start").ends_with(r#"{"Ok":5}"#));
    let token = project.sh(". ./.env; echo $TOKEN");
    let ledger = HttpLedger::new(project.addr(), &token);
    each_node_has_the_budget_of_its_container(project, &token);
    let through = |what: &str, step: &dyn Fn()| {
        eprintln!("next: {what}");
        ledger.through(|| {
            step();
            all_are_safe(project);
            no_member_is_missing(project);
        })
    };
    let without_failure = |what: &str, step: &dyn Fn()| {
        let failed = through(what, step);
        assert!(
            failed.is_empty(),
            "requests have failed in {what}: {failed:#?}"
        );
    };
    let compose = |code: &str| through(code, &|| drop(project.sh(code)));

    let nodes = project.nodes();
    through("a kill", &|| {
        project.sh(&format!("docker kill {}", nodes[0]));
        await_members(project, &nodes[1], 2);
        project.sh(&format!("docker start {}", nodes[0]));
    });
    without_failure("a restart", &|| {
        project.sh(&format!("docker restart {}", nodes[1]));
    });
    through("a new address", &|| {
        reconnect(project, &nodes[2], &nodes[0])
    });
    compose("docker compose stop; docker compose start");
    through("a dead container", &|| replace_dead_container(project));

    let rotation = Rotation::begin(project);
    // To save time, the other depths leave this replacement to `down` and `up` below.
    if at_depth(false, false, true) {
        without_failure("adding the new secrets", &|| upgrade(project, "2"));
    }
    without_failure("scaling up", &|| scale(project, "Add", 4));
    compose("docker compose down; docker compose up --wait");
    without_failure("scaling down", &|| scale(project, "Remove", 3));
    let logs = project.sh("docker compose logs game");
    assert!(!logs.contains(MEMBER_MISSING), "{logs}");

    ledger.use_token(secrets::NEW_TOKEN);
    rotation.remove_old_secrets();
    without_failure("a rolling upgrade", &|| upgrade(project, "3"));
    rotation.old_secrets_are_refused();
    // The volume now has more store directories than members.
    compose("docker compose stop; docker compose start");
    compose("docker compose up --wait --force-recreate");

    backup::recover_from_the_loss_of_two_stores(project, &ledger);
    backup::restore_after_the_loss_of_all_stores(project, &ledger);
}

fn each_node_has_the_budget_of_its_container(project: &Project, token: &str) {
    for node in project.nodes() {
        let url = format!("http://127.0.0.1:21580/metrics?token={token}");
        let metrics = project.sh(&format!("docker exec {node} wget -q -O - '{url}'"));
        let budget = sample(&metrics, "statekeeper_memory_max_bytes");
        assert_eq!(budget, Some(f64::from(1 << 30)));
    }
    assert!(!project.sh("docker compose logs").contains(token));
}

/// Disconnects a node until the others have evicted it, and connects it with another address.
fn reconnect(project: &Project, node: &str, other: &str) {
    let (name, network) = (&project.name, format!("{}_default", project.name));
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let address = || project.sh(&format!("docker inspect --format '{format}' {node}"));
    let before = address();
    project.sh(&format!("docker network disconnect {network} {node}"));
    await_members(project, other, 2);
    // Another container takes the old address meanwhile.
    project.sh(&format!(
        "other=$(docker run --detach --network {network} localhost/{name}/busybox busybox sleep 600)
        docker network connect --alias game {network} {node}
        docker rm --force $other"
    ));
    assert_ne!(address(), before);
}

fn replace_dead_container(project: &Project) {
    project.sh(&format!("docker rm --force {}", project.nodes()[0]));
    let has_alarm = || {
        let alarms = project.sh("docker compose exec game statekeeper alarm list");
        alarms.contains(MEMBER_MISSING)
    };
    wait_until("the alarm is raised", has_alarm);
    let logs = project.sh("docker compose logs game");
    assert!(logs.contains(MEMBER_MISSING), "{logs}");
    let check = "docker compose exec game statekeeper node ok-to-stop --node app";
    let refusal = project.try_sh(check).expect_err("the last two must stay");
    assert!(refusal.contains("do not stop app@"), "{refusal}");
    project.follow_manual("Add");
    wait_until("the alarm ends", || !has_alarm());
}

fn no_member_is_missing(project: &Project) {
    for node in project.nodes() {
        let alarms = format!("docker exec {node} statekeeper alarm list --json");
        // A missing member counts as unanswered, even before its alarm is raised.
        wait_until(&format!("{node} misses no member"), || {
            let alarms = project.sh(&alarms);
            let listing: Value = serde_json::from_str(&alarms).expect("JSON");
            listing["unanswered"] == json!([]) && !alarms.contains(MEMBER_MISSING)
        });
    }
}

fn scale(project: &Project, recipe: &str, count: usize) {
    project.set("NODES", &count.to_string());
    project.follow_manual(recipe);
    assert_eq!(project.nodes().len(), count);
    assert_eq!(backup::store_count(project), count, "no spare store stays");
}

fn upgrade(project: &Project, release: &str) {
    let old = project.nodes();
    project.set("RELEASE", release);
    project.follow_manual("Replace");
    let new = project.nodes();
    assert!(new.len() == old.len() && new.iter().all(|it| !old.contains(it)));
    assert_eq!(
        backup::store_count(project),
        new.len(),
        "no spare store stays"
    );
    let backup = project.sh("docker compose ps --quiet backup");
    for node in new.into_iter().chain([backup]) {
        let label = format!("docker inspect --format '{{{{.Config.Labels.release}}}}' {node}");
        assert_eq!(project.sh(&label), release);
    }
}

/// Waits until each running node is a member, and the next one may be stopped.
fn all_are_safe(project: &Project) {
    let nodes = project.nodes();
    for node in &nodes {
        await_members(project, node, nodes.len());
        wait_until("it is safe", || eval(project, node, "wait_safe").is_ok());
    }
}

fn await_members(project: &Project, node: &str, count: usize) {
    wait_until(&format!("{node} has {count} members"), || {
        let view = eval(project, node, "view").unwrap_or_default();
        let members = view.lines().find_map(|it| it.strip_prefix("members: "));
        members.is_some_and(|it| it.split(' ').count() == count)
    });
}

fn eval(project: &Project, node: &str, command: &str) -> Result<String, String> {
    project.try_sh(&format!(
        "docker exec {node} statekeeper --remsh app --eval {command}"
    ))
}
