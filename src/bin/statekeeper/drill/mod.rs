//! `drill`: a failover drill. Kills a node on purpose under a small load, and reports the impact.
//!
//! ```text
//!   safety check ─► players on the victim ─► rewards ─► kill ─► repair ─► restart ─► report
//!                                            └─ each total must grow by 1 ─┘
//! ```
//! The node that receives the command runs the drill, and is never its victim. `load.rs` generates
//! the load, and `victim.rs` has the exchange with the node that is killed.
//!
//! The failover is real, so another loss before the repair can lose data. The drill's players stay
//! if its own node ends first.

mod load;
pub(crate) mod victim;

use std::time::Duration;

use statekeeper::{AlarmKind, Node, NodeName, Status, ViewInfo};
use tokio::time::{Instant, timeout};

use self::load::{DrillCounts, DrillLoad};
use self::victim::Victim;
use crate::players;
use statekeeper::app::internal::{RestartMethod, Switches, child_control};

/// The timeout for the cluster to be safe before the drill, and for a member to report its vitals.
const READY_MAX: Duration = Duration::from_secs(5);
/// The timeout for the repair (re-replication) of all copies.
const REPAIR_MAX: Duration = Duration::from_secs(120);
/// The timeout for a service manager to restart the node.
const RETURN_MAX: Duration = Duration::from_secs(30);

/// Runs a drill against the named member, or against any suitable one. The drill runs to completion
/// even if the shell stops waiting.
pub(crate) async fn run(node: &Node, victim: Option<String>) -> Result<Vec<String>, String> {
    let node = node.clone();
    let drill =
        tokio::spawn(async move { Box::pin(run_exclusively(&node, victim.as_deref())).await });
    drill.await.unwrap_or_else(|error| Err(error.to_string()))
}

/// Runs the drill under mutual exclusion, because two drills at once would kill two nodes. The lock
/// is a player named after the epoch: only one drill gets its first point, and the victim exits
/// only in that epoch.
async fn run_exclusively(node: &Node, victim: Option<&str>) -> Result<Vec<String>, String> {
    let refused = |why| format!("no drill, nothing was done: {why}");
    let epoch = check_fault_tolerance(node).await.map_err(refused)?;
    let victim = Victim::choose(node, victim).await.map_err(refused)?;
    let lock_player = format!("drill-of-epoch-{epoch}");
    match players::reward_player(node, &lock_player, "1", None).await {
        Ok(Ok(1)) => {}
        Ok(_) => {
            return Err(refused(format!(
                "another drill runs; if none does, type 'delete_player {lock_player}'"
            )));
        }
        Err(why) => return Err(refused(why.to_string())),
    }
    let report = drill(node, &victim, epoch).await;
    // If this fails, the view has changed, so the player blocks no later drill.
    let _ = players::delete(node, &lock_player, None).await;
    report
}

/// Checks that the cluster can tolerate the loss of a node. Returns the epoch in which that holds.
async fn check_fault_tolerance(node: &Node) -> Result<u64, String> {
    let view = node.view();
    if view.members.len() < 3 {
        let members = view.members.len();
        return Err(format!(
            "two nodes must be left to answer, and the cluster has {members}; start or connect more"
        ));
    }
    node.wait_safe(READY_MAX)
        .await
        .map_err(|why| why.to_string())?;
    if node.view().epoch != view.epoch {
        return Err("a node has come or gone just now; look at 'view', and try again".to_owned());
    }
    for member in &view.members {
        let vitals = timeout(READY_MAX, node.vitals_of(member))
            .await
            .ok()
            .flatten();
        let vitals =
            vitals.ok_or_else(|| format!("{member} does not report its vitals; see its log"))?;
        if let Some(alarm) = vitals.alarms.iter().find(|it| forbids_a_drill(it.kind)) {
            return Err(format!("{member} has the alarm {alarm}"));
        }
        if !vitals.is_ready {
            return Err(format!(
                "{member} leaves, or does not serve; try again when 'wait_safe' has ended"
            ));
        }
    }
    Ok(view.epoch.0)
}

