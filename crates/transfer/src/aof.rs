//! Append-only files: Redis' commands as clients send them, and the manifest of their directory.

use std::io::BufRead;

use crate::error::{bad_input, shown};
use crate::{Importer, Obstacle, Result, Sink, Skip, Transaction};

/// The words of a manifest's line. Redis quotes a name with spaces or bytes outside ASCII.
fn words_of(line: &str) -> Option<Vec<String>> {
    let (mut words, mut bytes, mut is_quoted) = (vec![Vec::new()], line.bytes(), false);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => words.last_mut()?.push(match bytes.next()? {
                b'x' => {
                    let digits = [bytes.next()?, bytes.next()?];
                    u8::from_str_radix(str::from_utf8(&digits).ok()?, 16).ok()?
                }
                b't' => b'\t',
                escaped @ (b'"' | b'\\') => escaped,
                _ => return None,
            }),
            _ if byte.is_ascii_whitespace() && !is_quoted => words.push(Vec::new()),
            _ => words.last_mut()?.push(byte),
        }
    }
    let words = words.into_iter().filter(|it| !it.is_empty());
    words
        .map(|it| String::from_utf8(it).ok().filter(|_| !is_quoted))
        .collect()
}

/// The names of the files that a manifest lists: the base, then the increments in order.
///
/// # Errors
/// The manifest is damaged, or names a file outside its directory.
pub fn files_of_manifest(manifest: &[u8]) -> Result<Vec<String>> {
    let (mut base, mut increments) = (Vec::new(), Vec::new());
    for line in String::from_utf8_lossy(manifest).lines() {
        if matches!(line.trim().as_bytes(), [] | [b'#', ..]) {
            continue;
        }
        let words = words_of(line).unwrap_or_default();
        let value = |name: &str| {
            let mut pairs = words.as_chunks().0.iter();
            pairs.find_map(|[key, value]| (*key == name).then_some(value.as_str()))
        };
        let name = value("file").filter(|name| !name.contains('/'));
        match (name, value("type")) {
            (Some(name), Some("b")) if base.is_empty() => base.push(name.to_owned()),
            (Some(name), Some("i")) => increments.push(name.to_owned()),
            // History, which a rewrite has replaced.
            (Some(_), Some("h")) => {}
            _ => return bad_input(format!("the line {} is not valid", shown(line.as_bytes()))),
        }
    }
    base.append(&mut increments);
    match base.is_empty() {
        true => bad_input("the manifest lists no files"),
        false => Ok(base),
    }
}

/// Replays commands, which begin at this offset of their file. A transaction is replayed only if it
/// is complete. Only the last file of a directory may end within a command.
pub(crate) fn read(
    input: &mut dyn BufRead,
    mut offset: u64,
    is_last: bool,
    importer: &mut Importer<'_>,
) -> Result<()> {
    importer.select(0);
    while !input.fill_buf()?.is_empty() {
        let Some(transaction) = Transaction::read(input, offset)? else {
            let why = format!(
                "the file is truncated: the command or transaction at byte {offset} has no end"
            );
            let (kind, key) = (Skip::Truncated, None);
            return match is_last {
                true => importer.obstacle(Obstacle { kind, key, why }),
                false => bad_input(why),
            };
        };
        for (_, words) in transaction.commands {
            let replayed = importer.replay_next(words);
            replayed.map_err(|error| error.at(format!("at byte {offset}")))?;
        }
        offset = transaction.end;
    }
    Ok(())
}
