//! Reading and showing times, and the options that choose an instant.

use std::ffi::CStr;
use std::path::Path;

use chrono::{DateTime, Local};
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

/// Where the library looks for the zone that `TZ` names.
const ZONE_DIRECTORIES: [&str; 4] = [
    "/usr/share/zoneinfo",
    "/share/zoneinfo",
    "/etc/zoneinfo",
    "/usr/share/lib/zoneinfo",
];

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
        && !is_known_zone(&zone, &|path| path.is_file())
    {
        return Err(format!(
            "TZ is `{zone}`, a zone that this machine does not know: correct it, or add a zone to \
             the time, such as `Z` or `+01:00`"
        ));
    }
    let ms = time::parse(text, &Local::now()).or_else(|why| in_own_zone(text).ok_or(why))?;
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
fn in_own_zone(text: &str) -> Option<u64> {
    text.split_whitespace().find_map(|word| {
        let ms = time::parse(&text.replace(word, ""), &Local::now()).ok()?;
        (zone_abbreviation(ms)? == word).then_some(ms)
    })
}

fn zone_abbreviation(at_ms: u64) -> Option<String> {
    let seconds = (at_ms / 1_000).try_into().ok()?;
    // SAFETY: zeros are a valid `tm`, and `localtime_r` writes only to that. A `tm_zone` that it
    // has set is a C string that stays valid, because this process does not change its zone.
    unsafe {
        let mut fields: libc::tm = std::mem::zeroed();
        libc::localtime_r(&raw const seconds, &raw mut fields);
        (!fields.tm_zone.is_null()).then(|| {
            CStr::from_ptr(fields.tm_zone)
                .to_string_lossy()
                .into_owned()
        })
    }
}

/// Whether a value of `TZ` names a file, or is a POSIX rule. The library takes any other for the
/// machine's zone, without an error.
fn is_known_zone(zone: &str, is_file: &dyn Fn(&Path) -> bool) -> bool {
    let name = zone.strip_prefix(':').unwrap_or(zone);
    let mut files = ZONE_DIRECTORIES
        .iter()
        .map(|root| Path::new(root).join(name));
    let offset = zone.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
    let summer = offset.trim_start_matches(|symbol| matches!(symbol, '0'..='9' | '+' | '-' | ':'));
    let is_rule = zone.len() >= offset.len() + 3
        && offset.len() > summer.len()
        && offset.contains(|symbol: char| symbol.is_ascii_digit())
        && (summer.is_empty() || summer.contains(','));
    let is_quoted_rule = zone.starts_with('<');
    matches!(name, "" | "UTC" | "Etc/UTC")
        || is_rule
        || is_quoted_rule
        || files.any(|file| is_file(&file))
}

/// An instant in the machine's zone, in a form that `--at` takes.
pub(super) fn local(ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(ms as i64).unwrap_or_default();
    time.with_timezone(&Local)
        .to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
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
    fn a_zone_needs_its_file_or_a_whole_rule() {
        let is_file = |path: &Path| path == Path::new("/usr/share/zoneinfo/Asia/Tokyo");
        for zone in [
            "",
            "UTC",
            ":Asia/Tokyo",
            "JST-9",
            "CET-1CEST,M3.5.0,M10.5.0/3",
        ] {
            assert!(is_known_zone(zone, &is_file), "{zone}");
        }
        for zone in ["Europe/Berlin", "asia/tokyo", "CEST", "CET-1CEST", "+01:00"] {
            assert!(!is_known_zone(zone, &is_file), "{zone}");
        }
    }
}
