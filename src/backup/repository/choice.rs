//! Finds the point that a user means. A point with a missing file is chosen like any other, and
//! then fails: only the user decides to go further back.

use std::sync::Arc;

use super::catalog::Catalog;
use super::manifest::{PointManifest, format_time, time_of_id};

pub(crate) const NO_POINT: &str = "the repository has no restore point; name it exactly as for \
    'backup create', not a directory in it or the remote behind its encryption";
const OTHER_POINTS: &str = "see 'backup list', and choose a point with --point";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PointChoice {
    /// The newest point without a mark.
    Latest,
    /// The last point without a mark at or before this time, in milliseconds since 1970.
    At(u64),
    /// The point whose id has this time. A point is begun before its own time. Without such a
    /// point, this is `At`.
    Begun(u64),
    Id(String),
}

pub(crate) struct ChosenPoint {
    pub(crate) manifest: Arc<PointManifest>,
    pub(crate) warnings: Vec<String>,
    /// Whether a newer point was skipped because its manifest is damaged.
    pub(crate) skips_damage: bool,
}

impl Catalog {
    pub(crate) fn choose(&self, choice: &PointChoice) -> Result<ChosenPoint, String> {
        let at_ms = match choice {
            PointChoice::Id(id) => return self.choose_id(id),
            PointChoice::Begun(at_ms) => {
                let mut points = self.points.iter();
                return match points.find(|point| time_of_id(&point.id) == Some(*at_ms)) {
                    Some(point) => self.choose_id(&point.id),
                    None => self.choose(&PointChoice::At(*at_ms)),
                };
            }
            PointChoice::At(at_ms) => Some(*at_ms),
            PointChoice::Latest => None,
        };
        let chosen = self.unmarked_at(at_ms)?;
        let later = chosen.map_or(0, |point| point.time_ms)..=at_ms.unwrap_or(u64::MAX);
        let unreadable = self.unreadable.iter();
        let mut warnings = Vec::new();
        for point in
            unreadable.filter(|point| time_of_id(&point.id).is_some_and(|ms| later.contains(&ms)))
        {
            if chosen.is_none() || point.is_later {
                return Err(format!("{}; {OTHER_POINTS}", point.reason));
            }
            warnings.push(format!("a newer point is skipped: {}", point.reason));
        }
        let skips_damage = !warnings.is_empty();
        let manifest = chosen.cloned().ok_or_else(|| match at_ms {
            _ if self.points.is_empty() => NO_POINT.to_owned(),
            Some(at_ms) => format!(
                "no restore point without a mark is from {} or earlier; {OTHER_POINTS}",
                format_time(at_ms)
            ),
            None => format!("all restore points are marked; {OTHER_POINTS}"),
        })?;
        let marked = self.points.iter().filter(|point| !point.marks.is_empty());
        let skipped = marked.filter(|point| later.contains(&point.time_ms));
        if let Some(point) = skipped.max_by_key(|point| point.time_ms) {
            let marks = point.mark_names();
            warnings.push(format!(
                "newer points are skipped because they are marked; to use the last one ({marks}), \
                 give --point {}",
                point.id
            ));
        }
        Ok(ChosenPoint {
            manifest,
            warnings,
            skips_damage,
        })
    }

    fn choose_id(&self, id: &str) -> Result<ChosenPoint, String> {
        if let Some(point) = self.points.iter().find(|point| point.id == id) {
            let warning = format!(
                "the point {id} is marked ({}), so actors may be missing or outdated",
                point.mark_names()
            );
            return Ok(ChosenPoint {
                manifest: point.clone(),
                warnings: Vec::from_iter((!point.marks.is_empty()).then_some(warning)),
                skips_damage: false,
            });
        }
        Err(match self.unreadable.iter().find(|point| point.id == id) {
            Some(point) => format!("{}; {OTHER_POINTS}", point.reason),
            None => format!("the repository has no restore point '{id}'; {OTHER_POINTS}"),
        })
    }

    /// Fails if the points of several clusters could be meant.
    fn unmarked_at(&self, at_ms: Option<u64>) -> Result<Option<&Arc<PointManifest>>, String> {
        let unmarked = Vec::from_iter(self.points.iter().filter(|point| point.marks.is_empty()));
        let clusters = unmarked.chunk_by(|a, b| a.cluster == b.cluster);
        let mut candidates = Vec::from_iter(clusters.filter_map(|points| {
            let span = points.first()?.time_ms..=points.last()?.time_ms;
            let candidate = match at_ms {
                Some(at_ms) => {
                    let earlier = points.iter().filter(|point| point.time_ms <= at_ms);
                    earlier.max_by_key(|point| point.time_ms)
                }
                None => points.last(),
            };
            Some((*candidate?, span))
        }));
        candidates.sort_by_key(|(point, _)| point.time_ms);
        let Some((chosen, span)) = candidates.pop() else {
            return Ok(None);
        };
        // Release 0.2.19 has backed up an empty cluster after the loss of all disks, unasked.
        let is_doubtful = at_ms.is_none() && !chosen.is_successor;
        candidates.retain(|(_, other)| is_doubtful || other.end() >= span.start());
        if candidates.is_empty() {
            return Ok(Some(chosen));
        }
        let points = candidates.iter().map(|(point, _)| *point).chain([chosen]);
        let options = Vec::from_iter(points.map(|point| {
            let time = format_time(point.time_ms);
            format!(
                "--point {} (cluster {:016x}, {time}, actors: {})",
                point.id, point.cluster, point.actors
            )
        }));
        Err(format!(
            "the repository has points of several clusters; choose {}",
            options.join(", or ")
        ))
    }
}
