//! The steps of a run that has an [`Upgrade`].

use mds_types::FeatureLevel;

use crate::random::Random;
use crate::runs::World;
use crate::world::faults::SECOND_NS;
use crate::world::upgrade::Upgrade;

/// The leader forgets a member that has left within this time.
const OVERDUE_NS_MAX: u64 = 15 * SECOND_NS;

impl World {
    /// Draws the moment of the upgrade, if the run has one.
    pub(crate) fn plan_upgrade(&mut self, random: &Random, within_ns: u64) {
        if let Some(upgrade) = &mut self.env.upgrade {
            upgrade.at_ns = self.env.now_ns + random.part("upgrade", 1).below(within_ns);
        }
    }

    /// Waits for an upgrade that is overdue, because a member that has left held it back. The rise
    /// of the level may close subscribers once.
    pub(crate) fn await_upgrade(&mut self) {
        let is_upgraded = |world: &World| {
            let mut processes = world.processes();
            processes.all(|process| process.view().level == FeatureLevel::KNOWN)
        };
        let is_due = |upgrade: Upgrade| upgrade.at_ns <= self.env.now_ns;
        if self.env.upgrade.is_some_and(is_due) && !is_upgraded(self) {
            self.run(self.env.now_ns + OVERDUE_NS_MAX, is_upgraded);
            self.run_for(SECOND_NS);
        }
    }

    /// Counts the upgrade, if the run has one and it has taken effect.
    pub(crate) fn count_upgrade(&mut self) {
        if let Some(upgrade) = self.env.upgrade
            && (self.processes()).any(|process| process.view().level == FeatureLevel::KNOWN)
        {
            self.env.reached.count(upgrade.state);
        }
    }
}
