//! `replicas`: what each replica has of a key, side by side.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use mds_http::bodies::{ReplicaBody, ReplicasBody};

use super::NodeArgs;
use super::data::{elsewhere, key_path_under, shown};
use super::keyspace::KeyspaceArgs;
use crate::output::{self, Failure, good_or_bad};

/// Letters of a value that are shown to people; JSON has more.
const VALUE_LETTERS_MAX: usize = 40;

/// Arguments of `replicas`.
#[derive(Args, Debug)]
pub struct ReplicasArgs {
    /// The key
    key: OsString,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs `replicas`.
pub fn replicas(args: &ReplicasArgs) -> Result<ExitCode, Failure> {
    let path = key_path_under("/v1/replicas/", &args.key, &[args.keyspace.parameter()]);
    let client = args.node.client()?;
    let found: ReplicasBody = client.get(&path)?;
    output::json_or_show(args.node.json, &found, show)?;
    let is_absent = found.replicas.iter().all(|one| one.state == "absent");
    if is_absent && let Some(other) = elsewhere(&client, &args.key, args.keyspace) {
        output::note(other.has_a_match());
    }
    verdict(&found)
}

/// Success only if all replicas were asked and are equal.
fn verdict(found: &ReplicasBody) -> Result<ExitCode, Failure> {
    if differ(found) {
        return Ok(ExitCode::from(1));
    }
    let all = found.replicas.len();
    let asked = found.replicas.iter().filter(|one| one.state != "away");
    match asked.count() {
        asked if asked > 0 && asked == all => Ok(ExitCode::SUCCESS),
        asked => Err(Failure::unavailable(format!(
            "the result is incomplete: only {asked} of {all} replicas could be queried"
        ))),
    }
}

/// Whether two replicas that could be asked have something else.
fn differ(found: &ReplicasBody) -> bool {
    let told: Vec<&ReplicaBody> = found
        .replicas
        .iter()
        .filter(|one| one.state != "away")
        .collect();
    told.windows(2).any(|two| two[0].version != two[1].version)
}

fn show(found: &ReplicasBody) -> Result<(), Failure> {
    let newest = found
        .replicas
        .iter()
        .filter_map(|one| one.version.as_ref())
        .max();
    let rows = found.replicas.iter().map(|one| {
        let is_newest = one.state != "away" && one.version.as_ref() == newest;
        vec![
            one.name.clone(),
            good_or_bad(is_newest, &one.state),
            content(one),
            one.version.clone().unwrap_or_default(),
            one.stamped_by.clone().unwrap_or_default(),
            one.epoch.map(|epoch| epoch.to_string()).unwrap_or_default(),
        ]
    });
    let heads = [
        "replica",
        "state",
        "value",
        "version",
        "coordinator",
        "epoch",
    ];
    output::fitted(&heads, rows.collect())?;
    for hints in &found.hints {
        let (on, missed_by, count) = (&hints.on, &hints.missed_by, hints.count);
        output::line(format!(
            "{on} has {count} hint(s) for {missed_by}, counting all keys"
        ))?;
    }
    match differ(found) {
        true => {
            output::line("the replicas differ: read repair or anti-entropy will reconcile them")
        }
        false => Ok(()),
    }
}

/// What a replica has, in a few letters.
fn content(one: &ReplicaBody) -> String {
    if let Some(kind) = &one.kind {
        return match one.length {
            Some(length) => format!("{kind} of {length}"),
            None => kind.clone(),
        };
    }
    let text = shown(one.value.as_deref().unwrap_or_default());
    match text.char_indices().nth(VALUE_LETTERS_MAX) {
        Some((end, _)) => {
            let bytes = mds_units::size_text(one.value_bytes.unwrap_or(0));
            format!("{}... ({bytes})", &text[..end])
        }
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(state: &str, version: Option<&str>, value: Option<&str>) -> ReplicaBody {
        ReplicaBody {
            state: state.to_owned(),
            version: version.map(str::to_owned),
            value: value.map(str::to_owned),
            value_bytes: Some(5_000),
            ..ReplicaBody::default()
        }
    }

    #[test]
    fn replicas_differ_by_what_those_say_that_answer() {
        let of = |replicas: &[ReplicaBody]| {
            differ(&ReplicasBody {
                replicas: replicas.to_vec(),
                ..ReplicasBody::default()
            })
        };
        let (old, new) = (
            replica("value", Some("1"), None),
            replica("tombstone", Some("2"), None),
        );
        let (absent, away) = (replica("absent", None, None), replica("away", None, None));
        assert!(of(&[old.clone(), new.clone()]));
        assert!(of(&[new.clone(), absent.clone()]));
        assert!(!of(&[new.clone(), away.clone(), new]));
        assert!(!of(&[absent.clone(), absent, away]));
    }

    #[test]
    fn replicas_are_equal_only_if_all_were_asked() {
        let of = |states: &[&str]| {
            let replicas = states.iter().map(|state| replica(state, None, None));
            let found = ReplicasBody {
                replicas: replicas.collect(),
                ..ReplicasBody::default()
            };
            verdict(&found).map_err(|failure| failure.code())
        };
        assert_eq!(of(&["absent", "absent"]), Ok(ExitCode::SUCCESS));
        for states in [&["absent", "away"][..], &["away", "away"], &[]] {
            assert_eq!(of(states), Err(3), "{states:?}");
        }
    }

    #[test]
    fn a_long_value_and_a_collection_are_shown_in_a_few_letters() {
        let long = replica("value", None, Some(&"%C3%A4".repeat(50)));
        assert_eq!(content(&long), format!("{}... (4.8 KiB)", "ä".repeat(40)));
        assert_eq!(content(&replica("value", None, Some("a%20b"))), "a b");
        let hash = ReplicaBody {
            kind: Some("hash".to_owned()),
            length: Some(3),
            ..ReplicaBody::default()
        };
        assert_eq!(content(&hash), "hash of 3");
    }
}
