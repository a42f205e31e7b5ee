//! Pins the public items that `statekeeper-protocol` defines. `cargo semver-checks` does not follow
//! a re-export into another crate.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::{Add, Sub};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use statekeeper::config::{Millis, OnPossibleLoss, Timings};
use statekeeper::{
    ClusterId, EVENT_BYTES_MAX, Epoch, JOBS_MAX, NodeName, Position, PositionError, ROW_BYTES_MAX,
    Retention, Status, TIMERS_MAX,
};

/// Fails to compile unless the type has these traits, and the ones that all the types share.
macro_rules! implements {
    ($type:ty: $($traits:tt)*) => {
        const _: () = {
            const fn check<T>()
            where
                T: Clone + Eq + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + $($traits)*,
            {
            }
            check::<$type>();
        };
    };
}

implements!(ClusterId: Copy + Ord + Hash + Default + Display + Serialize + DeserializeOwned);
implements!(Epoch: Copy + Ord + Hash + Default + Display + Serialize + DeserializeOwned);
implements!(Millis: Copy + Ord + Hash + Default + Serialize + DeserializeOwned);
implements!(Millis: Add<Output = Millis> + Sub<Output = Millis>);
implements!(NodeName: Ord + Hash + Display + Serialize + DeserializeOwned + TryFrom<Arc<str>>);
implements!(OnPossibleLoss: Copy + Ord + Hash + Default + Serialize + DeserializeOwned);
implements!(Position: Copy + Hash + Default + Display + Serialize + DeserializeOwned);
implements!(Position: FromStr<Err = PositionError>);
implements!(PositionError: Error);
implements!(Retention: Copy + Hash + Default + Serialize + DeserializeOwned);
implements!(Status: Copy + Hash);
implements!(Timings: Copy + Hash + Default + Serialize + DeserializeOwned);

const _: [usize; 4] = [EVENT_BYTES_MAX, JOBS_MAX, ROW_BYTES_MAX, TIMERS_MAX];
const _: fn(u64) -> ClusterId = ClusterId;
const _: fn(u64) -> Millis = Millis;
const _: fn(u64) -> Epoch = Epoch;
const _: fn(Epoch) -> Epoch = Epoch::next;
const _: fn(Epoch, u64) -> Epoch = Epoch::after_loss;
const _: fn(Epoch, u64, &statekeeper::protocol::types::NodeId) -> Epoch = Epoch::after_stop;
const _: fn(Epoch, Epoch) -> bool = Epoch::is_after_loss;
const _: fn(String) -> NodeName = NodeName::new;
const _: [fn(&NodeName) -> &str; 2] = [NodeName::as_str, NodeName::short];
const _: u64 = Position::START.number();
const _: [Retention; 2] = [
    Retention::DEFAULT,
    Retention::UNLIMITED
        .count(1_u64)
        .bytes(1_u64)
        .age(Duration::ZERO),
];
const _: Timings = Timings {
    heartbeat: Millis(0),
    lease: Millis(0),
    promise: Millis(0),
    suspicion: Millis(0),
    retry: Millis(0),
};

/// The matches are exhaustive, so a new variant does not compile.
#[test]
fn the_enums_keep_their_variants_and_discriminants() {
    use Status::{Alone, Joining, Leaving, Refusing, Serving, Suspended, Syncing};

    let statuses = [
        Alone, Joining, Serving, Syncing, Refusing, Suspended, Leaving,
    ];
    let statuses = statuses.map(|it| match it {
        Alone | Joining | Serving | Syncing | Refusing | Suspended | Leaving => it as usize,
    });
    assert_eq!(statuses, [0, 1, 2, 3, 4, 5, 6]);
    let policies = [OnPossibleLoss::Continue, OnPossibleLoss::Refuse].map(|it| match it {
        OnPossibleLoss::Continue | OnPossibleLoss::Refuse => it as usize,
    });
    assert_eq!(policies, [0, 1]);
}
