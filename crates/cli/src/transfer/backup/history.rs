//! `backup history`.

use std::io::Cursor;

use bytes::Bytes;
use mds_backup::Reads;
use mds_backup::format::{self, Contents, Names};
use mds_transfer::{Error, Key, Keyspace, Piece, Result, Sink, json_lines, keyspace_name};
use serde_json::{Value, json};

use super::args::HistoryArgs;
use super::inspect::place_and_key;
use super::instant::local;
use super::terminal::Terminal;
use crate::output::{self, Failure};

/// Only the start of a value is read: this many elements, or until they have this length.
const ELEMENTS_MAX: usize = 100;
const BYTES_MAX: usize = 64 * 1024;

/// The characters of a value in the table.
const SHOWN_MAX: usize = 60;

/// Takes the start of a value, and then stops its reader.
struct Preview {
    writer: json_lines::Writer<Cursor<Vec<u8>>>,
    elements: usize,
    bytes: usize,
}

impl Sink for Preview {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.writer.begin(key)
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        if self.elements == ELEMENTS_MAX || self.bytes >= BYTES_MAX {
            return Err(Error::Ended);
        }
        (self.elements, self.bytes) = (self.elements + 1, self.bytes + piece.bytes());
        self.writer.piece(piece)
    }
}

/// The first line that `cat` would print, with `more` if it is not the whole value.
fn value_of(contents: &Contents<'_>, keyspace: Keyspace, name: &Bytes) -> Result<Value> {
    let mut preview = Preview {
        writer: json_lines::Writer::new(Cursor::default()),
        elements: 0,
        bytes: 0,
    };
    let has_more = match contents.export(keyspace, Names::Exactly(name), &mut preview) {
        Ok(0) => return Ok(json!({ "deleted": true })),
        Err(Error::Ended) => true,
        read => read.map(|_| false)?,
    };
    preview.writer.end()?;
    let lines = preview.writer.finish()?.into_inner();
    let first = lines.split(|it| *it == b'\n').next().unwrap_or_default();
    let mut document: Value = serde_json::from_slice(first).map_err(std::io::Error::from)?;
    if has_more {
        document["more"] = true.into();
    }
    Ok(document)
}

fn shortened(document: &Value) -> String {
    let text = document
        .get("value")
        .map(Value::to_string)
        .unwrap_or_default();
    let start = &text[..text.floor_char_boundary(SHOWN_MAX)];
    let has_more = start.len() < text.len() || document["more"] == true;
    output::harmless(start) + if has_more { "..." } else { "" }
}

pub(super) fn history(args: &HistoryArgs) -> Result<(), Failure> {
    let (place, name) = place_and_key(
        &args.place,
        args.key.as_ref(),
        "give the location and a key",
    )?;
    let (location, keyspace) = (
        args.place.open_at(place.as_deref(), Reads::Values)?,
        args.keyspace.database(),
    );
    let (mut rows, mut documents) = (Vec::new(), Vec::new());
    format::history(
        &location.repository(),
        &Terminal::default(),
        args.cluster.clone(),
        (keyspace, &name),
        |at, contents| {
            let mut document = value_of(contents, keyspace, &name)?;
            let text = |field: &str| document[field].as_str().map(str::to_owned);
            rows.push(vec![
                local(at.instant_ms()),
                text("type").unwrap_or_else(|| "deleted".to_owned()),
                document["expires_at_ms"]
                    .as_u64()
                    .map(local)
                    .unwrap_or_default(),
                shortened(&document),
            ]);
            (document["at_ms"], document["backup"]) =
                (at.instant_ms().into(), at.id.clone().into());
            documents.push(document);
            Ok(documents.len() < args.limit as usize)
        },
    )?;
    if documents.is_empty() {
        return Err(Failure::not_found(format!(
            "no backup has this key in {}",
            keyspace_name(keyspace)
        )));
    }
    if args.json {
        return output::json(&json!({ "changes": documents }));
    }
    output::fitted(&["since", "type", "expires", "value"], rows)?;
    if documents.len() == args.limit as usize {
        output::note("--limit shows earlier changes too");
    }
    Ok(())
}
