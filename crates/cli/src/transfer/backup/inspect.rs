//! `backup list`, `backup verify` and `backup cat`. They only read, and need no cluster.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::process::ExitCode;

use bytes::Bytes;
use mds_backup::Reads;
use mds_backup::format::{self, Catalog, Contents, Description, Listed, Listing, Names, Verified};
use mds_transfer::{Error, Storage, json_lines, keyspace_name};
use serde_json::json;

use super::args::{CatArgs, ListArgs, LocationArgs, VerifyArgs};
use super::instant::{describe, local};
use super::terminal::Terminal;
use super::{LOCATION_VARIABLE, bytes_of, gaps, key_count, report_losses};
use crate::client::environment;
use crate::diagnostics::database_name;
use crate::output::{self, Failure};
use crate::transfer::node::now_ms;
use crate::transfer::summary::counted;
use crate::transfer::temp::TMPDIR;

fn row(backup: &Description, is_in_future: bool) -> Vec<String> {
    let state = if is_in_future {
        "in the future"
    } else if backup.gaps.is_empty() {
        "complete"
    } else {
        "incomplete"
    };
    let age_h = now_ms().saturating_sub(backup.taken_at_ms) / 3_600_000;
    let age = match age_h {
        _ if backup.taken_at_ms > now_ms() + format::AHEAD_MS_MAX => local(backup.taken_at_ms),
        ..2 => output::ago(backup.taken_at_ms),
        2..48 => format!("{age_h} h ago"),
        _ => format!("{} days ago", age_h / 24),
    };
    let kind = if backup.is_continuous {
        "base"
    } else {
        "scheduled"
    };
    vec![
        backup.id.clone(),
        age,
        key_count(backup),
        mds_units::size_text(backup.bytes),
        mds_units::size_text(backup.added_bytes),
        state.to_owned(),
        backup.cluster.clone(),
        kind.to_owned(),
    ]
}

/// The spans and events name their cluster only if there are several.
fn show_timeline(listing: &Listing, has_clusters: bool) -> Result<(), Failure> {
    let spans = listing.spans.iter().map(|span| {
        let bytes = mds_units::size_text(span.bytes);
        vec![
            local(span.from_ms),
            local(span.to_ms),
            bytes,
            span.cluster.clone(),
        ]
    });
    let events = listing.events.iter().map(|listed| {
        let event = &listed.event;
        vec![
            describe(event),
            local(event.before_ms),
            listed.cluster.clone(),
        ]
    });
    let tables: [(&[&str], Vec<_>); 2] = [
        (
            &["any second from", "to", "deltas", "cluster"],
            spans.collect(),
        ),
        (
            &["event", "last instant before", "cluster"],
            events.collect(),
        ),
    ];
    for (heads, mut rows) in tables.into_iter().filter(|(_, rows)| !rows.is_empty()) {
        let columns = heads.len() - usize::from(!has_clusters);
        rows.iter_mut().for_each(|row| row.truncate(columns));
        output::line("")?;
        output::fitted(&heads[..columns], rows)?;
    }
    Ok(())
}

fn show_listing(catalog: &Catalog, listing: &Listing) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut notes = Vec::new();
    for backup in &listing.backups {
        match backup {
            Listed::Readable {
                description,
                is_in_future,
            } => {
                let id = &description.id;
                if !description.gaps.is_empty() {
                    notes.push(format!("{id} is incomplete: {}", gaps(&description.gaps)));
                }
                if *is_in_future {
                    notes.push(format!(
                        "{id} has a time in the future: the clock of its cluster was wrong, or \
                         that of this machine is"
                    ));
                }
                rows.push(row(description, *is_in_future));
            }
            Listed::Unreadable { error, .. } => notes.push(error.clone()),
        }
    }
    let heads = [
        "backup", "taken", "keys", "size", "new", "state", "cluster", "kind",
    ];
    output::fitted(&heads, rows)?;
    let mut neighbours = catalog.entries.windows(2);
    let has_clusters =
        neighbours.any(|pair| pair[0].description.cluster != pair[1].description.cluster);
    show_timeline(listing, has_clusters)?;
    notes.iter().for_each(output::note);
    Ok(())
}

