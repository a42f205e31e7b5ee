//! B1: a restore point equals an export made during its pause, on three shipped [`Engine`]s.
//!
//! A backup makes restore points of one key, while the events of a script happen in their order.
//! The copies of writes, and the messages of scans to and from the first home, arrive in any order,
//! twice, or never. All other messages and the views arrive at once: `data/` checks those rules.
//! `sim/backups.rs` has many keys and truncated pages.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, LazyLock};

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{
    Capture, ChangeCursor, Effect, Engine, Input, Msg, Page, Ran, Selection,
};
use statekeeper_protocol::placement::Placement;
use statekeeper_protocol::shard::requests;
use statekeeper_protocol::snapshot::is_tombstone;
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key};
use statekeeper_protocol::view::View;
use stateright::{Model, Property};

use crate::roster::{Place, member, place};
use crate::search::{Searchable, Situation, Size, applicable, check};

/// The node of the backup, which is second in the ranking of the key.
const SCANNER: Place = 0;
const HOME: Place = 1;
const THIRD: Place = 2;

/// The tracking ends after so many ticks without a request.
const IDLE_TICKS: usize = 3_000;

const EQUALS_EXPORT: &str = "a point equals an export made during its pause";

static KEY: LazyLock<Key> = LazyLock::new(|| {
    let placement = Placement::of(&first_view());
    let mut keys = (0..).map(|number| Key::new(ActorKind(1), format!("key{number}")));
    keys.find(|key| placement.ranked(key).map(place).eq([HOME, SCANNER, THIRD]))
        .expect("some key has that ranking")
});

