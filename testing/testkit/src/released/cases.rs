//! The states in which an upgrade is hardest, each left by a released program. Every case is one
//! small pack that holds [`few_keys`](super::types::few_keys).

use std::fs;
use std::path::{Path, PathBuf};

use super::{folder, unpack};

/// The password of the single nodes.
pub const PASSWORD: &str = "kept-secret";

/// The disabled user that holds a cluster's feature level.
pub const HOLD_USER: &str = "mydatastore-level-hold";

/// The node that joins in [`State::Joining`].
pub const JOINER: usize = 4;

/// What the nodes were doing when they were killed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// Three nodes served.
    Serving,
    /// Three nodes served, and [`HOLD_USER`] held their level.
    Held,
    /// A fourth node had copied some of its partitions, and had then missed writes.
    Joining,
    /// The only node of a cluster of `init` had a password, and all its data in its log.
    SingleOfInit,
    /// The only node of a cluster of `start` had a password, and all its data in its log.
    SingleOfStart,
    /// One node had data in LevelDB, and in its log.
    OnLevelDb,
}

/// One kept directory.
pub struct Case {
    /// The release that has written it, and the state. It names the pack.
    pub name: &'static str,
    /// What the nodes were doing.
    pub state: State,
    /// The feature level in force.
    pub level: u8,
    /// Added to the lab's usual ports. A killed node starts again only at the same addresses.
    pub offset: u16,
}

/// All cases.
pub const CASES: [Case; 10] = [
    Case {
        name: "0.1.0-serving",
        state: State::Serving,
        level: 0,
        offset: 12_950,
    },
    Case {
        name: "0.5.0-held",
        state: State::Held,
        level: 14,
        offset: 12_960,
    },
    Case {
        name: "0.6.0-held",
        state: State::Held,
        level: 14,
        offset: 12_970,
    },
    Case {
        name: "0.2.0-joining",
        state: State::Joining,
        level: 6,
        offset: 12_980,
    },
    Case {
        name: "0.5.0-joining",
        state: State::Joining,
        level: 14,
        offset: 12_990,
    },
    Case {
        name: "0.2.0-single",
        state: State::SingleOfInit,
        level: 6,
        offset: 6_090,
    },
    Case {
        name: "0.3.0-single",
        state: State::SingleOfStart,
        level: 12,
        offset: 6_091,
    },
    Case {
        name: "0.5.0-single",
        state: State::SingleOfStart,
        level: 14,
        offset: 6_092,
    },
    Case {
        name: "0.1.0-leveldb",
        state: State::OnLevelDb,
        level: 0,
        offset: 12_890,
    },
    Case {
        name: "0.5.0-leveldb",
        state: State::OnLevelDb,
        level: 14,
        offset: 12_880,
    },
];

impl Case {
    /// The case of this name.
    pub fn named(name: &str) -> &'static Case {
        let found = CASES.iter().find(|case| case.name == name);
        found.unwrap_or_else(|| panic!("there is no case {name}"))
    }

    pub(super) fn pack(&self) -> PathBuf {
        folder().join(format!("cases/{}.pack", self.name))
    }

    /// Unpacks it as the directory of a lab.
    pub fn unpack(&self, lab: &Path) {
        unpack(&fs::read(self.pack()).unwrap(), lab);
    }
}
