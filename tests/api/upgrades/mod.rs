//! Upgrades and rollbacks of an application. Each row of the table in `docs/build/migrations.md`
//! has a test.
//!
//! | file | rows |
//! | --- | --- |
//! | `fields.rs` | fields, variants and calls that are added, renamed or removed |
//! | `values.rs`, `random.rs` | what a release that does not fit makes of the values of `holder.rs` |
//! | `imports.rs` | the same for exported and imported values |
//! | `versions.rs` | schema versions of states and events, and rollbacks |
//! | `serde_only.rs` | a schema version without a migration hook |
//! | `unreadable.rs` | calls, jobs and actor types that are gone; their export and import |

mod fields;
mod holder;
mod imports;
mod random;
mod serde_only;
mod unreadable;
mod values;
mod versions;

use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, Node, NodeBuilder, Unreadable, UnreadableKind};
use statekeeper_harness::until;
use statekeeper_harness::wallet::{Counts, first, later};

use crate::actors::{Res, actor, retried, steady};

type First = first::Wallet;
type Second = later::Wallet<2>;

/// Builds the nodes of a release of the wallet. Release 0 has no actor types.
fn release(number: u8) -> impl Fn(Config) -> NodeBuilder + Send + Sync + 'static {
    move |config| match (number, steady(config).disk()) {
        (0, builder) => builder,
        (1, builder) => builder.register(first::Wallet),
        (2, builder) => builder.register(later::Wallet::<2>),
        (_, builder) => builder.register(later::Wallet::<3>),
    }
}

/// Upgrades all three nodes, one after the other.
async fn deploy(cluster: &Cluster, number: u8) -> Res {
    for node in 0..3 {
        cluster.upgrade(node, release(number)).await?;
    }
    Ok(())
}

/// Deposits euros with a call that every release reads, and returns the balance.
async fn deposit(node: &Node, key: &str, euros: u64) -> Res<u64> {
    let wallet = actor::<First>(node, key);
    Ok(wallet.call(|to| first::Call::Deposit { euros, to }).await?)
}

/// The balance in cents and the counts of a wallet, in any schema version.
async fn read(node: &Node, key: &str) -> (u64, Counts) {
    let state = retried(async || node.actor::<Second>(key).committed_state().await).await;
    state.map_or_else(Default::default, |it| (it.cents, it.counts))
}

/// Waits until a node lists this item and has raised the alarm. Returns that node and the item.
async fn reported(cluster: &Cluster, key: &str, kind: UnreadableKind) -> (Node, Unreadable) {
    let mut found = None;
    until(&format!("{kind:?} of {key} is reported"), async || {
        found = (0..3).map(|it| cluster.node(it)).find_map(|node| {
            let mut items = node.unreadable().into_iter();
            let item = items.find(|it| it.key == key && it.kind == kind)?;
            has_alarm(&node).then_some((node, item))
        });
        found.is_some()
    })
    .await;
    found.expect("it was found")
}

fn has_alarm(node: &Node) -> bool {
    let alarms = node.alarms();
    alarms.iter().any(|it| it.kind == AlarmKind::Unreadable)
}

async fn alarms_end(cluster: &Cluster) {
    let is_quiet = async || (0..3).all(|it| !has_alarm(&cluster.node(it)));
    until("no node has the alarm", is_quiet).await;
}
