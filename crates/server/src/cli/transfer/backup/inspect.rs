//! `backup list`, `backup verify` and `backup cat`. They only read, and need no cluster.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::process::ExitCode;

use bytes::Bytes;
use mds_transfer::backup::{self, Contents, Manifest, Names, Timeline, Verified};
use mds_transfer::{Error, Storage, json_lines, keyspace_name};
use serde_json::json;

use super::args::{CatArgs, ListArgs, LocationArgs, VerifyArgs};
use super::instant::{describe, local};
use super::terminal::Terminal;
use super::{LOCATION_VARIABLE, Reads, about, bytes_of, document, gaps, report_losses};
use crate::cli::diagnostics::database_name;
use crate::cli::transfer::summary::counted;
use crate::client::environment;
use crate::output::{self, Failure};

fn row(manifest: &Manifest) -> Vec<String> {
    let state = match manifest.gaps.is_empty() {
        true => "complete",
        false => "incomplete",
    };
    let age_h = super::super::node::now_ms().saturating_sub(manifest.taken_at_ms()) / 3_600_000;
    let age = match age_h {
        ..2 => output::ago(manifest.taken_at_ms()),
        2..48 => format!("{age_h} h ago"),
        _ => format!("{} days ago", age_h / 24),
    };
    vec![
        manifest.id.clone(),
        age,
        about(manifest) + &manifest.key_count().to_string(),
        mds_units::size_text(manifest.bytes()),
        mds_units::size_text(manifest.added_bytes()),
        state.to_owned(),
        manifest.cluster.clone(),
    ]
}

fn show_timeline(timeline: &Timeline) -> Result<(), Failure> {
    let spans = timeline.spans.iter().map(|it| {
        vec![
            local(it.from_ms),
            local(it.to_ms),
            mds_units::size_text(it.bytes),
        ]
    });
    let events = timeline
        .events
        .iter()
        .map(|it| vec![describe(it), local(it.before_ms)]);
    let tables: [(&[&str], Vec<_>); 2] = [
        (&["any second from", "to", "deltas"], spans.collect()),
        (&["event", "last instant before"], events.collect()),
    ];
    for (heads, rows) in tables.into_iter().filter(|it| !it.1.is_empty()) {
        output::line("")?;
        output::fitted(heads, rows)?;
    }
    Ok(())
}

pub(super) fn list(args: &ListArgs) -> Result<ExitCode, Failure> {
    let location = args.place.open(Reads::Keys)?;
    let repository = location.repository();
    let (mut rows, mut documents, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    let place = repository.store.place("");
    if !place.contains("://") && !std::path::Path::new(&place).exists() {
        return Err(Failure::usage(format!(
            "the directory {place} does not exist"
        )));
    }
    let mut timeline = Timeline::default();
    for id in repository.ids()? {
        match repository.manifest(&id) {
            Ok(manifest) => {
                if !manifest.gaps.is_empty() && !args.json {
                    output::note(format!("{id} is incomplete: {}", gaps(&manifest)));
                }
                timeline.add(&repository, &manifest)?;
                rows.push(row(&manifest));
                documents.push(document(&manifest));
            }
            Err(error @ (Error::Input(_) | Error::Refused(_))) => {
                documents.push(json!({ "id": id, "error": error.to_string() }));
                errors.push(error);
            }
            Err(error) => return Err(error.into()),
        }
    }
    if let (true, Some(error @ Error::Refused(_))) = (rows.is_empty(), errors.last()) {
        return Err(error.clone().into());
    }
    if args.json {
        output::json(
            &json!({ "backups": documents, "spans": timeline.spans, "events": timeline.events }),
        )?;
    } else if documents.is_empty() {
        output::line(format!("{place} has no backup"))?;
    } else {
        let heads = ["backup", "taken", "keys", "size", "new", "state", "cluster"];
        output::fitted(&heads, rows)?;
        show_timeline(&timeline)?;
        errors.iter().for_each(output::note);
    }
    let is_damaged = errors.iter().any(|it| matches!(it, Error::Input(_)));
    match errors.is_empty() || is_damaged {
        true => Ok(ExitCode::from(u8::from(is_damaged))),
        false => Err(Failure::usage("some backups could not be opened")),
    }
}

pub(super) fn verify(args: &VerifyArgs) -> Result<ExitCode, Failure> {
    let location = args.place.open(Reads::Values)?;
    let repository = location.repository();
    let id = args.which.choose(&repository, &[], None)?;
    let found = match repository.open(&id) {
        Err(Error::Input(why)) => Verified {
            faults: vec![why],
            ..Verified::default()
        },
        manifest => {
            let manifest = manifest?;
            if !manifest.gaps.is_empty() {
                output::note(format!("the backup is incomplete: {}", gaps(&manifest)));
            }
            backup::verify(
                &Contents::open(&repository, &manifest)?,
                &Terminal::default(),
            )?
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
    let manifest = repository.open(&args.which.choose(&repository, &[keyspace], None)?)?;
    args.which.announce(&manifest);
    let mut contents = Contents::open(&repository, &manifest)?;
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
    for other in manifest.keys().into_keys() {
        if contents.key(other, &name)?.is_some() {
            why += &format!("; try --db {}", database_name(other));
            break;
        }
    }
    Err(Failure::not_found(why))
}
