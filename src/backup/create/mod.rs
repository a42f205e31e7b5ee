//! `backup create`: makes one restore point, or one in each interval until a signal ends it.
//!
//! | file | job |
//! | --- | --- |
//! | `capture.rs` | the rounds and the pause of one point |
//! | `shard.rs` | compares and fetches the actors of one shard |
//! | `changes.rs` | collects the changed hashes of one shard |
//! | `pause.rs` | pauses the sends |

mod capture;
mod changes;
mod pause;
mod shard;

use std::cell::Cell;
use std::time::Duration;

use crate::node::admin::requests::backup::{BackupRequest, ClusterDescription, SHARDS};
use tokio::time::{Instant, sleep, timeout};

use self::capture::{PointCapture, now_ms};
use self::changes::ChangeCollector;
use self::pause::CapturePause;
use super::client::BackupClient;
use super::repository::{
    FinishedPoint, PointDraft, PointIndex, PointManifest, PointMark, Repository, RetentionPolicy,
};
use crate::host::signals::Signals;
use crate::node::admin::finder::NodeFinder;
use crate::node::admin::text::output::{print, print_error, warn};
use crate::node::admin::text::units::bytes;
use crate::util::blocking::run_blocking;

/// The time between two keepalives, and the timeout of one.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The delay after a failure doubles from one second up to this, or up to the interval.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// After so many failures in a row, the service discards its draft and its collected changes.
const DRAFT_FAILURES_MAX: u32 = 10;

/// The options of `backup create`.
pub(super) struct CreateOptions {
    pub(super) every: Option<Duration>,
    /// Whether the first point is a full one.
    pub(super) is_full: bool,
    /// None without a `--keep` flag.
    pub(super) retention: Option<RetentionPolicy>,
}

/// Runs the command, and prints a line for each point.
pub(super) async fn run(
    finder: &NodeFinder<'_>,
    repository: Repository,
    options: CreateOptions,
) -> Result<(), String> {
    let mut signals = Signals::new().map_err(|error| format!("cannot handle signals: {error}"))?;
    let every = options.every;
    let soft_state = SoftState::default();
    let mut creator = PointCreator {
        finder,
        repository,
        options,
        soft_state: &soft_state,
        index: None,
        capture: None,
    };
    let work = Box::pin(async {
        match every {
            Some(interval) => creator.serve(interval).await,
            None => creator.create_once().await,
        }
    });
    let keepalives = Box::pin(async {
        loop {
            sleep(KEEPALIVE_INTERVAL).await;
            let _ = timeout(KEEPALIVE_INTERVAL, soft_state.keep_alive(finder)).await;
        }
    });
    tokio::select! {
        outcome = work => return outcome,
        () = keepalives => {}
        _ = signals.any() => {}
    }
    if let Some(pause) = soft_state.open_pause.take() {
        // If this fails, the pause lapses.
        let _ = pause.end().await;
    }
    match every {
        Some(_) => Ok(()),
        None => Err("interrupted; 'backup list' shows whether the point was made".to_owned()),
    }
}

/// The state that the nodes keep for this command, in memory only.
#[derive(Default)]
struct SoftState {
    changes: [ChangeCollector; SHARDS],
    open_pause: Cell<Option<CapturePause>>,
    /// The cluster and the time of the latest unmarked point.
    latest: Cell<Option<(u64, u64)>>,
}

impl SoftState {
    /// Keeps the change tracking and the metric alive, whatever the command waits for. A failure
    /// only costs the next point a listing.
    async fn keep_alive(&self, finder: &NodeFinder<'_>) -> Result<(), String> {
        let client = BackupClient::connect(finder).await?;
        self.report(&client).await;
        let ask = async |request| client.attempt(request).await?;
        for (shard, changes) in (0..).zip(&self.changes) {
            if changes.is_tracking() {
                changes.poll(shard, ask).await?;
            }
        }
        Ok(())
    }

    async fn report(&self, client: &BackupClient) {
        if let Some((cluster, time_ms)) = self.latest.get() {
            // If this fails, the metric stays too old, and never too new.
            let _ = client
                .attempt(BackupRequest::Report { cluster, time_ms })
                .await;
        }
    }
}

/// Makes one restore point after the other.
struct PointCreator<'a> {
    finder: &'a NodeFinder<'a>,
    repository: Repository,
    options: CreateOptions,
    soft_state: &'a SoftState,
    /// The index of the last point, until the next draft takes it.
    index: Option<PointIndex>,
    /// A capture stays here after a failure, so that the next attempt keeps its lines.
    capture: Option<PointCapture<'a>>,
}

