//! Append-only files: Redis' commands as clients send them, and the manifest of their directory.

use std::io::BufRead;

use bytes::Bytes;

use crate::error::{bad_input, shown};
use crate::redis::read_command;
use crate::{Error, Importer, Obstacle, Result, Sink, Skip};

/// The most bytes of one transaction, which is held in memory until its `EXEC`.
const TRANSACTION_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The names of the files that a manifest lists: the base, then the increments in order.
///
/// # Errors
/// The manifest is damaged, or names a file outside its directory.
pub fn files_of_manifest(manifest: &[u8]) -> Result<Vec<String>> {
    let (mut base, mut increments) = (Vec::new(), Vec::new());
    for line in String::from_utf8_lossy(manifest).lines() {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        if words.first().is_none_or(|word| word.starts_with('#')) {
            continue;
        }
        let value = |name| {
            let mut pairs = words.as_chunks().0.iter();
            pairs.find_map(|[key, value]| (*key == name).then_some(*value))
        };
        let name = value("file").filter(|name| !name.contains(['/', '"']));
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
    let mut transaction: Option<Vec<Vec<Bytes>>> = None;
    let mut complete = offset;
    importer.select(0);
    while !input.fill_buf()?.is_empty() {
        let at = |error: Error| error.at(format!("at byte {offset}"));
        let Some((words, length)) = read_command(input).map_err(at)? else {
            offset += 1;
            break;
        };
        let is = |name: &str| {
            words
                .first()
                .is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()))
        };
        match &mut transaction {
            _ if words.is_empty() => {}
            None if is("MULTI") => transaction = Some(Vec::new()),
            None => importer.replay_next(words).map_err(at)?,
            Some(commands) if is("EXEC") => {
                let mut commands = std::mem::take(commands).into_iter();
                commands.try_for_each(|words| importer.replay_next(words).map_err(at))?;
                transaction = None;
            }
            Some(_) if offset - complete > TRANSACTION_BYTES_MAX => {
                return Err(at(Error::Input(
                    "a transaction has more than 1 GiB".to_owned(),
                )));
            }
            Some(commands) => commands.push(words),
        }
        offset += length;
        if transaction.is_none() {
            complete = offset;
        }
    }
    let why =
        format!("the file is truncated: the command or transaction at byte {complete} has no end");
    match (offset == complete, is_last) {
        (true, _) => Ok(()),
        (false, false) => bad_input(why),
        (false, true) => importer.obstacle(Obstacle {
            kind: Skip::Truncated,
            key: None,
            why,
        }),
    }
}
