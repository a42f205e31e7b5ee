//! Has the writer thread offload the records of a shard, and reports those that are lost. The rules
//! are in `protocol/src/engine/slots/offload.rs` and `loads.rs`.

use crate::call::unreadable::{LOST, ReadFailure, UnreadableItem, UnreadableKind};
use crate::protocol::engine::Offloaded;
use crate::protocol::shard::Input;
use crate::protocol::types::Key;
use crate::util::clock;

use super::Driver;
use crate::runtime::disk_writer::WriterCommand;
use crate::runtime::inbox::messages::ValueWrite;

impl Driver {
    /// Passes the next records to the writer thread, unless it still has some. Stubs that are
    /// cleaned go to a reader thread first, so that no write waits for a read.
    pub(super) fn offload(&mut self) {
        let offloader = &mut self.offloader;
        let Some(writer) = self.shared.disk.writer().filter(|_| !offloader.is_writing) else {
            return;
        };
        let bytes = offloader.excess.min(offloader.write_max);
        offloader.excess -= bytes;
        let status = writer.values();
        let mut records = std::mem::take(&mut offloader.to_move);
        // The bytes of an actor that was changed or deleted during the read must reach no new file.
        records.retain(|read| {
            let current = self.shard.engine().record(&read.key);
            current.is_some_and(|record| *record.2 == *read.data)
        });
        if records.is_empty() && !offloader.is_reading {
            let stubs = self
                .shard
                .choose_to_clean(&status.to_clean, offloader.write_max);
            if !stubs.is_empty() {
                offloader.is_reading = true;
                writer.read_to_clean(&self.handle, stubs);
            }
        }
        // Only a write shows that the disk works again.
        let bytes = bytes.max(usize::from(records.is_empty() && status.error.is_some()));
        let chosen = self.shard.choose_to_offload(bytes);
        records.extend(chosen.into_iter().map(|(key, data)| ValueWrite {
            key,
            snapshot: Some(data.clone()),
            data,
        }));
        if !records.is_empty() {
            offloader.is_writing = true;
            writer.send(WriterCommand::Offload(self.handle.index, records));
        }
    }

    /// Handles the answer of the reader thread. After a failure, the next tick goes on.
    pub(super) fn move_values(&mut self, records: Vec<ValueWrite>) {
        self.offloader.is_reading = false;
        if !records.is_empty() {
            self.offloader.to_move = records;
            self.offload();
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
        let seen = ReadFailure {
            is_damaged: true,
            ..ReadFailure::retried(clock::now_ms(), LOST)
        };
        self.shared.this_node.unreadable.record(item, seen);
    }
}