impl<'a> PointCreator<'a> {
    async fn create_once(&mut self) -> Result<(), String> {
        let point = self.create().await.map_err(no_point)?;
        let is_sound = point
            .manifest
            .marks
            .iter()
            .all(|mark| *mark == PointMark::Empty);
        self.conclude(point).await?;
        match is_sound {
            true => Ok(()),
            false => Err("the point may lack data; 'cluster status' shows why".to_owned()),
        }
    }

    async fn serve(&mut self, interval: Duration) -> ! {
        self.options.retention.get_or_insert_default();
        let mut failures = 0;
        loop {
            let began = Instant::now();
            match self.create().await {
                Ok(point) => {
                    failures = 0;
                    // The sends run at least half of the time, however short the interval is.
                    let pause = Duration::from_millis(point.manifest.pause_ms);
                    if let Err(error) = self.conclude(point).await {
                        warn(&error);
                    }
                    sleep(interval.saturating_sub(began.elapsed()).max(pause)).await;
                }
                Err(reason) => {
                    print_error(&format!("error: {}", no_point(reason)));
                    let delay = Duration::from_secs(2_u64.saturating_pow(failures));
                    failures += 1;
                    if failures.is_multiple_of(DRAFT_FAILURES_MAX) {
                        self.capture = None;
                        self.soft_state
                            .changes
                            .iter()
                            .for_each(ChangeCollector::stop);
                    }
                    sleep(delay.min(RETRY_DELAY_MAX).min(interval)).await;
                }
            }
        }
    }

    async fn create(&mut self) -> Result<FinishedPoint, String> {
        let client = BackupClient::connect(self.finder).await?;
        let cluster = client.describe().await?;
        if !cluster.serves {
            let name = client.target().name();
            return Err(format!("{name} does not serve; 'cluster status' shows why"));
        }
        let mut capture = match self
            .capture
            .take()
            .filter(|capture| capture.belongs_to(&cluster))
        {
            Some(capture) => capture,
            None => self.begin(cluster).await?,
        };
        self.soft_state.report(&client).await;
        if let Err(reason) = capture.run(&client, &self.soft_state.open_pause).await {
            self.capture = Some(capture);
            return Err(reason);
        }
        let point = capture.finish().await?;
        if point.manifest.marks.is_empty() {
            let latest = (point.manifest.cluster, point.manifest.time_ms);
            self.soft_state.latest.set(Some(latest));
            self.soft_state.report(&client).await;
        }
        Ok(point)
    }

    async fn begin(&mut self, cluster: ClusterDescription) -> Result<PointCapture<'a>, String> {
        let repository = self.repository.clone();
        let index = self.index.take();
        let is_full = self.options.is_full;
        let begin =
            move || PointDraft::begin(&repository, index, cluster.cluster, now_ms(), is_full);
        let mut draft = run_blocking(begin).await?;
        draft.take_warnings().iter().for_each(|text| warn(text));
        let latest = Some(cluster.cluster).zip(draft.latest_unmarked_ms());
        self.soft_state.latest.set(latest);
        Ok(PointCapture::new(draft, cluster, &self.soft_state.changes))
    }

    /// Prints a point, keeps its index, and applies the retention.
    async fn conclude(&mut self, point: FinishedPoint) -> Result<(), String> {
        point.warnings.iter().for_each(|text| warn(text));
        print_point(&point.manifest);
        self.index = Some(point.index);
        self.options.is_full = false;
        if let Some(policy) = self.options.retention {
            let repository = self.repository.clone();
            let expire = move || repository.expire(&point.catalog, point.manifest.cluster, policy);
            let expired = run_blocking(expire).await;
            expired.map_err(|error| format!("the point is made, but old ones remain: {error}"))?;
        }
        Ok(())
    }
}

fn no_point(reason: String) -> String {
    format!("no restore point was made: {reason}")
}

fn print_point(point: &PointManifest) {
    let mut line = format!(
        "created {}: level {}, actors {}, changed {}, removed {}, uploaded {}, pause {} ms",
        point.id,
        point.level,
        point.actors,
        point.changed,
        point.removed,
        bytes(point.bytes()),
        point.pause_ms
    );
    if !point.marks.is_empty() {
        let marks = point.mark_names();
        line += &format!(", marked {marks}");
        warn(&format!(
            "the point is marked {marks}, so a restore takes it only with --point"
        ));
    }
    // A service goes on when the reader of its output is gone.
    let _ = print(&[line]);
}