pub(super) fn list(args: &ListArgs) -> Result<ExitCode, Failure> {
    let location = args.place.open(Reads::Keys)?;
    let catalog = Catalog::read(&location.repository(), &Terminal::default())?;
    if location.is_missing() {
        output::note(format!("the directory {} does not exist", catalog.place));
    }
    let errors = Vec::from_iter(catalog.unreadable.iter().map(|backup| &backup.error));
    if let ([], Some(error @ Error::Refused(_))) = (&catalog.entries[..], errors.last()) {
        return Err(Error::clone(error).into());
    }
    let listing = catalog.listing(now_ms());
    if args.json {
        output::json(&listing)?;
    } else if listing.backups.is_empty() {
        output::line(format!("{} has no backup", catalog.place))?;
    } else {
        show_listing(&catalog, &listing)?;
    }
    if errors.iter().any(|error| matches!(error, Error::Input(_))) {
        return Ok(ExitCode::FAILURE);
    }
    if errors
        .iter()
        .any(|error| matches!(error, Error::Refused(_)))
    {
        return Err(Failure::usage("some backups could not be opened"));
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn verify(args: &VerifyArgs) -> Result<ExitCode, Failure> {
    let location = args.place.open(Reads::Values)?;
    let repository = location.repository();
    let id = args.instant.choose(&repository, Vec::new())?.name;
    let found = match repository.open(&id) {
        Err(Error::Input(why)) => Verified {
            faults: vec![why],
            ..Verified::default()
        },
        manifest => {
            let manifest = manifest?;
            if !manifest.gaps.is_empty() {
                output::note(format!(
                    "the backup is incomplete: {}",
                    gaps(&manifest.described_gaps())
                ));
            }
            let mut contents = Contents::open(&repository, &manifest)?;
            contents.use_temp_space(TMPDIR);
            format::verify(&contents, &Terminal::default())?
        }
    };
    let text = match found.faults.is_empty() {
        true => format!(
            "backup {id} is intact: {} in {}",
            counted(found.keys, "key", "keys"),
            counted(found.files, "file", "files")
        ),
        false => format!(
            "backup {id} is damaged:\n  {}\nLater backups may share these files: take a new one \
             with `backup create --full`.",
            found.faults.join("\n  ")
        ),
    };
    let mut document = json!(found);
    document["id"] = id.into();
    output::json_or_line(args.json, &document, &text)?;
    Ok(ExitCode::from(u8::from(!found.faults.is_empty())))
}

/// Standard output, for a writer that only appends unless a value is damaged.
#[derive(Default)]
struct Pipe {
    is_closed: bool,
}

impl Write for &mut Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = io::stdout().write(bytes);
        written.inspect_err(|error| self.is_closed = error.kind() == ErrorKind::BrokenPipe)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

impl Read for &mut Pipe {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::Unsupported.into())
    }
}

impl Seek for &mut Pipe {
    fn seek(&mut self, _: SeekFrom) -> io::Result<u64> {
        Ok(0)
    }
}

impl Storage for &mut Pipe {
    fn truncate(&mut self, _: u64) -> io::Result<()> {
        let why = "the last key that was printed is damaged: see `mydatastore backup verify`";
        Err(io::Error::other(why))
    }
}

/// With the location in its variable, the only word of a command is the key.
pub(super) fn place_and_key(
    place: &LocationArgs,
    key: Option<&OsString>,
    usage: &str,
) -> Result<(Option<String>, Bytes), Failure> {
    let (word, variable) = (place.location.clone(), environment(LOCATION_VARIABLE));
    match key {
        Some(name) => Ok((word, bytes_of(name))),
        None if variable.is_some() && word != variable => {
            Ok((variable, word.unwrap_or_default().into()))
        }
        None => Err(Failure::usage(usage)),
    }
}

pub(super) fn cat(args: &CatArgs) -> Result<(), Failure> {
    let (key, keyspace) = (
        args.key.as_ref().or(args.prefix.as_ref()),
        args.keyspace.database(),
    );
    let (place, name) =
        place_and_key(&args.place, key, "give the location, and a key or --prefix")?;
    let location = args.place.open_at(place.as_deref(), Reads::Values)?;
    let repository = location.repository();
    let manifest = repository.open(&args.instant.choose(&repository, vec![keyspace])?.name)?;
    args.instant.announce(&manifest);
    let mut contents = Contents::open(&repository, &manifest)?;
    contents.use_temp_space(TMPDIR);
    if args.skip_damaged {
        contents.skip_damage();
    }
    let names = match args.prefix {
        Some(_) => Names::Prefixed(&name),
        None => Names::Exactly(&name),
    };
    let mut pipe = Pipe::default();
    let mut writer = json_lines::Writer::new(&mut pipe);
    let count = contents.export(keyspace, names, &mut writer);
    let count = count.and_then(|count| writer.finish().map(|_| count));
    report_losses(&contents)?;
    // A reader that went away, such as `head`, is no failure.
    if pipe.is_closed || count? > 0 {
        return Ok(());
    }
    let (id, searched) = (&manifest.id, keyspace_name(keyspace));
    let mut why = format!("backup {id} has no such key in {searched}");
    if !manifest.gaps.is_empty() {
        why += &format!(
            ", but it is incomplete: {}",
            gaps(&manifest.described_gaps())
        );
    }
    for other in manifest.keys().into_keys() {
        if contents.key(other, &name)?.is_some() {
            why += &format!("; try --db {}", database_name(other));
            break;
        }
    }
    Err(Failure::not_found(why))
}