/// Neither the size of a single state nor a former member affects a failover. Other alarms do.
fn forbids_a_drill(alarm: AlarmKind) -> bool {
    !matches!(alarm, AlarmKind::StateNearLimit | AlarmKind::MemberMissing)
}

async fn drill(node: &Node, victim: &Victim, epoch: u64) -> Result<Vec<String>, String> {
    let name = victim.name();
    let load = DrillLoad::begin(node, victim)
        .await
        .map_err(|why| format!("no drill, no node was lost: {why}"))?;
    let (killed, lost) = (Instant::now(), node.vitals().nodes_lost);
    if let Err(why) = victim.kill(epoch).await {
        // Without a kill, the counts are meaningless.
        let _ = load.end().await;
        return Err(format!("no drill, {name} was not killed: {why}"));
    }
    let mut repaired = wait_for_repair(node, epoch, killed).await;
    if node.vitals().nodes_lost == lost {
        repaired = Err(format!("{name} was not seen to exit; see its log"));
    }
    let counts = load.end().await;
    let again = restart_victim(node, victim).await;
    match (repaired, counts) {
        (Ok(repaired), Ok(counts)) if counts.lost + counts.twice == 0 => {
            Ok(report(name, &counts, repaired, again))
        }
        (Ok(repaired), Ok(counts)) => Err(format!(
            "THE DRILL HAS FAILED; keep the logs of all nodes, and report this: {}",
            report(name, &counts, repaired, again).join("; ")
        )),
        (Err(why), _) | (_, Err(why)) => Err(format!("the drill was aborted: {why}; {again}")),
    }
}

/// Waits until the cluster serves in a later view than `epoch` and has repaired its copies. Returns
/// a line with the time since the kill.
async fn wait_for_repair(node: &Node, epoch: u64, killed: Instant) -> Result<String, String> {
    let has_failed_over = |view: &ViewInfo| view.epoch.0 > epoch && view.status == Status::Serving;
    let view = timeout(REPAIR_MAX, node.wait_for(has_failed_over)).await;
    let view = view.map_err(|_| "the cluster has not failed over; 'view' says why".to_owned())?;
    let backups = node.vitals().backups;
    if view.members.len() as u64 <= backups {
        return Ok(format!(
            "a copy is missing until that node is back: the others are too few for {backups} backups"
        ));
    }
    node.wait_safe(REPAIR_MAX)
        .await
        .map_err(|why| why.to_string())?;
    Ok(format!("all copies back after {} ms", ms(killed.elapsed())))
}

/// Restarts the victim, and describes the result.
async fn restart_victim(node: &Node, victim: &Victim) -> String {
    let name = victim.name();
    let started = match (&victim.restart, child_control()) {
        _ if node.view().members.contains(name) => Ok(()),
        (RestartMethod::ByParent, Some(control)) => control.switch(name, true).await,
        (RestartMethod::ByService, _) => {
            // A container may come back under another host name.
            let is_back = |member: &NodeName| member.short() == name.short();
            let back = timeout(
                RETURN_MAX,
                node.wait_for(|view| view.members.iter().any(is_back)),
            );
            back.await.map(drop).map_err(|_| victim.how_to_start())
        }
        _ => Err(victim.how_to_start()),
    };
    match started {
        Ok(()) => match node.wait_safe(REPAIR_MAX).await {
            Ok(()) => format!("{name} runs again"),
            Err(why) => format!("{name} runs again; {why}"),
        },
        Err(advice) => format!("{name} is down: {advice}"),
    }
}

fn report(victim: &NodeName, counts: &DrillCounts, repaired: String, again: String) -> Vec<String> {
    let DrillCounts {
        rewards,
        lost,
        twice,
        longest,
        on_victim,
    } = counts;
    vec![
        format!(
            "killed {victim}, which had {on_victim} of the drill's {} players",
            load::PLAYERS
        ),
        format!("longest wait for an answer: {} ms", ms(*longest)),
        format!("{rewards} rewards: {lost} lost, {twice} counted twice"),
        repaired,
        again,
    ]
}

fn ms(time: Duration) -> u128 {
    time.as_micros().div_ceil(1_000)
}
