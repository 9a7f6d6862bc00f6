//! What a node says when the membership policy keeps it from serving. This module does no I/O.

use std::path::Path;

use mds_cluster::membership::{Objection, StartRefusal, Wait};

use mds_cli::output::Failure;

/// Why the node admits no clients. None if that is not worth a message.
pub(super) fn about_wait(wait: &Wait, dir: &Path) -> Option<String> {
    let dir = dir.display();
    Some(match wait {
        Wait::Briefly => return None,
        Wait::ForAdmission(member) => format!(
            "waiting to be admitted by the cluster of {member}. If this lasts, run `mydatastore \
             status` there"
        ),
        Wait::ForHosts(problems) => format!(
            "waiting for a member, or for all hosts of --join to form a cluster: {}",
            problems.join("; ")
        ),
        Wait::LargerRing(host) => format!(
            "this node admits no clients: it is alone on its ring, but {host} knows a larger one. \
             {dir} may be a copy from before the cluster grew"
        ),
        Wait::ForPassword => "waiting until another host of --join has set the password".to_owned(),
        Wait::Objection(host, objection) => {
            let lost_data = format!(
                "Check that {dir} is the right directory, and is mounted, and restart. If the data \
                 is lost, restart all hosts with --new-cluster always, and restore a backup"
            );
            let (why, advice) = match objection {
                Objection::Forbidden => ("was started with --new-cluster never", &*lost_data),
                Objection::HasBackup => (
                    "has a --backup location with another cluster's data",
                    &*lost_data,
                ),
                Objection::HasRedisFiles => {
                    ("has an RDB file or an AOF", "Its log says how to load that")
                }
            };
            format!(
                "all hosts of --join are empty, and form no new cluster, because {host} {why}. \
                 {advice}"
            )
        }
        Wait::DifferingOptions(differences) => format!(
            "the hosts of --join form no cluster, because they differ in options that belong to \
             the whole cluster ({}). Correct the odd one, and restart it",
            differences.join("; ")
        ),
        Wait::Called {
            caller,
            has_cluster,
        } => {
            let first = if *has_cluster {
                "move this directory aside (it has what clients wrote here), and "
            } else {
                ""
            };
            format!(
                "this node admits no clients: its data directory {dir} is new, but the cluster of \
                 {caller} expects a member at this address. If that member's directory still \
                 exists, mount it or give it with --dir. If it is lost, {first}restart with --join \
                 and that cluster's token. For a separate database, use another --port"
            )
        }
    })
}

/// Why a node that is a cluster by itself does not start with `--join`.
pub(super) fn about_refusal(refusal: &StartRefusal) -> Failure {
    const REMEDY: &str = "--join cannot merge two databases. Choose the host whose data counts. On \
        the others, move the data directory aside, and start them. Then start the chosen host. To \
        see what a host has, start it without --join";
    match refusal {
        StartRefusal::Rival(rival) => Failure::usage(format!("{rival}. {REMEDY}")),
        // A service manager retries after this exit code, and the hosts may be booting.
        StartRefusal::Unchecked(errors) => Failure::unavailable(format!(
            "another host of --join had a separate database, so all the others have to answer \
             before this node starts: {}. {REMEDY}",
            errors.join("; ")
        )),
    }
}
