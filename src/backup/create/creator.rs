//! Makes one restore point after the other, and expires the old ones.

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use super::capture::PointCapture;
use super::changes::ChangeCollector;
use super::pause::CapturePause;
use super::report::{RepositoryHealth, RepositoryReporter};
use crate::backup::client::BackupClient;
use crate::backup::expiry::{change_retention, print_expiry};
use crate::backup::repository::{
    FinishedPoint, NotAdmitted, PointDraft, PointIndex, PointManifest, PointMark, Repository,
    RepositoryWriter, RetentionChange,
};
use crate::node::admin::finder::NodeFinder;
use crate::node::admin::requests::backup::{ClusterDescription, SHARDS};
use crate::node::admin::text::output::{print, print_error, warn};
use crate::node::admin::text::units::bytes;
use crate::protocol::load::RepositoryProblem;
use crate::util::blocking::run_blocking;
use crate::util::clock::now_ms;
use crate::util::sync::lock;

/// The state that the nodes keep for this command.
pub(super) struct SoftState {
    pub(super) changes: [ChangeCollector; SHARDS],
    pub(super) open_pause: Cell<Option<CapturePause>>,
    pub(super) reporter: RepositoryReporter,
}

/// The options that apply until a point has succeeded.
#[derive(Clone, Copy, Default)]
pub(crate) struct FirstPoint {
    pub(crate) is_full: bool,
    pub(crate) begins_anew: bool,
    pub(crate) retention: RetentionChange,
}

pub(super) struct PointCreator<'a> {
    finder: &'a NodeFinder<'a>,
    repository: Repository,
    writer: Arc<Mutex<RepositoryWriter>>,
    first: FirstPoint,
    /// The options of the command, for a repository that has lost its retention.
    retention: RetentionChange,
    expires: bool,
    soft_state: &'a SoftState,
    /// The cluster of the last attempt that has reached one.
    cluster: Option<ClusterDescription>,
    /// The index of the last point, until the next draft takes it.
    index: Option<PointIndex>,
    /// A capture stays here after a failure, so that the next attempt keeps its lines.
    capture: Option<PointCapture<'a>>,
}

impl<'a> PointCreator<'a> {
    pub(super) fn new(
        finder: &'a NodeFinder<'a>,
        repository: Repository,
        first: FirstPoint,
        is_service: bool,
        soft_state: &'a SoftState,
    ) -> Self {
        Self {
            finder,
            writer: Arc::new(Mutex::new(RepositoryWriter::new(repository.clone()))),
            repository,
            first,
            retention: first.retention,
            expires: is_service || first.retention != RetentionChange::default(),
            soft_state,
            cluster: None,
            index: None,
            capture: None,
        }
    }

    /// Makes a point, and prints it.
    pub(super) async fn create(&mut self) -> Result<Arc<PointManifest>, String> {
        let client = BackupClient::connect(self.finder).await?;
        let cluster = client.describe().await?;
        if !cluster.serves {
            let name = client.target().name();
            return Err(format!("{name} does not serve; 'cluster status' shows why"));
        }
        self.cluster = Some(cluster.clone());
        let mut health = self.admit(&client, &cluster).await?;
        let mut capture = match self
            .capture
            .take()
            .filter(|capture| capture.belongs_to(&cluster))
        {
            Some(capture) => capture,
            None => self.begin(cluster).await?,
        };
        if let Err(reason) = capture.run(&client, &self.soft_state.open_pause).await {
            self.capture = Some(capture);
            return Err(reason);
        }
        let FinishedPoint {
            manifest,
            index,
            warnings,
        } = capture.finish(Arc::clone(&self.writer)).await?;
        (self.index, self.first) = (Some(index), FirstPoint::default());
        health.id = Some(lock(&self.writer).id());
        health.problem = may_lack_data(&manifest).then_some(RepositoryProblem::Marked);
        if manifest.marks.is_empty() {
            health.point_ms = Some(manifest.time_ms);
        }
        self.soft_state.reporter.report(&client, health).await;
        warnings.iter().for_each(|text| warn(text));
        print_point(&manifest);
        Ok(manifest)
    }

    /// Expires the points that a new one has made needless, and tells other commands.
    pub(super) async fn conclude(&self, point: &PointManifest) -> Result<(), String> {
        let (cluster, expires) = (point.cluster, self.expires);
        let concluded = self.with_writer(move |writer| {
            let expired = expires.then(|| writer.expire(cluster, now_ms(), &mut print_expiry));
            writer.announce().and(expired.unwrap_or(Ok(())))
        });
        concluded
            .await
            .map_err(|error| format!("the point is made, but old ones may remain: {error}"))
    }

