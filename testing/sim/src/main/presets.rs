//! The options of presets that cannot be combined, each with its reason.

/// The options that choose something which a drawn configuration or a layout of regions decides.
const OF_THE_CLUSTER: &[&str] = &["steady", "auto", "operator", "nodes", "zones"];

/// The presets that draw their own cluster.
const DRAWING: &[&str] = &["drawn", "progress", "regions", "region-cut"];

/// No option of a row's first list can be combined with another one of its second.
const CONFLICTS: &[(&[&str], &[&str], &str)] = &[
    (
        DRAWING,
        OF_THE_CLUSTER,
        "it draws the nodes and the ring changes itself",
    ),
    (
        DRAWING,
        &["backups", "deltas", "health", "absence", "damage"],
        "that preset cannot add this; choose features with --with",
    ),
    (
        DRAWING,
        DRAWING,
        "they are different presets; choose features with --with",
    ),
    (
        &["recipes"],
        &[
            "classic",
            "drawn",
            "progress",
            "region-cut",
            "no-votes",
            "backups",
            "deltas",
            "health",
            "absence",
            "damage",
        ],
        "that preset has nothing but the disaster; choose features with --with",
    ),
    (&["classic"], DRAWING, "they are different presets"),
    (
        &["resp"],
        &["classic", "region-cut", "health", "absence"],
        "that preset has no Redis clients",
    ),
    (
        &["no-votes"],
        &[
            "votes", "resp", "backups", "deltas", "health", "absence", "damage",
        ],
        "that option needs Paxos",
    ),
    (DRAWING, &["no-votes"], "that preset needs Paxos"),
    (
        &["auto"],
        &["steady", "operator"],
        "they disagree on what changes the ring",
    ),
    (
        &["damage"],
        &["auto", "absence"],
        "a damaged node and an absent one may be all that an acknowledged write had",
    ),
    (
        &["damage"],
        &["health"],
        "that preset has no damage; every run of the swarm checks health",
    ),
    (
        &["deltas"],
        &["backups"],
        "the continuous backups replace the others; the swarm has --with backups,deltas",
    ),
];

/// # Errors
/// Why two of these options cannot be combined.
pub(crate) fn check(options: &[&str]) -> Result<(), String> {
    for (firsts, seconds, reason) in CONFLICTS {
        for one in firsts.iter().filter(|one| options.contains(one)) {
            let is_given = |other: &&&str| *other != one && options.contains(other);
            if let Some(other) = seconds.iter().find(is_given) {
                return Err(format!(
                    "--{one} cannot be combined with --{other}: {reason}"
                ));
            }
        }
    }
    Ok(())
}
