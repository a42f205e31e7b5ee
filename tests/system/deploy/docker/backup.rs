//! The manual's recipes for the loss of two stores, and of all.

use statekeeper_harness::wait_until;

use super::ledger::HttpLedger;
use super::project::Project;

/// Each actor comes back between its restore point and its last acknowledged state.
pub(super) fn recover_from_the_loss_of_two_stores(project: &Project, ledger: &HttpLedger) {
    let backed_up = ledger.acknowledged();
    ledger.through(|| drop(project.follow_manual("Write")));
    // The pause keeps one node from repairing the loss of the other.
    let lost = project.nodes()[1..].join(" ");
    project.sh(&format!(
        "docker pause {lost}
        docker rm --force {lost}
        for old in {lost}; do docker compose run --rm delete-store $old; done"
    ));
    assert_eq!(store_count(project), 1);
    project.follow_manual("Recover");
    let totals = ledger.totals();
    for (client, total) in totals.iter().enumerate() {
        let expected = backed_up[client]..=ledger.acknowledged()[client];
        assert!(expected.contains(total), "{total} is not in {expected:?}");
    }
    ledger.roll_back(totals);
    assert_eq!(ledger.through(|| ()), [""; 0]);
}

/// The last point of the service outlasts `down --volumes`.
pub(super) fn restore_after_the_loss_of_all_stores(project: &Project, ledger: &HttpLedger) {
    // A new container writes a point at once.
    project.sh("docker compose up --wait --no-deps --force-recreate backup");
    wait_until("the service has written a point", || {
        let results = project.sh("docker logs $(docker compose ps --quiet backup)");
        !results.is_empty()
    });
    project.sh("docker compose down --volumes");
    // The old project gets an empty volume, which the recipe must leave alone.
    project.sh("docker compose create backup");
    project.follow_manual("Restore");
    assert_eq!(ledger.totals(), ledger.acknowledged());
    assert_eq!(ledger.through(|| ()), [""; 0]);
    let name = &project.name;
    let volumes = project.sh(&format!("docker volume ls --quiet --filter name={name}"));
    assert_eq!(volumes.lines().count(), 2, "the old one stays");
}

/// How many stores in the volume have records that a node would use.
pub(super) fn store_count(project: &Project) -> usize {
    let list = "docker compose exec game busybox sh -c 'echo $STATEKEEPER_DATA/*.disk/records'";
    project.sh(list).split(' ').count()
}
