//! Drives the durability rules on a solo node. Such a node has no membership, so this ractor actor
//! takes over the membership's inbox and creates the views: one that waits until the store is read,
//! and a final one.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::info::ViewInfo;
use crate::protocol::SHARDS;
use crate::protocol::durability::{self, Durability, Effect, StartEpoch, StoreInfo};
use crate::protocol::engine::BarrierProgress;
use crate::protocol::membership::Status;
use crate::protocol::types::Millis;
use crate::protocol::view::{Restored, View};

use super::storage_driver::{self, StorageDriver};
use crate::runtime::inbox::Wake;
use crate::runtime::inbox::messages::{ToMembers, ToShard};
use crate::runtime::shared::Shared;

/// The ractor actor that stands in for the membership on a solo node.
pub(crate) struct SoloActor {
    pub(crate) shared: Arc<Shared>,
}

/// The state of [`SoloActor`].
pub(crate) struct SoloState {
    durability: Durability,
    storage_driver: StorageDriver,
    view: View,
    /// How many shards have completed the barrier of the view.
    complete: usize,
}

/// Gives a solo node an unlimited lease in `view`, so that it serves calls.
pub(crate) fn serve(shared: &Shared, view: &View) {
    shared.lease.set(view, Millis(u64::MAX));
    shared.lifecycle.set_refuses(false);
    shared.members.info.send_replace(ViewInfo {
        status: Status::Serving,
        ..ViewInfo::of(view)
    });
}

impl Drop for SoloActor {
    fn drop(&mut self) {
        self.shared.members.inbox.close();
    }
}

impl Actor for SoloActor {
    type Msg = Wake;
    type State = SoloState;
    /// The initial view of the shards, and the node's store.
    type Arguments = (View, StoreInfo);

    async fn pre_start(
        &self,
        _: ActorRef<Wake>,
        (view, store): Self::Arguments,
    ) -> Result<SoloState, ActorProcessingErr> {
        let next = view.next(&[], None, &[]);
        let next = match store.manifest().view_id() {
            Some(_) => next.waiting(),
            None => next,
        };
        let mut state = SoloState {
            durability: Durability::new(Some(store), self.shared.planted),
            storage_driver: StorageDriver::default(),
            view,
            complete: 0,
        };
        self.install(&mut state, next);
        let pace = Duration::from_millis(durability::TICK.0);
        self.shared.members.tick_interval.send_replace(Some(pace));
        self.drive(&mut state)?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Wake>,
        Wake: Wake,
        s: &mut SoloState,
    ) -> Result<(), ActorProcessingErr> {
        let mut items = Vec::new();
        if !self.shared.members.inbox.take(&mut items) {
            return Ok(());
        }
        let now = self.shared.lease.now();
        for item in items {
            match item {
                ToMembers::Disk(item) => {
                    let input = s.storage_driver.take(&self.shared, item);
                    input
                        .into_iter()
                        .for_each(|it| s.durability.handle(now, it));
                }
                ToMembers::Progress {
                    epoch,
                    progress: BarrierProgress::Complete,
                    ..
                } if epoch == s.view.epoch => s.complete += 1,
                // Dropping a command tells its sender that no reply will come.
                _ => {}
            }
        }
        self.drive(s)?;
        let _ = myself.cast(Wake);
        Ok(())
    }
}

impl SoloActor {
    fn drive(&self, s: &mut SoloState) -> Result<(), &'static str> {
        let (shared, now) = (&self.shared, self.shared.lease.now());
        match s.durability.store().filter(|_| s.view.waits()) {
            Some(store) if store.is_read == Some(true) => {
                let last = store.manifest().epoch.max(store.summary.generation);
                let start = StartEpoch::new(&shared.me(), now, rand::random(), shared.planted);
                let restored = Restored {
                    epoch: start.after(last),
                    disks: vec![shared.me()],
                    ..Restored::default()
                };
                self.install(s, s.view.clone().with_restored(restored));
            }
            Some(store) if store.is_read.is_some() => return Err("its store cannot be read"),
            Some(_) | None => {}
        }
        if s.complete == SHARDS {
            s.durability.on_synced();
        }
        loop {
            let mut effects = Vec::new();
            s.durability.drive(now, &s.view, &mut effects);
            self.carry_out(s, effects);
            let Some(durable_batch) = s.storage_driver.next_durable_batch() else {
                break;
            };
            s.durability.handle(now, durable_batch);
        }
        let statuses = s.durability.disk_statuses(now, &shared.me(), s.view.epoch);
        storage_driver::publish(shared, s.view.epoch, statuses);
        if !s.durability.holds_answers() && shared.lifecycle.refuses() {
            serve(shared, &s.view);
            shared.for_all_shards(|| ToShard::Leased);
        }
        Ok(())
    }

    fn install(&self, s: &mut SoloState, view: View) {
        let (now, mut effects) = (self.shared.lease.now(), Vec::new());
        s.durability
            .install(now, &self.shared.me(), &view, &mut effects);
        self.shared.members.install_conditions(&view, &[]);
        s.view = view;
        self.carry_out(s, effects);
        self.shared.for_all_shards(|| ToShard::Install {
            view: s.view.clone(),
            left: Vec::new(),
        });
    }

    fn carry_out(&self, s: &mut SoloState, effects: Vec<Effect>) {
        for effect in effects {
            s.storage_driver.carry_out(&self.shared, &s.view, effect);
        }
    }
}
