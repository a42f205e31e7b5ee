//! What the disks of an owned key are known to have. `replication/disk_need.rs` has the rule.

/// What the disks of an actor must have of a version.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum DiskNeed {
    /// The working disks have its value, or a later one. If none works, a failed one has that.
    Value,
    /// All disks have the version, or a later one.
    Version,
}

/// The latest version that meets each need. Version 0 is an absent actor, which needs no disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct DiskMarks {
    pub(crate) value: u64,
    /// Never later than `value`.
    pub(crate) version: u64,
}

impl DiskMarks {
    #[inline]
    pub(crate) fn meets(self, need: DiskNeed, ver: u64) -> bool {
        match need {
            DiskNeed::Value => self.value >= ver,
            DiskNeed::Version => self.version >= ver,
        }
    }

    pub(crate) fn raise(&mut self, need: DiskNeed, ver: u64) {
        self.value = self.value.max(ver);
        if need == DiskNeed::Version {
            self.version = self.version.max(ver);
        }
    }

    /// Whether these marks meet every need that `asked` meets.
    pub(crate) fn covers(self, asked: Self) -> bool {
        self.value >= asked.value && self.version >= asked.version
    }
}
