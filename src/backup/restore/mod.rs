//! `backup restore`, `backup recover` and `backup abort`.
//!
//! ```text
//!   survey ─▶ verify ─┬─▶ begin restore mode ─▶ survey ─▶ list ─▶ import ─▶ resume ─▶ end the mode
//!                     └─▶ a partial restore: ───────────▶ list ─▶ import ─▶ resume
//! ```
//!
//! - *Nothing changes before all files are verified.* The first survey also runs while the cluster
//!   serves, so the second one fetches only the records that have changed since.
//! - *A whole restore keeps sends exactly once.* Each outbox and each high-water mark becomes that
//!   of the point, or is removed. A receiver keeps its floor. That only renumbers the sends for
//!   which it has no mark, and the point has no effect of those.
//! - *A repetition is safe.* The command stores no progress. A kept record is never activated, so
//!   the generation of a record shows whether an interrupted run has touched it.
//!
//! A whole restore clears the call ids, so that a call that was taken back can be repeated. A
//! partial one keeps them. There, a deletion under way can still reach a restored page, as when a
//! timer keeps editing a table. The table then reports a lost page, until a repetition.
//!
//! | file | job |
//! | --- | --- |
//! | `options.rs` | the options |
//! | `origin.rs` | the rules for a point of another cluster |
//! | `survey.rs` | compares the cluster with the point |
//! | `decision.rs` | the action for one key |
//! | `plan.rs` | the actions for all keys, and their listing |
//! | `apply.rs` | verifies the point, and carries out a plan |
//! | `mode.rs` | begins and ends restore mode |

mod apply;
mod decision;
mod mode;
mod options;
mod origin;
mod plan;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crate::node::admin::requests::backup::{ClusterDescription, Key};
use crate::saved::FENCED;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use super::client::BackupClient;
use super::import::Importer;
use super::offline;
use super::progress::counted_actors;
use super::repository::{
    PointChoice, PointManifest, PointReader, Repository, end_transfers, format_time,
};
use super::selection::NO_SUCH_ACTOR;
use crate::host::signals::Signals;
use crate::node::admin::text::output::{print, print_error, print_result, warn};
use crate::util::blocking::run_blocking;

use decision::{ListingReason, RestoreContext};
pub(crate) use options::{NewerActors, RestoreOptions, RestoreScope};
use plan::RestorePlan;
use survey::ClusterSurvey;

const SERVING_POLL_INTERVAL: Duration = Duration::from_millis(500);

const UNAVAILABLE: &str = "some actors are unavailable, since nodes are missing; start those, or \
    use 'backup recover' if their stores are lost";
const NOTHING_LOST: &str = "the cluster has lost nothing since this point; choose a point before \
    the loss with --at, or go back to this one with 'backup restore --replace'";
const UNFINISHED: &str = "the cluster is in restore mode; repeat the command that began it, or \
    end the mode with 'backup abort'";
/// How long a failed restore waits to learn whether the cluster is still in restore mode.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

const INTERRUPTED: &str = "the restore was interrupted, and may have left the cluster in restore \
    mode, or actors paused; repeat the command with the same --point, and --replace if it asks \
    for that; or keep the actors as they are with 'backup abort' and, unless this cluster is a \
    copy, 'cluster resume-import'";
const SENDS_IN_DOUBT: &str = "sends between the restored actors and others may be lost or \
    repeated; only a whole restore keeps them exactly once";

/// One run of the command.
struct PointRestore<'a> {
    client: &'a BackupClient,
    options: RestoreOptions,
    point: Arc<PointManifest>,
    reader: Arc<PointReader>,
    survey: ClusterSurvey,
    /// The keys that were available during an outage, so that their records are the latest.
    proven: BTreeSet<Key>,
}

/// The end of a restore.
struct RestoreResult {
    counts: String,
    /// Says that work is held.
    notice: Option<String>,
}

