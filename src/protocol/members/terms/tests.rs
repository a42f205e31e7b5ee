//! Tests how a cluster adopts a new cluster config.

use crate::protocol::members::tests::*;

/// The config with which an operator restarts the nodes.
const NEW_CONFIG: ClusterConfig = ClusterConfig {
    lease: Millis(2_000),
    promise: Millis(2_500),
    backups: 2,
    on_possible_loss: OnPossibleLoss::Refuse,
};

impl Net {
    /// Kills the process at `place`, and restarts it with the given config, and perhaps a defect.
    fn restart_with(&mut self, place: usize, config: ClusterConfig, planted: impl Into<Planted>) {
        self.kill(place);
        let me = member(place, self.sims[place].node.me().id.incarnation + 1);
        self.restart(place, me.id.incarnation);
        let timings = Timings {
            lease: config.lease,
            promise: config.promise,
            ..Timings::default()
        };
        let node = Members::new(me, ClusterId(self.now), timings, config.backups as usize, 1);
        let mut node = node.with_on_possible_loss(config.on_possible_loss);
        node.plant(planted);
        node.handle(Millis(1), Input::Tick, &mut Vec::new());
        self.sims[place].node = node;
        let (other, token) = ((place + 1) % self.sims.len(), self.now);
        self.connect(place, other, token);
        self.until(20_000, "the node is back", |net| {
            (0..net.sims.len()).all(|p| net.status(p) == Status::Serving)
                && net.seen_by(place).len() == net.sims.len()
        });
    }

    fn in_force(&self) -> Vec<ClusterConfig> {
        let views = self.sims.iter().map(|sim| sim.node.view());
        views.map(|view| view.cluster_config).collect()
    }
}

#[test]
fn the_cluster_takes_other_settings_over_when_all_members_have_them() {
    let mut net = Net::cluster(3);
    for place in 0..3 {
        assert_eq!(net.in_force(), [CONFIG; 3], "{place} were restarted");
        net.restart_with(place, NEW_CONFIG, Planted::NONE);
    }
    net.until(1_000, "the last one brings them", |net| {
        net.in_force() == [NEW_CONFIG; 3]
    });
    assert_eq!(net.losses, []);
    for sim in &net.sims {
        let node = &sim.node;
        assert_eq!(node.facts().config.on_possible_loss, OnPossibleLoss::Refuse);
        assert_eq!(
            (
                node.facts().config.backups,
                node.facts().config.timings.lease
            ),
            (2, NEW_CONFIG.lease)
        );
    }
}

#[test]
fn members_that_differ_for_good_keep_to_the_settings_in_force() {
    let mut net = Net::cluster(3);
    net.restart_with(0, NEW_CONFIG, Planted::NONE);
    let refuses =
        |net: &Net| net.sims[0].node.facts().config.on_possible_loss == OnPossibleLoss::Refuse;
    assert!(!refuses(&net));
    net.run(10_000);
    assert_eq!(net.in_force(), [CONFIG; 3]);
    assert!((0..3).all(|place| net.status(place) == Status::Serving));
}

#[test]
#[cfg(debug_assertions)]
fn a_node_that_keeps_to_its_own_settings_answers_nobody_where_the_others_do() {
    let after_a_loss = |planted: Planted| {
        let mut net = Net::cluster(4);
        net.restart_with(0, NEW_CONFIG, planted);
        // Two nodes vanish at once, and return without their copies.
        [2, 3].iter().for_each(|place| net.kill(*place));
        for place in [2, 3] {
            net.restart(place, 5);
            net.link(place, 0);
            net.connect(place, 1, 100 + place as u64);
        }
        net.run(20_000);
        (net.status(0), net.status(1))
    };
    assert_eq!(
        after_a_loss(Planted::NONE),
        (Status::Serving, Status::Serving)
    );
    let (own, _) = after_a_loss(Defect::OwnConfig.into());
    assert_eq!(own, Status::Refusing);
}

#[test]
fn a_backup_counts_when_it_is_in_place() {
    let mut net = Net::cluster(3);
    for place in 0..2 {
        net.restart_with(place, NEW_CONFIG, Planted::NONE);
    }
    net.sync = false;
    net.kill(2);
    net.until(10_000, "the others go on", |net| net.seen_by(0) == [0, 1]);
    assert_eq!(net.sims[0].node.facts().config.backups, 1);
    net.sync = true;
    net.until(1_000, "all have the same", |net| {
        net.in_force()[0] == NEW_CONFIG
    });
    net.until(1_000, "and the copies are there", |net| {
        net.sims[0].node.facts().config.backups == 2
    });
}
