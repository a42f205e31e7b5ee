//! `backup create`: makes one restore point, or one in each interval until a signal ends it.
//!
//! | file | job |
//! | --- | --- |
//! | `creator.rs` | the steps of one point in its repository |
//! | `capture.rs` | the rounds and the pause of one point |
//! | `shard.rs` | compares and fetches the actors of one shard |
//! | `changes.rs` | collects the changed hashes of one shard |
//! | `pause.rs` | pauses the sends |
//! | `report.rs` | tells the cluster about the repository |

mod capture;
mod changes;
mod creator;
mod pause;
mod report;
mod shard;

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use self::creator::{PointCreator, SoftState, may_lack_data};
use self::report::RepositoryReporter;
use super::client::BackupClient;
use super::repository::{Repository, end_transfers};
use crate::host::signals::Signals;
use crate::node::admin::finder::NodeFinder;
use crate::node::admin::text::output::{print_error, warn};

pub(super) use creator::FirstPoint;

/// The time between two keepalives, and the timeout of one.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The delay after a failure doubles from one second up to this, or up to the interval.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// So many failures in a row raise the alarm. Fewer may come from a restart of a node.
const ALARM_FAILURES: u32 = 4;
/// After so many failures in a row, the service discards its draft and its collected changes.
const DRAFT_FAILURES_MAX: u32 = 10;

/// Runs the command, and prints a line for each point.
pub(super) async fn run(
    finder: &NodeFinder<'_>,
    repository: Repository,
    every: Option<Duration>,
    first: FirstPoint,
) -> Result<(), String> {
    let mut signals = Signals::new().map_err(|error| format!("cannot handle signals: {error}"))?;
    let soft_state = SoftState {
        changes: Default::default(),
        open_pause: Default::default(),
        reporter: RepositoryReporter::new(&repository, every.is_some()),
    };
    let mut creator = PointCreator::new(finder, repository, first, every.is_some(), &soft_state);
    let work = Box::pin(async {
        match every {
            Some(interval) => serve(&mut creator, interval).await,
            None => create_once(&mut creator).await,
        }
    });
    let keepalives = Box::pin(async {
        loop {
            sleep(KEEPALIVE_INTERVAL).await;
            let _ = timeout(KEEPALIVE_INTERVAL, keep_alive(&soft_state, finder)).await;
        }
    });
    tokio::select! {
        outcome = work => return outcome,
        () = keepalives => {}
        _ = signals.any() => {}
    }
    end_transfers();
    if let Some(pause) = soft_state.open_pause.take() {
        // If this fails, the pause lapses.
        let _ = pause.end().await;
    }
    match every {
        Some(_) => Ok(()),
        None => Err("interrupted; 'backup list' shows whether the point was made".to_owned()),
    }
}

async fn create_once(creator: &mut PointCreator<'_>) -> Result<(), String> {
    let point = creator.create().await.map_err(no_point)?;
    creator.conclude(&point).await?;
    if may_lack_data(&point) {
        return Err(
            "the point may lack data; the warnings above, or 'cluster status', show why".to_owned(),
        );
    }
    Ok(())
}

async fn serve(creator: &mut PointCreator<'_>, interval: Duration) -> ! {
    let mut failures = 0;
    loop {
        let began = Instant::now();
        match creator.create().await {
            Ok(point) => {
                failures = 0;
                if let Err(error) = creator.conclude(&point).await {
                    warn(&error);
                }
                // The sends run at least half of the time, however short the interval is.
                let pause = Duration::from_millis(point.pause_ms);
                sleep(interval.saturating_sub(began.elapsed()).max(pause)).await;
            }
            Err(reason) => {
                print_error(&format!("error: {}", no_point(reason)));
                let delay = Duration::from_secs(2_u64.saturating_pow(failures));
                failures += 1;
                if failures >= ALARM_FAILURES {
                    creator.report_failures().await;
                }
                if failures.is_multiple_of(DRAFT_FAILURES_MAX) {
                    creator.discard_capture();
                }
                sleep(delay.min(RETRY_DELAY_MAX).min(interval)).await;
            }
        }
    }
}

/// Keeps the change tracking and the report alive, whatever the command waits for. A failure only
/// costs the next point a listing.
async fn keep_alive(soft_state: &SoftState, finder: &NodeFinder<'_>) -> Result<(), String> {
    let client = BackupClient::connect(finder).await?;
    soft_state.reporter.repeat(&client).await;
    let ask = async |request| client.attempt(request).await?;
    for (shard, changes) in (0..).zip(&soft_state.changes) {
        if changes.is_tracking() {
            changes.poll(shard, ask).await?;
        }
    }
    Ok(())
}

fn no_point(reason: String) -> String {
    format!("no restore point was made: {reason}")
}
