//! The actions of a restore for all its keys, and their listing.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::admin::requests::backup::Key;
use serde::Serialize;

use super::decision::{FoundContent, FoundRecord, ListingReason, RestoreAction, RestoreContext};
use super::options::{NewerActors, RestoreOptions, RestoreScope};
use super::survey::ClusterSurvey;
use crate::backup::progress::counted_actors;
use crate::backup::repository::PointIndex;
use crate::node::admin::text::output::print_result;
use crate::protocol::types::is_page;
use crate::untyped::json;

/// One step for each key of the point or of the cluster that a restore concerns.
pub(super) struct RestorePlan<'a> {
    pub(super) steps: BTreeMap<&'a Key, RestoreStep<'a>>,
}

/// Its JSON is a line of a listing, so the field names must not change.
#[derive(Serialize)]
pub(super) struct RestoreStep<'a> {
    #[serde(rename = "type")]
    pub(super) actor_type: &'a str,
    pub(super) key: &'a str,
    pub(super) action: RestoreAction,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<ListingReason>,
}

impl<'a> RestorePlan<'a> {
    /// `proven` has the keys of which the survivors of a loss have the latest version.
    pub(super) fn new(
        index: &'a PointIndex,
        survey: &'a ClusterSurvey,
        options: &RestoreOptions,
        context: RestoreContext,
        proven: &BTreeSet<Key>,
    ) -> Self {
        let scope = &options.scope;
        let in_point = index
            .iter()
            .filter(|(key, entry)| scope.contains(key, Some(entry)));
        let in_point = in_point.map(|(key, _)| (key, index.type_name(key)));
        let in_cluster = survey
            .actors
            .iter()
            .map(|(key, actor)| (key, &*actor.actor_type));
        let mut steps = BTreeMap::new();
        for (key, actor_type) in in_cluster.chain(in_point) {
            let saved = index.get(key).map(|entry| entry.version);
            let found = survey.record(key);
            let (action, reason) = match context.exact(saved, found) {
                _ if *scope == RestoreScope::RecoverMerge && !is_page(key.kind()) => {
                    context.merge(saved, found, proven.contains(key))
                }
                action if !scope.is_partial() => (action, None),
                RestoreAction::Remove => {
                    let removes = options.newer == Some(NewerActors::Remove);
                    let action = if removes {
                        RestoreAction::Remove
                    } else {
                        RestoreAction::Keep
                    };
                    (
                        action,
                        found
                            .filter(FoundRecord::is_actor)
                            .map(|_| ListingReason::NotInPoint),
                    )
                }
                RestoreAction::Clear => continue,
                // Outside restore mode, the record may have changed since the survey.
                RestoreAction::Keep => (RestoreAction::Reimport, None),
                action => (action, None),
            };
            let step = RestoreStep {
                actor_type,
                key: key.name(),
                action,
                reason,
            };
            steps.insert(key, step);
        }
        let mut plan = Self { steps };
        if *scope == RestoreScope::RecoverMerge {
            plan.merge_pages(index, survey, context);
        }
        plan
    }

    pub(super) fn imports(&self, key: &Key) -> bool {
        self.steps
            .get(key)
            .is_some_and(|step| step.action.imports())
    }

    /// Whether the plan overwrites or removes a record.
    pub(super) fn takes_changes_back(&self) -> bool {
        self.count(RestoreAction::Overwrite) + self.count(RestoreAction::Remove) > 0
    }

    /// The choices that the plan needs and the options lack, each as a reason with its advice.
    pub(super) fn open_choices(&self, options: &RestoreOptions) -> Vec<String> {
        let mut choices = Vec::new();
        if self.takes_changes_back() && !options.replaces {
            choices.push(format!(
                "the restore would take changes back ({}); --dry-run lists them, and --replace \
                 allows that",
                self.counts()
            ));
        }
        let mut newer = self
            .steps
            .values()
            .filter(|step| step.reason == Some(ListingReason::NotInPoint));
        if let Some(first) = newer
            .next()
            .filter(|_| options.scope.is_range() && options.newer.is_none())
        {
            choices.push(format!(
                "the point lacks {}, such as one of the type {}, which the restored actors may not \
                 know; add --remove-newer to delete them, or --keep-newer; --dry-run lists them",
                counted_actors(1 + newer.count() as u64),
                first.actor_type
            ));
        }
        choices
    }

    /// The numbers of actors and pages, for a message.
    pub(super) fn counts(&self) -> String {
        format!(
            "created {}, overwritten {}, removed {}, unchanged {}",
            self.count(RestoreAction::Create),
            self.count(RestoreAction::Overwrite),
            self.count(RestoreAction::Remove),
            self.count(RestoreAction::Keep) + self.count(RestoreAction::Reimport)
        )
    }

    /// Prints the steps that have a reason. A dry run also prints all changes.
    pub(super) fn print(&self, options: &RestoreOptions) -> Result<(), String> {
        use RestoreAction::{Create, Overwrite, Remove};
        // The pages come last, since few readers want them.
        let mut steps: Vec<_> = self.steps.iter().collect();
        steps.sort_by_key(|(key, _)| is_page(key.kind()));
        for (_, step) in steps {
            let is_change = matches!(step.action, Create | Overwrite | Remove);
            if step.reason.is_some() || options.is_dry_run && is_change {
                let line = json::line(step).expect("a step is serializable");
                print_result(&[line])?;
            }
        }
        Ok(())
    }

    fn count(&self, action: RestoreAction) -> usize {
        self.steps
            .values()
            .filter(|step| step.action == action)
            .count()
    }

    /// Lets each page follow its actor. An imported actor gets the pages of the point. A kept actor
    /// keeps those of its history, and gets the lost ones from the point. No other page remains.
    fn merge_pages(&mut self, index: &PointIndex, survey: &ClusterSurvey, context: RestoreContext) {
        let has_survived = |page: &Key| {
            survey.record(page).is_some_and(|found| {
                matches!(found.content, FoundContent::Equal | FoundContent::Different)
                    && !context.has_touched(found)
            })
        };
        let mut kept = BTreeSet::new();
        let mut imported = BTreeSet::new();
        for (page, entry) in index.iter() {
            if entry
                .actor
                .as_ref()
                .is_some_and(|actor| self.imports(actor))
            {
                imported.insert(page);
            }
        }
        for (key, step) in &mut self.steps {
            let survivor = survey.actors.get(key).filter(|_| !step.action.imports());
            for (page, loss) in survivor.iter().flat_map(|actor| &actor.pages) {
                if has_survived(page) {
                    kept.insert(page);
                } else if index.get(page).is_some() {
                    imported.insert(page);
                } else if *loss == Some(ListingReason::RowsLost) {
                    // Unlike the other reasons of a kept actor, this one always needs an operator.
                    step.reason = *loss;
                } else {
                    step.reason = step.reason.or(*loss);
                }
            }
        }
        for (page, step) in self.steps.iter_mut().filter(|(key, _)| is_page(key.kind())) {
            if kept.contains(page) {
                step.action = RestoreAction::Keep;
            } else if !imported.contains(page) {
                step.action = context.exact(None, survey.record(page));
            }
        }
    }
}
