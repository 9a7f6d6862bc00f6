//! Makes the packs of the [cases](super::cases): brings nodes of a released program into the state,
//! and kills them.

use std::fs;
use std::path::{Path, PathBuf};

use mds_storage::store::PartitionState;

use super::cases::{Case, HOLD_USER, JOINER, PASSWORD, State};
use super::lab::{
    LONG_EPOCH_MS, Lab, SHORT_EPOCH_MS, Setup, call, clock_set_back, logged, wait_until,
};
use super::types::{Key, few_keys};
use super::{NODES, data, unpack, with_store};

/// Makes the pack with the released program.
pub fn make(case: &Case, program: PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let setup = Setup {
        program,
        dir: root.path().join("lab"),
        offset: case.offset,
        nodes: NODES,
        environment: clock_set_back(),
    };
    let single = Setup {
        nodes: 1,
        ..setup.clone()
    };
    let keys = few_keys(case.level);
    let lab = match case.state {
        State::Serving | State::Held => {
            let lab = flushed(case, &setup, &keys, &[]);
            finish(lab, &keys)
        }
        State::Joining => {
            let lab = flushed(case, &setup, &keys, &[]);
            finish(interrupt_a_join(lab), &keys)
        }
        State::OnLevelDb => {
            let lab = flushed(case, &single, &keys, &["--engine", "leveldb"]);
            finish(lab, &keys)
        }
        State::SingleOfInit => {
            let lab = Lab::start(&single, LONG_EPOCH_MS, &[]);
            lab.wait_for_level(case.level);
            lab.write(&keys, |key| &key.early);
            let lab = finish(lab, &keys);
            lab.set_user(&format!("default resetpass >{PASSWORD}"));
            lab
        }
        State::SingleOfStart => {
            let lab = Lab::start_alone(&single, PASSWORD);
            lab.write(&keys, |key| &key.early);
            finish(lab, &keys)
        }
    };
    let packed = lab.kill_and_pack();
    let copy = tempfile::tempdir().unwrap();
    unpack(&packed, copy.path());
    check_state(case.state, copy.path());
    fs::create_dir_all(case.pack().parent().unwrap()).unwrap();
    fs::write(case.pack(), packed).unwrap();
}

/// A lab that has the early writes in its engine, and will flush no more.
fn flushed(case: &Case, setup: &Setup, keys: &[Key], arguments: &[&str]) -> Lab {
    let mut first = setup.clone();
    if case.state == State::Held {
        // A release of a higher level would raise it before the hold can be stored.
        let level_max = "MYDATASTORE_FEATURE_LEVEL_MAX".to_owned();
        first.environment.push((level_max, case.level.to_string()));
    }
    let lab = Lab::start(&first, SHORT_EPOCH_MS, arguments);
    lab.wait_for_level(case.level);
    if case.state == State::Held {
        lab.set_user(&format!("{HOLD_USER} off"));
    }
    lab.write(keys, |key| &key.early);
    if setup.nodes == 1 {
        // A single node of 0.1.0 collects nothing, but a stop flushes too.
        lab.act("stop-node", 1);
    } else {
        lab.set(&["collected"]);
        lab.delete_for_good("collected");
    }
    drop(lab);
    let lab = Lab::start(setup, LONG_EPOCH_MS, arguments);
    lab.wait_until_linked();
    lab.wait_for_level(case.level);
    lab
}

/// Adds a node, and kills it as soon as it has copied some partitions.
fn interrupt_a_join(mut lab: Lab) -> Lab {
    let mut adding = lab.add_node();
    wait_until("the copy has begun", || {
        lab.metric(JOINER, "copied_partitions_total") > 0.0
    });
    lab.kill(JOINER);
    adding.kill().unwrap();
    adding.wait().unwrap();
    lab
}

/// Sends the late writes, and checks that the released program reads all keys as expected.
fn finish(lab: Lab, keys: &[Key]) -> Lab {
    lab.write(keys, |key| &key.late);
    for key in keys {
        let mut client = lab.client_of(key);
        key.check(|words| call(&mut client, words));
    }
    lab
}

/// Checks in the files that the kill has met the state.
fn check_state(state: State, lab: &Path) {
    assert!(logged(lab, b"plain-late") > 0, "late writes are in the log");
    let files_in = |folder: &str| {
        let entries = fs::read_dir(data(lab, 1).join(folder)).unwrap();
        entries.map(|entry| entry.unwrap().path())
    };
    match state {
        State::Serving | State::Held => {}
        State::Joining => with_store(&data(lab, JOINER), "fjall", |store, _| {
            let ledger = store.reader().ledger();
            let count = |is_it: fn(&PartitionState) -> bool| {
                let entries = ledger.partitions();
                entries.filter(|(_, entry)| is_it(&entry.state)).count()
            };
            let whole = count(|state| *state == PartitionState::Held);
            let begun = count(|state| matches!(state, PartitionState::Streaming { .. }));
            println!("{whole} partitions are whole, and {begun} begun");
            assert!(whole > 0 && begun > 0, "make it again");
        }),
        State::SingleOfInit | State::SingleOfStart => {
            assert_eq!(files_in("engine/keyspaces/1/tables").count(), 0);
        }
        State::OnLevelDb => {
            assert!(files_in("engine").any(|file| file.extension() == Some("ldb".as_ref())));
        }
    }
}
