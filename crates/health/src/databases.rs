//! Which databases are consistent if some nodes have to continue alone, as after `reform` or a
//! forced removal.
//!
//! The survivors continue a database from the highest of their last batches, and anti-entropy gives
//! each of them the records of all. The result is a state that the database once had if each
//! survivor holds such a state, and all of these lead to that batch.
//!
//! **Invariant**: a database counts as consistent only if the reports prove it.

use std::collections::BTreeSet;

use mds_protocol::Placement;
use mds_types::database::{DatabaseCount, slot_of_database};
use mds_types::quorums::majority;
use mds_types::slot::partition_of_slot;
use mds_types::{NodeId, Ring, Version};
use serde::{Deserialize, Serialize};

use crate::report::Report;

/// What a replica holds of a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DatabaseReport {
    /// The number of the database.
    pub database: u8,
    /// It is a state that the database once had.
    pub consistent: bool,
    /// The ballot under which the replica has accepted its last batch.
    pub ballot: Version,
    /// The ballot under which that batch was made.
    pub origin: Version,
    /// The number of that batch.
    pub batch: u64,
    /// When that batch was made, milliseconds since 1970. Zero if there is none.
    pub written_ms: u64,
}

/// What becomes of a database if the survivors continue alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DatabaseOutlook {
    /// The number of the database.
    pub database: u8,
    /// It will be a state that it once had.
    pub consistent: bool,
    /// The time of the last batch that a survivor has, milliseconds since 1970. Later writes are
    /// lost.
    pub written_ms: Option<u64>,
}

/// The databases of which these nodes hold anything, or may. `None` stands for a node without a
/// report.
pub fn databases_after_loss(
    survivors: &[Option<&Report>],
    count: DatabaseCount,
) -> Vec<DatabaseOutlook> {
    let reports = || survivors.iter().flatten();
    let are_all_known = survivors
        .iter()
        .all(|report| report.is_some_and(|report| !report.omits_databases));
    let outlook = |database: u8| {
        let replicas = reports().flat_map(|report| &report.databases);
        let mut replicas = replicas.filter(|replica| replica.database == database);
        let head = (replicas.clone()).max_by_key(|replica| (replica.ballot, replica.batch));
        let leads_to = |replica: &DatabaseReport, head: &DatabaseReport| {
            replica.batch < head.batch
                || (replica.origin, replica.batch) == (head.origin, head.batch)
        };
        let is_prefix = |replica: &DatabaseReport| {
            replica.consistent && head.is_some_and(|head| leads_to(replica, head))
        };
        (head.is_some() || !are_all_known).then(|| DatabaseOutlook {
            database,
            consistent: are_all_known && replicas.all(is_prefix),
            written_ms: head.map(|head| head.written_ms).filter(|ms| *ms > 0),
        })
    };
    count.all().filter_map(outlook).collect()
}

/// The databases that may be inconsistent if these nodes are taken out of a ring by force. While
/// less than a majority of its replicas is lost, the others have all its batches between them.
pub fn inconsistent_without<'a>(
    ring: &Ring,
    count: DatabaseCount,
    lost: &BTreeSet<NodeId>,
    report_of: impl Fn(&NodeId) -> Option<&'a Report>,
) -> Vec<u8> {
    let placement = Placement::compute(&ring.topology, &ring.config);
    let may_be_inconsistent = |database: &u8| {
        let partition = partition_of_slot(slot_of_database(*database), ring.config.partition_count);
        let replicas = placement.replicas(partition);
        let survivors = replicas.iter().filter(|node| !lost.contains(node));
        let reports: Vec<_> = survivors.map(&report_of).collect();
        let lost_count = replicas.len() - reports.len();
        let is_inconsistent =
            |outlook: &DatabaseOutlook| outlook.database == *database && !outlook.consistent;
        lost_count >= majority(replicas.len() as u8).into()
            && databases_after_loss(&reports, count)
                .iter()
                .any(is_inconsistent)
    };
    count.all().filter(may_be_inconsistent).collect()
}

/// `database 0`, or `databases 0, 1 and 2`. It names all of them.
pub fn database_names(databases: &[u8]) -> String {
    let numbers: Vec<String> = databases.iter().map(u8::to_string).collect();
    match numbers.split_last() {
        None => "no database".to_owned(),
        Some((only, [])) => format!("database {only}"),
        Some((last, rest)) => format!("databases {} and {last}", rest.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use mds_types::Hlc;

    use super::*;

    fn survivor(consistent: bool, ballot: u64, batch: u64) -> Report {
        let ballot = Version {
            hlc: Hlc(ballot),
            node: NodeId(1),
        };
        let replica = DatabaseReport {
            database: 3,
            consistent,
            ballot,
            origin: ballot,
            batch,
            written_ms: batch,
        };
        Report {
            databases: vec![replica],
            ..Report::default()
        }
    }

    fn is_consistent(one: &Report, other: &Report) -> bool {
        let outlooks = databases_after_loss(&[Some(one), Some(other)], DatabaseCount::BASE);
        assert_eq!(outlooks.len(), 1);
        outlooks[0].consistent
    }

    #[test]
    fn survivors_at_different_positions_continue_from_the_latest() {
        let ahead = survivor(true, 2, 90);
        let outlooks = databases_after_loss(
            &[Some(&survivor(true, 1, 50)), Some(&ahead)],
            DatabaseCount::BASE,
        );
        let expected = DatabaseOutlook {
            database: 3,
            consistent: true,
            written_ms: Some(90),
        };
        assert_eq!(outlooks, [expected]);
        assert!(is_consistent(&ahead, &ahead) && is_consistent(&ahead, &Report::default()));
    }

    #[test]
    fn a_gap_or_a_rival_batch_on_any_survivor_makes_a_database_inconsistent() {
        assert!(!is_consistent(
            &survivor(true, 1, 50),
            &survivor(false, 1, 90)
        ));
        assert!(!is_consistent(
            &survivor(true, 1, 50),
            &survivor(true, 2, 50)
        ));
    }

    #[test]
    fn a_gap_counts_against_a_forced_removal_only_if_a_majority_is_lost() {
        let ring = crate::tests::ring(3, (3, 2, 2));
        let named = |lost_count: usize, report: &Report| {
            let members = ring.topology.members.iter().take(lost_count);
            let lost = members.map(|member| member.node).collect();
            inconsistent_without(&ring, DatabaseCount::BASE, &lost, |_| Some(report))
        };
        assert_eq!(named(2, &survivor(false, 1, 50)), [3]);
        assert!(named(1, &survivor(false, 1, 50)).is_empty());
        assert!(named(2, &survivor(true, 1, 50)).is_empty());
    }

    #[test]
    fn a_survivor_that_cannot_tell_makes_all_databases_inconsistent() {
        let older = Report {
            omits_databases: true,
            ..Report::default()
        };
        for unknown in [None, Some(&older)] {
            let outlooks = databases_after_loss(
                &[Some(&survivor(true, 1, 50)), unknown],
                DatabaseCount::BASE,
            );
            assert_eq!(outlooks.len(), 16);
            assert!(outlooks.iter().all(|outlook| !outlook.consistent));
        }
    }
}