/// Runs `backup restore` or `backup recover`.
pub(super) async fn run(
    client: &BackupClient,
    repository: Repository,
    choice: PointChoice,
    options: RestoreOptions,
) -> Result<(), String> {
    exit_at_signal((!options.is_dry_run).then_some(INTERRUPTED))
        .map_err(|error| unchanged(format!("cannot handle signals: {error}")))?;
    let opened = run_blocking(move || offline::open(&repository, &choice)).await;
    let (chosen, reader) = opened.map_err(unchanged)?;
    let point = chosen.manifest;
    print_error(&format!(
        "using point {} of {}",
        point.id,
        format_time(point.time_ms)
    ));
    origin::check_named(&point, &options).map_err(unchanged)?;
    let mut restore = PointRestore {
        client,
        options,
        point,
        reader: Arc::new(reader),
        survey: ClusterSurvey::default(),
        proven: BTreeSet::new(),
    };
    let before = client.describe().await.map_err(unchanged)?;
    let prepared = restore.prepare(&before).await;
    let cluster = prepared.map_err(|reason| match before.restoring_since {
        Some(_) => format!("{}; {UNFINISHED}", unchanged(reason)),
        None => unchanged(reason),
    })?;
    if restore.options.is_dry_run {
        let plan = restore.plan(&cluster)?;
        print_error(&format!(
            "dry run, which changes nothing: {}",
            plan.counts()
        ));
        restore
            .open_choices(&plan, &cluster)
            .iter()
            .for_each(|choice| warn(choice));
        return plan.print(&restore.options);
    }
    let RestoreResult { counts, notice } = match restore.options.scope.is_partial() {
        true => restore.run_partial(&cluster).await?,
        false => restore.run_in_mode(&cluster).await?,
    };
    let done = format!("restored from {}: {counts}", restore.point.id);
    let scope = &restore.options.scope;
    // The standard output of these has only the list.
    if scope.is_range() || *scope == RestoreScope::RecoverMerge {
        print_error(&done);
    } else {
        _ = print(&[done]);
    }
    notice.inspect(|notice| warn(notice));
    Ok(())
}

/// Lets a signal end the process with advice. That needs a thread of its own, since the command
/// blocks while nobody reads its list.
fn exit_at_signal(advice: Option<&'static str>) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let mut signals = {
        let _context = runtime.enter();
        Signals::new()?
    };
    thread::Builder::new().spawn(move || {
        let signal = runtime.block_on(signals.any());
        end_transfers();
        advice.inspect(|advice| print_error(advice));
        std::process::exit(signal.code());
    })?;
    Ok(())
}

/// Runs `backup abort`.
pub(super) async fn abort(client: &BackupClient) -> Result<(), String> {
    let cluster = client.describe().await?;
    let done = if cluster.restoring_since.is_none() {
        if !cluster.serves {
            return Err(format!(
                "nothing was changed: {} does not serve, and so cannot tell whether the cluster is \
                 in restore mode; 'cluster status' shows why",
                client.target().name()
            ));
        }
        "the cluster is not in restore mode"
    } else {
        mode::end(client, None, false).await?;
        warn(
            "some actors may be restored and others not, and those that a recovery has not reached \
             may be lost; new points will have this mixture, so restore again with the same \
             --point; unless this cluster is a copy, 'cluster resume-import' keeps this state",
        );
        "restore mode has ended"
    };
    print_result(&[done.to_owned()])
}

