//! Has the writer thread offload the records of a shard, and reports those that are lost. The rules
//! are in `protocol/src/engine/slots/offload.rs` and `loads.rs`.

use crate::call::unreadable::{LOST, ReadFailure, UnreadableItem, UnreadableKind};
use crate::protocol::engine::Offloaded;
use crate::protocol::shard::Input;
use crate::protocol::types::Key;
use crate::util::clock;

use super::Driver;
use crate::runtime::disk_writer::WriterCommand;

impl Driver {
    /// Passes the next records to the writer thread, unless it still has some.
    pub(super) fn offload(&mut self) {
        let offloader = &mut self.offloader;
        let Some(writer) = self.shared.disk.writer().filter(|_| !offloader.is_writing) else {
            return;
        };
        let bytes = offloader.excess.min(offloader.write_max);
        offloader.excess -= bytes;
        let (status, mut records) = (writer.values(), self.shard.choose_to_offload(bytes));
        records.extend(
            self.shard
                .choose_to_clean(&status.to_clean, offloader.write_max),
        );
        // Only a write shows that the disk works again.
        if records.is_empty() && status.error.is_some() {
            records = self.shard.choose_to_offload(1);
        }
        if !records.is_empty() {
            offloader.is_writing = true;
            writer.send(WriterCommand::Offload(self.handle.index, records));
        }
    }

    /// Handles the answer of the writer thread. After a failure, the next tick tries again.
    pub(super) fn offloaded(&mut self, records: Vec<Offloaded>) {
        self.offloader.is_writing = false;
        if !records.is_empty() {
            self.step(Input::Offloaded(records));
            self.offload();
        }
    }

    pub(super) fn report_lost(&self, key: &Key) {
        let item = UnreadableItem::new(UnreadableKind::State, key, "");
        let seen = ReadFailure::retried(clock::now_ms(), LOST);
        self.shared.this_node.unreadable.record(item, seen);
    }
}