    /// Forgets the draft and the collected changes.
    pub(super) fn discard_capture(&mut self) {
        self.capture = None;
        self.soft_state
            .changes
            .iter()
            .for_each(ChangeCollector::stop);
    }

    /// Tells the cluster that the attempts keep failing, unless it knows a more exact problem.
    pub(super) async fn report_failures(&self) {
        let (Some(cluster), reporter) = (&self.cluster, &self.soft_state.reporter) else {
            return;
        };
        let mut health = reporter.health_for(cluster);
        if matches!(health.problem, None | Some(RepositoryProblem::Marked)) {
            health.problem = Some(RepositoryProblem::Failing);
        }
        if let Ok(client) = BackupClient::connect(self.finder).await {
            reporter.report(&client, health).await;
        }
    }

    /// Checks that the cluster may write to the repository, and reports what it has there.
    async fn admit(
        &self,
        client: &BackupClient,
        cluster: &ClusterDescription,
    ) -> Result<RepositoryHealth, String> {
        let (reporter, repository) = (&self.soft_state.reporter, &self.repository);
        let applicant = reporter.applicant(cluster, self.first.begins_anew);
        let mut health = reporter.health_for(cluster);
        let anew = format!("run 'backup create {repository} --begin-anew' once");
        let (problem, reason) = match self
            .with_writer(move |writer| writer.admit(&applicant))
            .await
        {
            Err(NotAdmitted::Failed(reason)) => return Err(reason),
            Err(NotAdmitted::Gone) => (
                RepositoryProblem::Gone,
                format!(
                    "the points of this cluster in {repository} are gone; mount or repair that \
                     repository; if it is lost, {anew}"
                ),
            ),
            Err(NotAdmitted::OtherCluster(other)) => (
                RepositoryProblem::OtherCluster,
                format!(
                    "{repository} has the points of the cluster {other:016x}, and this is the \
                     cluster {:016x}; if it has lost its actors, stop the clients, and run \
                     'backup restore {repository}'; otherwise use another repository, or {anew}",
                    cluster.cluster
                ),
            ),
            Ok(()) => {
                let (id, catalog) = {
                    let writer = lock(&self.writer);
                    (writer.id(), writer.catalog())
                };
                let latest = catalog.latest_unmarked(cluster.cluster);
                health.point_ms = latest.map(|point| point.time_ms);
                health.problem.take_if(|problem| is_refusal(*problem));
                if catalog.newest_first(cluster.cluster).next().is_some() {
                    health.id = Some(id);
                    reporter.report(client, health).await;
                }
                return Ok(health);
            }
        };
        (health.point_ms, health.problem) = (None, Some(problem));
        reporter.report(client, health).await;
        Err(reason)
    }

    async fn begin(&mut self, cluster: ClusterDescription) -> Result<PointCapture<'a>, String> {
        let (index, first, expires) = (self.index.take(), self.first, self.expires);
        let (cluster_id, location) = (cluster.cluster, self.repository.to_string());
        let of_command = self.retention;
        let begun = self.with_writer(move |writer| {
            let is_new = writer.is_new();
            let wanted = match writer.stored_retention() {
                Some(_) => first.retention,
                None => of_command,
            };
            let change = writer.sparing_other_clusters(wanted, cluster_id, now_ms());
            if change != wanted {
                warn(
                    "the retention is not shortened, since another cluster has recent points in \
                     this repository; to shorten it for both, use 'backup expire'",
                );
            }
            let notice = expires.then(|| change_retention(writer, change));
            // The expiry comes before the first write, which a full repository would refuse.
            if expires {
                writer.expire(cluster_id, now_ms(), &mut print_expiry)?;
            }
            writer.store_settings()?;
            if is_new {
                print_error(&format!("beginning a new repository in {location}"));
            }
            notice.flatten().inspect(|notice| print_error(notice));
            PointDraft::begin(writer, index, cluster_id, now_ms(), first.is_full)
        });
        let mut draft = begun.await?;
        draft.take_warnings().iter().for_each(|text| warn(text));
        Ok(PointCapture::new(draft, cluster, &self.soft_state.changes))
    }

    fn with_writer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut RepositoryWriter) -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        let writer = Arc::clone(&self.writer);
        run_blocking(move || work(&mut lock(&writer)))
    }
}

pub(super) fn may_lack_data(point: &PointManifest) -> bool {
    point.marks.iter().any(|mark| *mark != PointMark::Empty)
}

fn is_refusal(problem: RepositoryProblem) -> bool {
    matches!(
        problem,
        RepositoryProblem::Gone | RepositoryProblem::OtherCluster
    )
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
