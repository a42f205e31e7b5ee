//! A wallet in three releases of an application, for the tests of upgrades.
//!
//! | release | change |
//! | --- | --- |
//! | 1 | |
//! | 2 | Euros become cents, in the state and the events. `Bonus` is new, `Remind` is now `Notify`, and the job `mail` is now `receipt`. |
//! | 3 | The job `mail` is back, beside `receipt`. |

use std::future::pending;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, Context, GenServer, History, Job, JobContext, JobFailure, JobType, ReplyTo,
    StoredValue,
};

/// How often each kind of stored work has ended. All releases have these fields.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub started: u64,
    pub mailed: u64,
    pub failed: u64,
    pub reminded: u64,
    pub refunded: u64,
}

pub mod first {
    use super::*;

    pub struct Wallet;

    #[derive(Debug, Default, Serialize, Deserialize)]
    pub struct Euros {
        pub euros: u64,
        pub counts: Counts,
    }

    /// Each reply is the balance in euros.
    #[derive(Serialize, Deserialize)]
    pub enum Call {
        Deposit {
            euros: u64,
            to: ReplyTo<u64>,
        },
        /// Sends a deposit of one euro.
        Pay {
            payee: String,
            to: ReplyTo<u64>,
        },
        /// A slow mail ends only in release 3.
        Mail {
            is_slow: bool,
            to: ReplyTo<u64>,
        },
        RemindIn {
            ms: u64,
            to: ReplyTo<u64>,
        },
        Remind,
        Refund,
        Mailed,
        Failed,
    }

    #[derive(Serialize, Deserialize)]
    pub struct Mail(bool);

    impl Job for Mail {
        const NAME: &'static str = "mail";
        type Actor = Wallet;

        async fn run(self, _: &Wallet, _: &JobContext<Wallet>) -> Result<Call, BoxError> {
            if self.0 {
                pending::<()>().await;
            }
            Ok(Call::Mailed)
        }

        fn failed(self, _: JobFailure) -> Call {
            Call::Failed
        }
    }

    impl History for Wallet {
        type Event = u64;
        const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;
    }

    impl GenServer for Wallet {
        const NAME: &'static str = "wallet";
        const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
        const JOBS: &'static [JobType<Self>] = &[JobType::of::<Mail>()];
        type State = Euros;
        type Call = Call;

        async fn init(&self, _: &Context<Self>) -> Result<Euros, BoxError> {
            Ok(Euros::default())
        }

        async fn handle_call(
            &self,
            cx: &Context<Self>,
            call: Call,
            Euros { euros, counts }: &mut Euros,
        ) -> Result<Answer, BoxError> {
            let mut reply = ReplyTo::NOBODY;
            match call {
                Call::Deposit { euros: more, to } => {
                    cx.emit(&more)?;
                    (*euros, reply) = (*euros + more, to);
                }
                Call::Pay { payee, to } => {
                    cx.send::<Self>(&payee, Call::Deposit { euros: 1, to })?;
                }
                Call::Mail { is_slow, .. } => {
                    counts.started += 1;
                    cx.job(format!("mail{}", counts.started))
                        .start(Mail(is_slow))?;
                }
                Call::RemindIn { ms, .. } => {
                    cx.timer("due")
                        .after(Duration::from_millis(ms), Call::Remind)?;
                }
                Call::Remind => counts.reminded += 1,
                Call::Refund => counts.refunded += 1,
                Call::Mailed => counts.mailed += 1,
                Call::Failed => counts.failed += 1,
            }
            reply.reply(euros)
        }
    }
}

pub mod later {
    use super::first::Euros;
    use super::*;

    pub struct Wallet<const RELEASE: u8>;

    #[derive(Debug, Default, Serialize, Deserialize)]
    pub struct Cents {
        pub cents: u64,
        pub counts: Counts,
    }

    #[derive(Serialize, Deserialize)]
    pub enum Call {
        Deposit {
            euros: u64,
            to: ReplyTo<u64>,
        },
        Pay {
            payee: String,
            to: ReplyTo<u64>,
        },
        Mail {
            is_slow: bool,
            to: ReplyTo<u64>,
        },
        /// Adds one euro.
        Bonus {
            to: ReplyTo<u64>,
        },
        Notify,
        Refund,
        Mailed,
        Failed,
    }

    /// The job of this release, or with `IS_OLD` that of release 1.
    #[derive(Serialize, Deserialize)]
    pub struct Receipt<const RELEASE: u8, const IS_OLD: bool>(bool);

    impl<const RELEASE: u8, const IS_OLD: bool> Job for Receipt<RELEASE, IS_OLD> {
        const NAME: &'static str = if IS_OLD { "mail" } else { "receipt" };
        type Actor = Wallet<RELEASE>;

        async fn run(self, _: &Self::Actor, _: &JobContext<Self::Actor>) -> Result<Call, BoxError> {
            if self.0 && RELEASE < 3 {
                pending::<()>().await;
            }
            Ok(Call::Mailed)
        }

        fn failed(self, _: JobFailure) -> Call {
            Call::Failed
        }
    }

    impl<const RELEASE: u8> History for Wallet<RELEASE> {
        type Event = u64;
        const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;
        const EVENT_VERSION: u32 = 1;

        fn migrate_event(_: u32, stored: StoredValue<'_>) -> Result<u64, BoxError> {
            Ok(100 * stored.read::<u64>()?)
        }
    }

    impl<const RELEASE: u8> GenServer for Wallet<RELEASE> {
        const NAME: &'static str = "wallet";
        const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
        const JOBS: &'static [JobType<Self>] = match RELEASE {
            2 => &[JobType::of::<Receipt<RELEASE, false>>()],
            _ => &[
                JobType::of::<Receipt<RELEASE, false>>(),
                JobType::of::<Receipt<RELEASE, true>>(),
            ],
        };
        type State = Cents;
        type Call = Call;

        const VERSION: u32 = 1;

        fn migrate(from_version: u32, stored: StoredValue<'_>) -> Result<Cents, BoxError> {
            match from_version {
                0 => {
                    let Euros { euros, counts } = stored.read()?;
                    let cents = euros.checked_mul(100).ok_or("too many euros")?;
                    Ok(Cents { cents, counts })
                }
                _ => Err("no release has stored this version".into()),
            }
        }

        async fn init(&self, _: &Context<Self>) -> Result<Cents, BoxError> {
            Ok(Cents::default())
        }

        async fn handle_call(
            &self,
            cx: &Context<Self>,
            call: Call,
            Cents { cents, counts }: &mut Cents,
        ) -> Result<Answer, BoxError> {
            let mut reply = ReplyTo::NOBODY;
            match call {
                Call::Deposit { euros, to } => {
                    cx.emit(&(100 * euros))?;
                    (*cents, reply) = (*cents + 100 * euros, to);
                }
                Call::Pay { payee, to } => {
                    cx.send::<Self>(&payee, Call::Deposit { euros: 1, to })?;
                }
                Call::Mail { is_slow, .. } => {
                    counts.started += 1;
                    let job = cx.job(format!("mail{}", counts.started));
                    job.start(Receipt::<RELEASE, false>(is_slow))?;
                }
                Call::Bonus { .. } => *cents += 100,
                Call::Notify => counts.reminded += 1,
                Call::Refund => counts.refunded += 1,
                Call::Mailed => counts.mailed += 1,
                Call::Failed => counts.failed += 1,
            }
            reply.reply(&(*cents / 100))
        }
    }
}
