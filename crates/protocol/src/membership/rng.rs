//! The seeded RNG of one incarnation (splitmix64), for jitter and random ids.

/// A deterministic pseudo-random number generator.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Rng {
    seed: u64,
    state: u64,
}

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, state: seed }
    }

    /// A number that differs between nodes, and is constant within an incarnation.
    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    /// The seed of an RNG that continues this sequence.
    pub(super) fn next_seed(&self) -> u64 {
        self.state
    }

    pub(super) fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = self.state;
        let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.next_u64() % limit.max(1)
    }
}
