//! The exercises. `docs/learn/exercises.md` has a section for each.

/// One piece of the database that a student writes.
#[derive(Debug)]
pub(crate) struct Exercise {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) task: &'static str,
    /// Files, and the functions in each that are blanked.
    pub(crate) blanks: &'static [(&'static str, &'static [&'static str])],
    /// The crate of these files.
    pub(crate) package: &'static str,
    /// Prefixes of the names of its unit tests, the simplest first.
    pub(crate) tests: &'static [&'static str],
    /// The options of `mds-sim replay` for clusters that use the piece.
    pub(crate) simulator: &'static [&'static str],
}

pub(crate) const EXERCISES: &[Exercise] = &[
    Exercise {
        name: "clock",
        title: "The hybrid logical clock",
        task: "\
Every write gets a timestamp from its coordinator's clock. Timestamps stay close to physical time,
but they always grow, and they exceed every timestamp that the node has seen.

- `now` gives out whole microseconds, and never a timestamp above the durable `mark`.
- Neither function accepts a timestamp that is too far ahead. `reaches` and `check` test that.
- A call that fails leaves the clock unchanged.
",
        blanks: &[("crates/types/src/hlc.rs", &["now", "observe"])],
        package: "mds-types",
        tests: &["hlc::tests::a_stamp_is", "hlc::tests::a_clock", "hlc::"],
        simulator: &["--steady"],
    },
    Exercise {
        name: "merge",
        title: "The merge of records",
        task: "\
Replicas receive the records of a key in any order, and some of them twice. They still have to end
with the same one. So all use one total order, and keep the greatest record.

- The order is described at the top of the file. `kind` and `digest` give its parts.
- `rank` and `merge_order` have to agree. Can you avoid hashing a value when the versions differ?
",
        blanks: &[(
            "crates/types/src/record.rs",
            &["merge_order", "rank", "merge"],
        )],
        package: "mds-types",
        tests: &[
            "record::tests::of_two",
            "record::tests::order_is",
            "record::tests::merge_is",
            "record::tests::the_greater_rank",
        ],
        simulator: &["--steady"],
    },
    Exercise {
        name: "placement",
        title: "Placement by rendezvous hashing",
        task: "\
Every node computes the replicas of each partition from the list of members, and all get the same
result. When a member joins, few partitions may move.

- Rank the members by `ring.cost`, the cheapest first. Break a tie by the member's index.
- Take them in that order, until the partition has `ring.replicas_each`.
- A partition has to reach `ring.zones_each()` zones. Skip a member whose zone is already used, but
  only if the remaining places are all needed for new zones.
",
        blanks: &[("crates/protocol/src/placement/balance.rs", &["rendezvous"])],
        package: "mds-protocol",
        tests: &[
            "placement::balance::",
            "placement::tests::an_empty",
            "placement::tests::the_guarantees",
            "placement::tests::placement_stays",
        ],
        simulator: &["--classic"],
    },
    Exercise {
        name: "write-quorum",
        title: "The write quorum",
        task: "\
A coordinator sends a write to N replicas. Each may acknowledge it, fail, do both, or stay silent.
Decide as early as possible whether W acknowledgements are there, or can no longer come.

- The rules are at the top of mod.rs. `WriteQuorum` keeps its state in a `Tally`, as reads do.
- Do not count to W yourself: during a ring change there are two quorums. `needs.are_met_by` and
  `hopeless` know both.
- `settle` sets `outcome`, and `failed_ring` if that is `Impossible`.
",
        blanks: &[
            ("crates/protocol/src/quorum/write.rs", &["ack", "fail"]),
            (
                "crates/protocol/src/quorum/mod.rs",
                &["is_news", "answer", "fail", "settle"],
            ),
        ],
        package: "mds-protocol",
        tests: &[
            "quorum::tests::write_scripts",
            "quorum::tests::a_write",
            "quorum::tests::rings::the_numbers",
            "quorum::tests::a_read_quorum_meets",
            "quorum::tests::read_scripts",
        ],
        simulator: &["--steady"],
    },
    Exercise {
        name: "read-quorum",
        title: "The read quorum, with read repair",
        task: "\
A coordinator collects the answers of R replicas. It keeps the newest record, repairs the replicas
that lack it, and replies only when no later read can miss what it returns.

- Read \"What a read may promise\" in mod.rs, and the comments of the fields of `ReadQuorum`.
- `take_record` keeps `newest`, `holders` and `repaired`. A record that is replaced goes to the
  front of `older`, with its holders. `take_older` files one that arrives too late. Two records
  may have one version, so compare them by `merge_order`.
- `stale` leaves out the `deniers`, which would refuse a repair.
- `may_answer` waits while there is a `dispute`. If `may_be_missed_later`, equal answers are not
  enough. See also `is_unanimous` and `repair_acks_needed`.
",
        blanks: &[(
            "crates/protocol/src/quorum/read.rs",
            &["take_record", "repair_acked", "may_answer", "stale"],
        )],
        package: "mds-protocol",
        tests: &[
            "quorum::tests::read_scripts",
            "quorum::tests::a_read",
            "quorum::tests::reads_with",
            "quorum::tests::confirming",
            "quorum::read::",
            "quorum::absence::",
        ],
        simulator: &["--steady"],
    },
    Exercise {
        name: "merkle",
        title: "The Merkle walk",
        task: "\
Two replicas have Merkle trees with different roots. Find the leaves that differ, level by level,
and never ask for a hash below two nodes that are equal.

- `Walk::new` has put the children of the root into `open`. `ask` names the first of those, at most
  `NODES_ASKED_MAX`.
- `answer` gets the remote hashes of these nodes. Compare them with `mine`.
- `children`, `width` and `descend` lead to the next level. Finish a level before you descend.
",
        blanks: &[("crates/protocol/src/merkle.rs", &["ask", "answer"])],
        package: "mds-protocol",
        tests: &["merkle::tests::one_leaf", "merkle::"],
        simulator: &["--steady"],
    },
    Exercise {
        name: "acceptor",
        title: "The Paxos acceptor",
        task: "\
Rival sequencers send prepares and batches, which may be late, lost or duplicated. The acceptor's
two rules make sure that no two batches with one number are both committed.

- `prepare` refuses a ballot below the promise. A new ballot also needs a timestamp above that of
  `top`. The error is the version that the next attempt has to exceed.
- `accept` refuses a ballot below the promise, and a batch before its `position`. To accept a
  ballot is also to promise it.
- An accepted batch is pending: it has no `commits`, and is not `applied`. `gap_after` gives `gap`.
",
        blanks: &[(
            "crates/protocol/src/sequence/acceptor.rs",
            &["prepare", "accept"],
        )],
        package: "mds-protocol",
        tests: &[
            "sequence::tests::rules::a_promise_only",
            "sequence::tests::rules::an_acceptor",
            "sequence::tests::rules::a_promise",
            "sequence::tests::committed_batches",
            "sequence::tests::a_truncated",
        ],
        simulator: &["--resp"],
    },
    Exercise {
        name: "takeover",
        title: "The sequencer's takeover",
        task: "\
A majority has promised the ballot of a new sequencer, and each has reported its last batch. The
old sequencer may have committed one of these, and told a client. Continue without losing it.

- Only the batch with the highest `position` matters.
- If an acceptor with that batch has its `commits`, it is committed, and its records are merged.
- Otherwise propose it again, under its old id. Its records get the ballot as their version, and
  `top` gets the ballot's timestamp. Header and records get the later of its epoch and `epoch`.
",
        blanks: &[("crates/protocol/src/sequence/mod.rs", &["of"])],
        package: "mds-protocol",
        tests: &[
            "sequence::tests::rules::a_takeover",
            "sequence::tests::committed_batches",
        ],
        simulator: &["--resp"],
    },
];

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::copy::blanked;

    fn read(file: &str) -> String {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        fs::read_to_string(root.join(file)).unwrap()
    }

    #[test]
    fn every_function_is_there_and_no_planted_bug_remains() {
        for (file, names) in EXERCISES.iter().flat_map(|it| it.blanks) {
            let source = blanked(&read(file), names).unwrap_or_else(|why| panic!("{file}: {why}"));
            assert_eq!(source.matches("todo!").count(), names.len(), "{file}");
            assert!(!source.contains("planted!"), "{file}");
        }
    }

    /// A task names fields and functions in backquotes. They are defined beside its blanks.
    #[test]
    fn what_a_task_names_exists() {
        for exercise in EXERCISES {
            let beside = |file: &str| Path::new(file).with_file_name("mod.rs");
            let files = exercise.blanks.iter().map(|(file, _)| *file);
            let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
            let module = |file| fs::read_to_string(root.join(beside(file))).unwrap_or_default();
            let source: String = files.map(|file| read(file) + &module(file)).collect();
            let words = |text: &str| -> Vec<String> {
                let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
                words.map(str::to_owned).collect()
            };
            let known = words(&source);
            for word in exercise.task.split('`').skip(1).step_by(2).flat_map(words) {
                assert!(known.contains(&word), "{}: `{word}`", exercise.name);
            }
        }
    }

    #[test]
    fn the_manual_has_every_exercise() {
        let manual = read("docs/learn/exercises.md");
        for Exercise { name, .. } in EXERCISES {
            assert!(manual.contains(&format!("\n### {name}\n")), "{name}");
        }
    }
}
