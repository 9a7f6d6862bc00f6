//! Runs of clusters in several regions.
//!
//! The seed draws a [`Layout`]. With random faults such a run is an ordinary one, in which a whole
//! region may also be cut off, added or removed. [`cut_off`] is a run on a good network, in which
//! local requests must not fail.

pub(crate) mod cut_off;
mod restarts;
pub(crate) mod voters;

use crate::runs::World;
use crate::workloads::client::Placing;
use crate::world::faults::MILLISECOND_NS;
use crate::world::regions::Layout;
use crate::world::regions::layout::{Change, NAMES};

/// A client gives a node this many of the longest round trips beyond its usual timeout.
const TIMEOUT_ROUND_TRIPS: u64 = 4;

impl Layout {
    /// Puts the machines and the clients of a world into the regions, before any node has started.
    pub(crate) fn deploy(&self, world: &mut World) {
        world.env.line(|| format!("{self:?}"));
        let of_nodes = self
            .regions()
            .flat_map(|it| self.nodes_of(it).map(move |_| it));
        let sites = &mut world.env.network.sites;
        sites.of_nodes = of_nodes.collect();
        sites.regions = NAMES.map(str::to_owned).to_vec();
        for &(one, other, ms) in &self.round_trips_ms {
            sites.set_round_trip(one, other, ms * MILLISECOND_NS);
        }
        let quorums = self.quorums(self.founding_regions());
        let placing = Placing {
            regions: self.regions().map(|it| self.nodes_of(it)).collect(),
            defaults: (quorums.r().into(), quorums.w().into()),
            replicas: (self.change == Change::None).then_some(quorums.replicas),
        };
        let distance_ms = TIMEOUT_ROUND_TRIPS * self.farthest_ms();
        world.clients.place(placing, distance_ms as u32);
        world.config = world.config.clone().with_quorums(quorums);
        for machine in world.machines.iter_mut() {
            machine.raise_epoch_every(self.epoch_ms);
        }
        let reached = &mut world.env.reached;
        reached.count(["two regions", "three regions"][self.shape.len() - 2]);
        reached.count(match self.defaults.0 {
            Some(_) => "local by default",
            None => "majorities by default",
        });
        world.env.layout = Some(self.clone());
    }

    /// Counts the change of the regions, if it has come about.
    pub(crate) fn count_change(&self, world: &mut World) {
        let config = world.newest_view().and_then(|view| view.config.clone());
        let last = NAMES[self.shape.len() - 1];
        match (
            self.change,
            config.map(|it| it.regions.replicas.contains_key(last)),
        ) {
            (Change::Added, Some(true)) => world.env.reached.count("region added"),
            (Change::Removed, Some(false)) => world.env.reached.count("region removed"),
            _ => {}
        }
    }
}
