//! Reading and showing times, and the options that choose an instant.

use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use mds_backup::format::{
    AHEAD_MS_MAX, Catalog, Choice, Event, EventKind, Manifest, Repository, Which, Wish, choose,
    time,
};
use mds_transfer::{Keyspace, keyspace_name};

use super::advice::refused;
use super::args::InstantArgs;
use super::terminal::Terminal;
use crate::output::{self, Failure};
use crate::transfer::node::now_ms;
use crate::transfer::summary::counted;

/// The value of `--at`.
#[derive(Clone, Debug)]
pub(super) struct At {
    /// As the user has typed it.
    text: String,
    ms: u64,
}

pub(super) fn parse(text: &str) -> Result<At, String> {
    if let Ok(zone) = std::env::var("TZ")
        && time::depends_on_zone(text)
        && !is_known_zone(&zone)
    {
        return Err(format!(
            "TZ is `{zone}`, a zone that this machine does not know: correct it, or add a zone to \
             the time, such as `Z` or `+01:00`"
        ));
    }
    let now = ZonedDateTime::now();
    let ms = time::parse(text, &now).or_else(|why| in_own_zone(text, &now).ok_or(why))?;
    if ms > now_ms() + AHEAD_MS_MAX {
        let time = local(ms);
        return Err(format!(
            "{time} is in the future: check the day and the zone"
        ));
    }
    Ok(At {
        text: text.to_owned(),
        ms,
    })
}

/// Reads a time with the abbreviation of the machine's zone, such as `CET`. Others are ambiguous.
fn in_own_zone(text: &str, now: &ZonedDateTime) -> Option<u64> {
    text.split_whitespace().find_map(|word| {
        let ms = time::parse(&text.replace(word, ""), now).ok()?;
        let offset = now.time_zone().to_offset_info(time::timestamp(ms));
        (offset.abbreviation() == word).then_some(ms)
    })
}

/// Whether the library has understood this value of `TZ`. It takes any other for UTC, which is
/// right for the names of UTC on a machine without a database of zones.
fn is_known_zone(zone: &str) -> bool {
    let name = zone.strip_prefix(':').unwrap_or(zone);
    matches!(name, "" | "UTC" | "Etc/UTC") || TimeZone::try_system().is_ok()
}

/// An instant in the machine's zone, in a form that `--at` takes.
pub(super) fn local(ms: u64) -> String {
    let time = time::timestamp(ms);
    match TimeZone::system().to_offset(time) {
        offset if offset.is_zero() => time::utc(ms),
        offset => format!("{:.3}", time.display_with_offset(offset)),
    }
}

pub(super) fn describe(event: &Event) -> String {
    let name = keyspace_name(event.database);
    let [before, after] = event.keys;
    match event.kind {
        EventKind::Flush => format!("flush of {name}, about {}", counted(before, "key", "keys")),
        EventKind::MassDeletion => {
            format!("mass deletion in {name}, about {before} keys to {after}")
        }
        EventKind::Gap => format!("{name} closed until {}", local(event.at_ms)),
    }
}

impl InstantArgs {
    /// The option as the user has typed it. Empty if there is none.
    pub(super) fn words(&self) -> String {
        match (&self.which.backup, &self.which.at) {
            (Some(name), _) => format!("--backup {name}"),
            (_, Some(at)) => format!("--at {}", at.text),
            _ if self.which.before_flush => "--before-flush".to_owned(),
            _ => String::new(),
        }
    }

    /// The beginning of the ID of the cluster that the user has named.
    pub(super) fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// `--before-flush` looks at these keyspaces, or else at all.
    pub(super) fn wish(&self, keyspaces: Vec<Keyspace>) -> Wish {
        Wish {
            which: match (&self.which.backup, &self.which.at) {
                (Some(name), _) => Which::Named(name.clone()),
                (_, Some(at)) => Which::At(at.ms),
                _ if self.which.before_flush => Which::BeforeFlush,
                _ => Which::Latest,
            },
            cluster: self.cluster.clone(),
            keyspaces,
            target: None,
            now_ms: now_ms(),
        }
    }

    /// The instant for a command that only reads.
    pub(super) fn choose(
        &self,
        repository: &Repository<'_>,
        keyspaces: Vec<Keyspace>,
    ) -> Result<Choice, Failure> {
        let catalog = Catalog::read(repository, &Terminal::default())?;
        let choice = choose(&catalog, &self.wish(keyspaces)).map_err(refused)?;
        if let Some(doubt) = &choice.doubt {
            output::note(&doubt.why);
        }
        Ok(choice)
    }

    /// Says which instant was chosen, unless the user has named a backup.
    pub(super) fn announce(&self, manifest: &Manifest) {
        let chosen = format!("chose the instant {}", local(manifest.instant_ms()));
        match &self.which.at {
            Some(at) => output::note(format!("{chosen}, the last one up to {}", local(at.ms))),
            None if self.which.before_flush => {
                output::note(format!("{chosen}, the last one before the flush"));
            }
            None if self.which.backup.is_none() && manifest.is_continuous() => output::note(chosen),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abbreviation_has_to_be_that_of_the_zone_at_that_time() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = time::timestamp(1_800_000_000_000).to_zoned_datetime(zone);
        let read = |text| in_own_zone(text, &now).map(time::utc);
        let in_summer = read("2026-07-01 14:00 CEST");
        assert_eq!(in_summer.unwrap(), "2026-07-01T12:00:00.000Z");
        assert_eq!(read("2026-07-01 14:00 CET"), None);
        assert_eq!(read("2026-07-01 14:00 JST"), None);
    }
}
