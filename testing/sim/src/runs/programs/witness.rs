//! The program that makes writes depend on a replica just before it is damaged. It keeps two other
//! nodes apart, and writes new keys. Other clients overwrite their keys so soon that a refill could
//! lose a write unnoticed.

use mds_node::api::Op;

use crate::random::Random;
use crate::runs::World;
use crate::world::faults::{Action, SECOND_NS, Traffic};
use crate::world::node::Process;

const KEYS: usize = 24;

/// Long enough for the repair, so that no hint delivers the writes first.
const APART_NS: u64 = 8 * SECOND_NS;

/// It ends with the `damage` of this node.
pub(crate) fn start(world: &mut World, random: &Random, node: usize, damage: Action) {
    let [one, other] = [1, 2].map(|step| (node + step) % world.founders);
    world.act(Action::Cut {
        name: "others apart during a repair",
        traffic: Traffic::Data,
        pairs: vec![(one, other), (other, one)],
        for_ns: APART_NS,
    });
    world.spawn(random.part("witness", 0), move |link| {
        let put = |number| Op::Put {
            key: format!("witness-{number}").into(),
            value: "v".into(),
            expires_at_ms: None,
        };
        // The oracle sees each acknowledgement.
        for first in (0..KEYS).step_by(KEYS / 3) {
            link.ask_all((first..first + KEYS / 3).map(put).collect(), None);
        }
        if link.is_working() {
            link.tell(move |world| {
                world.act(damage);
                // This read finds the damage as a scrub would, before anti-entropy copies the keys.
                let process = world.machines[node].process.as_ref();
                let _ = process.map(Process::all_records);
            });
        }
    });
}