impl PointRestore<'_> {
    /// Makes all checks that need no restore mode.
    async fn prepare(
        &mut self,
        cluster: &ClusterDescription,
    ) -> Result<ClusterDescription, String> {
        let scope = self.options.scope.clone();
        if scope.is_partial() && cluster.restoring_since.is_some() {
            return Err("a partial restore needs a cluster that serves".to_owned());
        } else if scope == RestoreScope::Whole && !cluster.missing.is_empty() {
            return Err(UNAVAILABLE.to_owned());
        }
        match scope.is_recovery() {
            true => self.survey_before_recovery(cluster).await?,
            false => {
                self.update_survey().await?;
                // An unavailable actor may be a newer one.
                let must_see_all =
                    scope.is_range() && self.options.newer != Some(NewerActors::Keep);
                if must_see_all && self.survey.is_incomplete {
                    return Err(UNAVAILABLE.to_owned());
                }
                self.plan(cluster)?;
            }
        }
        apply::verify(
            self.client.target(),
            &self.reader,
            &self.survey,
            &self.options,
        )
        .await?;
        self.client.describe().await
    }

    /// Surveys the actors that a majority still serves. Just after a loss, the survivors may serve
    /// until their leases end.
    async fn survey_before_recovery(&mut self, before: &ClusterDescription) -> Result<(), String> {
        let client = self.client;
        let suspended = async {
            while client.describe().await?.serves {
                sleep(SERVING_POLL_INTERVAL).await;
            }
            Ok::<_, String>(())
        };
        let is_surveyed = before.serves
            && tokio::select! {
                surveyed = self.update_survey() => surveyed.map(|()| true)?,
                ended = suspended => ended.map(|()| false)?,
            };
        if !is_surveyed {
            self.survey = ClusterSurvey::default();
            self.survey.is_incomplete = true;
            return origin::refusal(&self.point, before, &self.options).map_or(Ok(()), Err);
        }
        // The scan of an outage lists only the keys with a proof, unless the outage has changed.
        let mut available = BTreeSet::new();
        if self.survey.is_incomplete && !before.missing.is_empty() {
            let index = self.reader.index();
            available = self.survey.available_keys(client, index).await?;
        }
        let cluster = client.describe().await?;
        if cluster.missing == before.missing {
            self.proven = available;
        }
        // If an interrupted run has left the mode on, this one goes on to end it.
        if self.is_needless_recovery(&cluster) && cluster.restoring_since.is_some() {
            return Ok(());
        }
        self.plan(&cluster).map(drop)
    }

    async fn run_partial(&self, cluster: &ClusterDescription) -> Result<RestoreResult, String> {
        let plan = self.plan(cluster).map_err(unchanged)?;
        plan.print(&self.options).map_err(unchanged)?;
        warn(SENDS_IN_DOUBT);
        let applied = async {
            origin::announce(self.client, &self.point, cluster).await?;
            let (target, reader) = (self.client.target(), &self.reader);
            let mut importer = apply::apply(target, reader, &plan, &self.options, None).await?;
            self.handle_latecomers(&mut importer)
                .await
                .map(|()| importer)
        };
        let mut importer = applied.await.map_err(|reason| {
            format!(
                "the restore is unfinished: {reason}; the restored actors stay paused; fix that, \
                 and repeat the command with --point {} --replace",
                self.point.id
            )
        })?;
        let ended = origin::end_pause(self.client, &mut importer, (&self.point, cluster), true);
        let notice = ended.await.map_err(|reason| {
            format!(
                "the actors are restored, but some may stay paused: {reason}; fix that, and repeat \
                 the command with --point {} --replace",
                self.point.id
            )
        })?;
        let counts = plan.counts();
        Ok(RestoreResult { counts, notice })
    }

    /// Looks for the actors that calls, timers or jobs have created during a partial restore.
    async fn handle_latecomers(&self, importer: &mut Importer<'_>) -> Result<(), String> {
        let (scope, index) = (&self.options.scope, self.reader.index());
        if !scope.is_range() || self.options.newer == Some(NewerActors::Keep) {
            return Ok(());
        }
        let mut survey = ClusterSurvey::default();
        let is_newer = |key: &Key| index.get(key).is_none() && scope.contains(key, None);
        survey.update(self.client, index, is_newer).await?;
        let found = survey
            .actors
            .into_iter()
            .filter(|(_, actor)| actor.record.is_actor());
        let actors: Vec<_> = found
            .map(|(key, actor)| (actor.actor_type, key.name().to_owned()))
            .collect();
        let Some((actor_type, _)) = actors.first() else {
            return Ok(());
        };
        let count = counted_actors(actors.len() as u64);
        let appeared =
            format!("{count} appeared during the restore, such as one of the type {actor_type}");
        if self.options.newer.is_none() {
            return Err(format!(
                "{appeared}; stop their clients, and add --remove-newer or --keep-newer"
            ));
        }
        warn(&format!(
            "{appeared}; they are removed too, but their clients may create more"
        ));
        apply::remove(importer, &actors).await
    }

    async fn run_in_mode(&mut self, before: &ClusterDescription) -> Result<RestoreResult, String> {
        let client = self.client;
        let id = self.point.id.clone();
        let unfinished = |reason: String| {
            format!(
                "the restore is unfinished: {reason}; while 'alarm list' shows restore_mode, all \
                 calls fail; fix the cause and repeat the command with --point {id}, or see \
                 'help backup abort'"
            )
        };
        let is_recovery = self.options.scope.is_recovery();
        if is_recovery && !before.missing.is_empty() {
            print_error(&format!(
                "abandoning the stores of {}",
                before.missing.join(", ")
            ));
        }
        print_error("entering restore mode: all calls fail until this command has succeeded");
        let mut cluster = match mode::begin(client, is_recovery).await {
            Ok(cluster) => cluster,
            Err(reason) => {
                return Err(match client.describe().await {
                    Ok(now) if serves_clients(&now) => unchanged(reason),
                    Ok(_) | Err(_) => unfinished(reason),
                });
            }
        };
        // Without stores, the beginning of the mode has accepted the loss.
        cluster.lost_at = cluster.lost_at.max(before.lost_at);
        let epoch = Some(cluster.epoch);
        self.complete_survey().await.map_err(unfinished)?;
        // Clients may return if no actor is in doubt, and no command has changed one.
        let is_sound = || {
            let was_serving = serves_clients(before);
            let context = self.context(&cluster);
            let mut actors = self.survey.actors.values();
            (self.is_needless_recovery(&cluster) || !is_recovery && was_serving)
                && !actors.any(|actor| context.has_touched(actor.record))
        };
        let plan = match self.plan(&cluster) {
            Err(reason) if is_sound() => {
                mode::end(client, epoch, false).await.map_err(unfinished)?;
                return Err(unchanged(reason));
            }
            plan => plan.map_err(unfinished)?,
        };
        let steps = async {
            plan.print(&self.options)?;
            if self.options.scope == RestoreScope::RecoverMerge {
                warn_of_merge(&plan, &id);
            }
            origin::announce(client, &self.point, &cluster).await?;
            let mut importer =
                apply::apply(client.target(), &self.reader, &plan, &self.options, epoch).await?;
            origin::end_pause(client, &mut importer, (&self.point, &cluster), false).await
        };
        let (reason, was_ending) = match steps.await {
            Err(reason) => (reason, false),
            Ok(notice) => match mode::end(client, epoch, is_recovery).await {
                Ok(()) => {
                    return Ok(RestoreResult {
                        counts: plan.counts(),
                        notice,
                    });
                }
                Err(reason) => (reason, true),
            },
        };
        // A command that was frozen may have lost its connection before it met the fence.
        Err(match timeout(DESCRIBE_TIMEOUT, client.describe()).await {
            Ok(Ok(now))
                if now.restore_taken_at > cluster.epoch || !was_ending && serves_clients(&now) =>
            {
                format!("{FENCED}; a repetition of this one would undo its result")
            }
            Ok(_) | Err(_) => unfinished(reason),
        })
    }

    /// Repeats the survey in restore mode, where it must be complete.
    async fn complete_survey(&mut self) -> Result<(), String> {
        self.update_survey().await?;
        // A record that was only unavailable must not count as damaged.
        if !self.survey.unread_hashes().is_empty() {
            self.update_survey().await?;
        }
        match self.survey.is_incomplete {
            true => Err(UNAVAILABLE.to_owned()),
            false => Ok(()),
        }
    }

    async fn update_survey(&mut self) -> Result<(), String> {
        let index = self.reader.index();
        let concerns = |key: &Key| self.options.scope.contains(key, index.get(key));
        self.survey.update(self.client, index, concerns).await
    }

    fn context(&self, cluster: &ClusterDescription) -> RestoreContext {
        // A cluster without stores forgets an accepted loss, so a recovery takes the user's word.
        let has_lost = cluster.lost_at != self.point.lost_at
            || cluster.has_possible_loss
            || self.options.scope.is_recovery() && !cluster.has_stores;
        let lost_at = match cluster.lost_at {
            0 => u64::MAX,
            epoch => epoch,
        };
        RestoreContext {
            is_same_cluster: cluster.cluster == self.point.cluster,
            lost_at: has_lost.then_some(lost_at),
            restoring_since: cluster.restoring_since,
        }
    }

    fn is_needless_recovery(&self, cluster: &ClusterDescription) -> bool {
        self.options.scope.is_recovery() && self.context(cluster).is_intact()
    }

    /// The plan for the latest survey, or why the command refuses it.
    fn plan(&self, cluster: &ClusterDescription) -> Result<RestorePlan<'_>, String> {
        if self.is_needless_recovery(cluster) {
            return Err(NOTHING_LOST.to_owned());
        }
        let scope = &self.options.scope;
        let plan = RestorePlan::new(
            self.reader.index(),
            &self.survey,
            &self.options,
            self.context(cluster),
            &self.proven,
        );
        if scope.is_partial() && !plan.steps.values().any(|step| step.action.imports()) {
            plan.print(&self.options)?;
            return Err(NO_SUCH_ACTOR.to_owned());
        }
        let choices = self.open_choices(&plan, cluster);
        if choices.is_empty() || self.options.is_dry_run {
            return Ok(plan);
        }
        Err(choices.join("; also, "))
    }

    /// The reasons why the plan needs further options.
    fn open_choices(&self, plan: &RestorePlan<'_>, cluster: &ClusterDescription) -> Vec<String> {
        let context = self.context(cluster);
        let mut records = self.survey.actors.values().map(|actor| actor.record);
        // A merge would mix the actors of both clusters, even where it overwrites none.
        let mixes = self.options.scope.is_recovery()
            && (self.survey.is_incomplete
                || records.any(|record| record.is_actor() && !context.has_touched(record)));
        let refusal = origin::refusal(&self.point, cluster, &self.options);
        let refusal = refusal.filter(|_| mixes || plan.takes_changes_back());
        refusal
            .into_iter()
            .chain(plan.open_choices(&self.options))
            .collect()
    }
}

fn warn_of_merge(plan: &RestorePlan<'_>, point: &str) {
    let mut reasons = plan.steps.values().filter_map(|step| step.reason);
    warn(&format!(
        "the {} listed actors may have gone back or returned; actors that were created after the \
         point may be lost, and cannot be listed",
        reasons.clone().count()
    ));
    warn(SENDS_IN_DOUBT);
    if reasons.any(|reason| reason == ListingReason::UsedAfterLoss) {
        warn(&format!(
            "the actors with the reason used_after_loss are kept, but may have started from init \
             or from an older replica; check each, and if necessary run 'backup restore REPO \
             --point {point} --type TYPE --key KEY --replace'"
        ));
    }
}

/// Whether the cluster serves, and is not in restore mode.
fn serves_clients(cluster: &ClusterDescription) -> bool {
    cluster.serves && cluster.restoring_since.is_none()
}

fn unchanged(reason: String) -> String {
    format!("nothing was restored: {reason}")
}