/// The version and the snapshot of the actor in an export, if it exists.
type Line = Option<((Epoch, u64), Blob)>;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    owner: Place,
    script: &'static [Event],
    points: usize,
    /// How many messages may be duplicated or retransmitted.
    repeats: usize,
    planted: Planted,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Event {
    Write,
    Delete,
    Passivate,
    NextView,
    HomeCrashes,
    /// The home gets no request for so long that it drops its set.
    HomeForgets,
    AnotherBackupAsks,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Action {
    NextEvent,
    Pause,
    Deliver(usize),
    Duplicate(usize),
    Retransmit,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct InFlight {
    from: Place,
    to: Place,
    epoch: Epoch,
    msg: Msg,
}

impl InFlight {
    fn into_step(self) -> (Place, Input) {
        let Self { epoch, msg, .. } = self;
        let from = member(self.from).id;
        (self.to, Input::Message { from, epoch, msg })
    }
}

#[derive(Clone, Hash, Debug, Default)]
struct World {
    engines: Vec<Arc<Engine>>,
    has_home_crashed: bool,
    network: BTreeSet<InFlight>,
    events: usize,
    repeats: usize,
    /// The running scan of the backup, and its token.
    scan: Option<Capture>,
    token: u64,
    cursors: Vec<ChangeCursor>,
    line: Line,
    /// The lines that an export could have read since the pause began. None outside a pause.
    exportable: Option<BTreeSet<Line>>,
    points: Vec<Line>,
    has_lapsed: bool,
    has_wrong_point: bool,
}

impl World {
    /// Takes these steps, and all that follow at once.
    fn run(&mut self, steps: impl IntoIterator<Item = (Place, Input)>) {
        let mut steps = VecDeque::from_iter(steps);
        while let Some((node, input)) = steps.pop_front() {
            if node == HOME && self.has_home_crashed {
                continue;
            }
            let is_write = matches!(input, Input::Ran { .. });
            let mut effects = Vec::new();
            let engine = Arc::make_mut(&mut self.engines[node]);
            engine.handle(true, input, &mut effects);
            steps.extend(engine.is_repairing().then_some((node, Input::Repair)));
            self.observe();
            for effect in effects {
                steps.extend(self.carry_out(node, effect, is_write));
            }
        }
    }

    fn carry_out(&mut self, node: Place, effect: Effect, is_write: bool) -> Option<(Place, Input)> {
        let engine = &self.engines[node];
        let epoch = engine.epoch();
        let (to, msg) = match effect {
            Effect::Send { to, msg } => (place(&to), msg),
            Effect::Copy { to, key, .. } => {
                (place(&to), engine.copy_of(&key, &to)?.to_msg(key.clone()))
            }
            Effect::Run { key, gen_, request } => {
                let ran = Ran::Done {
                    reply: Blob::EMPTY,
                    data: Some(request.call().into()),
                };
                return Some((node, Input::Ran { key, gen_, ran }));
            }
            Effect::Listed { page, .. } => {
                return self.take_page(page).map(|next| self.ask(next));
            }
            Effect::Broken(reason) | Effect::Refused { reason, .. } => panic!("{reason}"),
            _ => return None,
        };
        let is_of_scan = matches!(msg, Msg::ListKeys { .. } | Msg::Keys { .. });
        let message = InFlight {
            from: node,
            to,
            epoch,
            msg,
        };
        if is_write || is_of_scan && node != THIRD && to != THIRD {
            self.network.insert(message);
            return None;
        }
        Some(message.into_step())
    }

    /// Records the line that an export would read now.
    fn observe(&mut self) {
        let home = &self.engines[if self.has_home_crashed { SCANNER } else { HOME }];
        if let Some(exportable) = self.exportable.as_mut().filter(|_| home.is_complete()) {
            let mut slots = home.slots_with_hash(KEY.hash());
            let live = slots.find(|slot| !is_tombstone(slot.data));
            exportable.insert(live.map(|slot| ((slot.gen_, slot.ver), slot.data.into())));
        }
    }

    fn ask(&mut self, capture: Capture) -> (Place, Input) {
        self.token += 1;
        self.scan = Some(capture.clone());
        let input = Input::List {
            token: self.token,
            kind: ActorKind(0),
            from: 0,
            selection: Box::new(Selection::of_capture(capture)),
        };
        (SCANNER, input)
    }

    /// The step of the backup after a scan. Returns its next scan.
    fn take_page(&mut self, page: Page) -> Option<Capture> {
        let captured = *page.capture.expect("each member has answered the capture");
        let must_fetch = match self.scan.take().expect("a scan runs") {
            Capture::Changes(_) if captured.has_lapsed => {
                self.has_lapsed = true;
                self.exportable = None;
                return Some(Capture::Changes(None));
            }
            Capture::Changes(None) => {
                self.cursors = captured.cursors;
                return Some(Capture::Versions);
            }
            Capture::Changes(Some(_)) => {
                self.cursors = captured.cursors;
                captured.changed == [KEY.hash()]
            }
            Capture::Versions => {
                let live = captured.versions.iter().find(|listed| !listed.is_tombstone);
                live.map(|listed| (listed.gen_, listed.ver))
                    != self.line.as_ref().map(|line| line.0)
            }
            Capture::Hashes(_) => {
                let backup = page.backups.into_iter().flatten().next();
                self.line = backup.map(|backup| ((backup.gen_, backup.ver), backup.data));
                false
            }
        };
        if must_fetch {
            return Some(Capture::Hashes(vec![KEY.hash()]));
        }
        self.has_wrong_point |= !self.exportable.take()?.contains(&self.line);
        self.points.push(self.line.clone());
        None
    }

    fn happen(&mut self, event: Event, owner: Place) -> Option<()> {
        let key = KEY.clone();
        match event {
            Event::Write | Event::Delete => {
                let snapshot = match event {
                    Event::Write => vec![b'0' + self.events as u8],
                    _ => vec![0],
                };
                let input = Input::Request {
                    token: 100 + self.events as u64,
                    key,
                    request: requests::plain(snapshot.into()),
                    hint: None,
                };
                self.run([(owner, input)]);
            }
            Event::Passivate => {
                let engine = &self.engines[owner];
                let gen_ = engine.owns(&key)?;
                engine.may_passivate(&key, gen_).then_some(())?;
                self.run([(owner, Input::Passivate { key, gen_ })]);
            }
            Event::NextView | Event::HomeCrashes => {
                let mut view = self.engines[SCANNER].view().next(&[], None, &[]);
                if event == Event::HomeCrashes {
                    self.has_home_crashed = true;
                    view.members.remove(HOME);
                }
                // The messages of the old view are void.
                self.network.clear();
                self.run([SCANNER, HOME, THIRD].map(|node| (node, Input::Install(view.clone()))));
                self.run([(SCANNER, Input::Linked)]);
            }
            Event::HomeForgets => {
                // The ticks are slow, so they pass only while the backup stays away.
                (self.scan.is_none() && self.network.is_empty()).then_some(())?;
                self.run((0..IDLE_TICKS).map(|_| (HOME, Input::Tick)));
            }
            Event::AnotherBackupAsks => {
                let msg = Msg::ListKeys {
                    token: 0,
                    kind: ActorKind(0),
                    from: 0,
                    to: None,
                    selection: Some(Box::new(Selection::of_capture(Capture::Changes(None)))),
                };
                let from = member(THIRD).id;
                let epoch = self.engines[THIRD].epoch();
                self.run([(HOME, Input::Message { from, epoch, msg })]);
            }
        }
        self.events += 1;
        Some(())
    }
}

impl Model for Scenario {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let engines = [SCANNER, HOME, THIRD].map(|node| {
            let mut engine = Engine::new(member(node).id, first_view(), 1, 64, 0);
            engine.plant(self.planted);
            Arc::new(engine)
        });
        let mut world = World {
            engines: engines.into(),
            ..World::default()
        };
        let step = world.ask(Capture::Changes(None));
        world.run([step]);
        vec![world]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.points.len() == self.points {
            return;
        }
        actions.push(Action::NextEvent);
        actions.extend(world.scan.is_none().then_some(Action::Pause));
        actions.extend((0..world.network.len()).map(Action::Deliver));
        if world.repeats < self.repeats {
            actions.extend((0..world.network.len()).map(Action::Duplicate));
            actions.extend(world.scan.is_some().then_some(Action::Retransmit));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::NextEvent => world.happen(*self.script.get(world.events)?, self.owner)?,
            Action::Pause => {
                world.exportable = Some(BTreeSet::new());
                let step = world.ask(Capture::Changes(Some(world.cursors.clone())));
                world.run([step]);
            }
            Action::Deliver(at) => {
                let message = world.network.iter().nth(at)?.clone();
                world.network.remove(&message);
                world.run([message.into_step()]);
            }
            Action::Duplicate(at) => {
                world.repeats += 1;
                let message = world.network.iter().nth(at)?.clone();
                world.run([message.into_step()]);
            }
            Action::Retransmit => {
                world.repeats += 1;
                world.run((0..5).map(|_| (SCANNER, Input::Tick)));
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let has = |event| self.script.contains(&event);
        let lapses = has(Event::NextView) || has(Event::HomeCrashes) || has(Event::HomeForgets);
        let situations: [Situation<Self>; 4] = [
            (true, "a point follows the whole script", |model, world| {
                world.events == model.script.len() && world.points.len() == model.points
            }),
            (self.points > 1, "two points differ", |_, world| {
                world.points.first() != world.points.last()
            }),
            (lapses, "a point follows a lapse", |model, world| {
                world.has_lapsed && world.points.len() == model.points
            }),
            (
                has(Event::NextView),
                "the backup has an actor whose tombstone is dropped",
                |_, world| world.line.is_some() && world.engines[HOME].key_hashes().is_empty(),
            ),
        ];
        let mut properties = Vec::from_iter(applicable(situations));
        properties.push(Property::<Self>::always(EQUALS_EXPORT, |_, world| {
            !world.has_wrong_point
        }));
        properties
    }
}

impl Searchable for Scenario {}

fn first_view() -> View {
    let mut view = View::alone(ClusterId(1), member(SCANNER));
    view.members.extend([HOME, THIRD].map(member));
    view
}

const HOME_OWNS: Scenario = Scenario {
    owner: HOME,
    script: &[Event::Write, Event::Write, Event::Passivate],
    points: 2,
    repeats: 0,
    planted: Planted::NONE,
};

const HOME_KEEPS: Scenario = Scenario {
    owner: THIRD,
    script: &[Event::Write, Event::Delete, Event::AnotherBackupAsks],
    ..HOME_OWNS
};

const DELETION: Scenario = Scenario {
    script: &[
        Event::Write,
        Event::Delete,
        Event::Passivate,
        Event::NextView,
        Event::NextView,
        Event::Write,
    ],
    points: 1,
    ..HOME_KEEPS
};

/// The backup may have read a write that only the crashed home had.
const CRASH: Scenario = Scenario {
    owner: HOME,
    script: &[Event::Write, Event::Write, Event::HomeCrashes],
    points: 2,
    ..DELETION
};

const DROPPED_SET: Scenario = Scenario {
    script: &[Event::Write, Event::HomeForgets, Event::AnotherBackupAsks],
    ..DELETION
};

#[test]
fn a_point_has_each_write_although_messages_are_repeated_or_lost() {
    for mut scenario in [HOME_OWNS, HOME_KEEPS] {
        check(scenario, Size::Small);
        scenario.repeats = 2;
        check(scenario, Size::Large);
    }
}

#[test]
fn a_point_is_exact_after_a_new_view_or_a_dropped_set() {
    for scenario in [DELETION, CRASH, DROPPED_SET] {
        check(scenario, Size::Small);
    }
}

#[cfg(debug_assertions)]
#[test]
fn each_defect_is_found() {
    use statekeeper_protocol::defect::Defect;

    for (defect, scenario) in [
        (Defect::OwnedWriteUntracked, HOME_OWNS),
        (Defect::KeptWriteUntracked, HOME_KEEPS),
        (Defect::InsertionUntracked, HOME_OWNS),
        (Defect::CursorAcrossViews, CRASH),
        (Defect::CursorOutlivesChanges, DROPPED_SET),
    ] {
        let scenario = Scenario {
            planted: defect.into(),
            ..scenario
        };
        crate::search::assert_violates(scenario, EQUALS_EXPORT);
    }
}
