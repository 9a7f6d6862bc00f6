//! What nodes say to each other on data connections, in words for people.

use bytes::BytesMut;
use mds_node::wire::{Entry, Message, RootReply, Status, Step, Verdict, decode, next_frame};

use crate::world::env::Env;

/// Writes down the whole messages that have arrived, for people.
pub(super) fn say_messages(from: usize, to: usize, input: &BytesMut, env: &mut Env) {
    let mut input = input.clone();
    while let Ok(Some(frame)) = next_frame(&mut input) {
        let what = match decode(frame) {
            Ok(Some(Message::Put(put))) => format!("put {} ({} bytes)", put.id, put.record.len()),
            Ok(Some(Message::PutReply(reply))) => {
                format!("put {}: {}", reply.id, status(reply.status))
            }
            Ok(Some(Message::Get(get))) => format!("get {} of {}", get.id, get.key.escape_ascii()),
            Ok(Some(Message::GetReply(reply))) => {
                let length = reply.record.map_or(0, |record| record.len());
                format!("get {}: {}, {length} bytes", reply.id, status(reply.status))
            }
            Ok(Some(Message::Scan(scan))) => {
                format!("scan {} of partition {}", scan.id, scan.partition)
            }
            Ok(Some(Message::ScanReply(reply))) => {
                format!("scan {}: {}", reply.id, status(reply.status))
            }
            Ok(Some(Message::Ballot(ask))) => {
                let what = match (ask.is_abort, ask.is_commit) {
                    (true, _) => "abort",
                    (_, true) => "commit",
                    _ => "prepare",
                };
                let keys = 1 + ask.others.len();
                let first = ask.key.escape_ascii();
                format!("{what} {} on {keys} keys, first {first}", ask.id)
            }
            Ok(Some(Message::Promise(reply))) => {
                let (status, tied) = (status(reply.status), reply.intent_keys.len());
                format!("promise {}: {status}, {tied} write intents", reply.id)
            }
            Ok(Some(Message::Accept(store))) => {
                let (records, keys) = (1 + store.others.len(), store.keys.len().max(1));
                format!("accept {}: {records} records of {keys} keys", store.id)
            }
            Ok(Some(Message::Batch(batch))) => {
                let entries = batch.into_entries().flatten().map(|(id, it)| match it {
                    Entry::Write(record) => format!("put {id} ({} bytes)", record.encoded_len()),
                    Entry::Written => format!("put {id}: {}", status(Status::Ok as i32)),
                    Entry::Read(key, _) => format!("get {id} of {}", key.escape_ascii()),
                    Entry::Same { .. } => format!("get {id}: the same record"),
                });
                entries.collect::<Vec<_>>().join("; ")
            }
            Ok(Some(Message::ScriptText(script))) => format!("text of script {}", script.number),
            // Health, not data.
            Ok(Some(Message::Ping(_) | Message::Pong(_))) => continue,
            Ok(Some(other)) => sequencer_words(&other).unwrap_or_else(|| sync_words(&other)),
            Ok(None) | Err(_) => "a message that cannot be decoded".to_owned(),
        };
        env.line(|| format!("node {} -> node {}: {what}", from + 1, to + 1));
    }
}

/// A message to or from a sequencer in words. `None` for any other message.
fn sequencer_words(message: &Message) -> Option<String> {
    let database = message.database()?;
    let words = match message {
        Message::FindSequencer(it) => format!("who is the sequencer? (attempt {})", it.attempt),
        Message::SequencerStatus(it) => match (&it.ballot, it.successor, &it.refusal) {
            (Some(_), ..) => "this node is the sequencer".to_owned(),
            (_, Some(_), _) => "another node is the sequencer".to_owned(),
            (.., Some(_)) => "this node cannot be the sequencer".to_owned(),
            _ => "the commands are still running".to_owned(),
        },
        Message::Commands(it) => {
            let numbers = it.commands.iter().map(|command| command.number);
            format!("commands {:?}", Vec::from_iter(numbers))
        }
        Message::Answers(it) => {
            let numbers = Vec::from_iter(it.answers.iter().map(|answer| answer.id));
            format!("answers to {numbers:?}, {} not run", it.not_run.len())
        }
        Message::SequenceRequest(it) => {
            let step = Step::try_from(it.step);
            let step = step.map_or_else(|_| it.step.to_string(), |step| format!("{step:?}"));
            let (step, bytes) = (step.to_lowercase(), it.payload.len());
            format!("{step} {} ({bytes} bytes)", it.id)
        }
        Message::SequenceReply(it) => format!("reply {}: {}", it.id, status(it.status)),
        _ => return None,
    };
    Some(format!("database {database}: {words}"))
}

/// A message of anti-entropy in words. Any other is shown by the name of its type.
fn sync_words(message: &Message) -> String {
    match message {
        Message::Roots(roots) => format!("{} roots", roots.items.len()),
        Message::RootsReply(reply) => {
            let verdict = |answer: &RootReply| Verdict::try_from(answer.verdict);
            let is_equal = |answer: &&RootReply| verdict(answer) == Ok(Verdict::Equal);
            let equal = reply.answers.iter().filter(is_equal).count();
            format!("{equal} of {} roots are equal", reply.answers.len())
        }
        Message::Hashes(hashes) => format!(
            "hashes of partition {}, epoch {}, level {}",
            hashes.partition, hashes.epoch, hashes.level
        ),
        Message::HashesReply(reply) => format!("{} hashes", reply.hashes.len() / 16),
        Message::Rows(rows) => format!(
            "rows of partition {}, epoch {}, buckets {:?}",
            rows.partition, rows.epoch, rows.buckets
        ),
        Message::RowsReply(reply) => format!("{} rows", reply.rows.len()),
        Message::Fetch(fetch) => format!("records of {} keys", fetch.keys.len()),
        Message::FetchReply(reply) => format!("{} records", reply.records.len()),
        Message::Stream(stream) => format!("a page of partition {}", stream.partition),
        Message::StreamReply(reply) => format!(
            "a page: {}, {} records, verified up to epoch {}",
            status(reply.status),
            reply.records.len(),
            reply.settled
        ),
        Message::RepairReports(said) => format!("full repair of {} partitions", said.reports.len()),
        Message::Versions(asked) => format!("versions of partition {}", asked.partition),
        Message::VersionsReply(reply) => format!("{} versions", reply.rows.len()),
        Message::SnapshotRequest(it) => format!("cut {:x}: {:?}", it.snapshot, it.step()),
        Message::SnapshotReply(it) => {
            format!("cut {:x}: {:?} {:?}", it.snapshot, it.step(), it.status())
        }
        other => {
            let debug = format!("{other:?}");
            debug.split('(').next().unwrap_or_default().to_owned()
        }
    }
}

fn status(number: i32) -> String {
    let status = Status::try_from(number);
    status.map_or_else(|_| number.to_string(), |status| format!("{status:?}"))
}

#[cfg(test)]
mod tests {
    use mds_node::wire::{LargeTransfer, SequenceRequest};

    use super::*;

    #[test]
    fn messages_beyond_the_store_are_named() {
        let accept = Message::SequenceRequest(SequenceRequest {
            id: 7,
            database: 3,
            step: Step::Accept as i32,
            ..SequenceRequest::default()
        });
        let words = sequencer_words(&accept);
        assert_eq!(words.unwrap(), "database 3: accept 7 (0 bytes)");
        let other = Message::LargeTransfer(LargeTransfer { bytes: 1 });
        assert_eq!(sequencer_words(&other), None);
        assert_eq!(sync_words(&other), "LargeTransfer");
    }
}
