//! The finding about keyspaces that an import, a restore or a handover has closed.

use mds_types::database::HANDOVER_NOTE_PREFIX;
use mds_types::planted;
use serde::Deserialize;

use super::Draft;
use crate::cluster::Cluster;
use crate::health::Level;
use crate::words::list;

/// A load never ends by itself, so one whose command has died fails requests until a person acts.
pub(super) fn closed_keyspaces(cluster: &Cluster) -> Option<Draft> {
    let load = cluster.view.load.as_ref()?;
    if let Some(note) = load.note.strip_prefix(HANDOVER_NOTE_PREFIX) {
        return Some(handed_over(note));
    }
    let databases = load.databases.iter();
    let numbers: Vec<String> = databases.map(|number| number.to_string()).collect();
    let mut closed = match numbers.len() {
        0 => Vec::new(),
        1 => vec![format!("database {}", numbers[0])],
        _ => vec![format!("databases {}", list(numbers, "and"))],
    };
    closed.extend(load.includes(None).then(|| "the Cluster port".to_owned()));
    if closed.is_empty() || planted!(ClosedKeyspaceIsWell) {
        return None;
    }
    let part = if cluster.view.load_prefixes.is_empty() {
        ""
    } else {
        "some keys of "
    };
    let closed = list(closed, "and");
    let clause = format!("an import or a restore has closed {part}{closed}");
    let draft = Draft::new("loading", Level::Warning, clause)
        .why(
            "Requests for these keys get LOADING until it is complete or aborted, and \
             backups leave them out.",
        )
        .solve("See what is being loaded:", "import status")
        .advise("If its command has died, run the same command again to resume it.")
        .command(
            "To give up an import, and delete what it has loaded:",
            "import abort",
        )
        .command("To give up a restore:", "backup abort");
    Some(draft)
}

/// A part of what `mydatastore handover` stores.
#[derive(Deserialize)]
struct HandoverNote {
    stage: String,
    target: String,
}

fn handed_over(note: &str) -> Draft {
    let note: Option<HandoverNote> = serde_json::from_str(note).ok();
    let target = note.as_ref().map_or("Redis", |note| &note.target);
    let draft = |clause: String| {
        Draft::new("handover", Level::Warning, clause)
            .why("Requests for their keys get LOADING. The data is kept, and backups include it.")
    };
    let unfinished = draft(format!(
        "an unfinished handover to {target} has closed the databases"
    ))
    .solve(
        "If its command has died, run it again:",
        &format!("handover {target}"),
    );
    match note.as_ref().map(|note| note.stage.as_str()) {
        Some("promoted") => draft(format!(
            "a handover to {target} has succeeded, and the databases are closed"
        ))
        .remedy("point the clients there")
        .advise("Point the clients at that server. This cluster can then be stopped."),
        Some("promoting") => unfinished.advise("That server may accept writes already."),
        _ => unfinished.command("To open the databases again:", "handover --abort"),
    }
}
