//! Holds backups against the model.
//!
//! A backup is what a power failure at the instant of its cut would have left. So a group's history
//! is cut off there: the requests that were not answered before its last pin may or may
//! not have taken effect, whatever became of them later. Then a read of all keys in the backup has
//! to fit into a serial order.

use bytes::Bytes;
use mds_commands::{Found, WorkingSet};
use mds_types::database::key_in;
use mds_types::limits::VALUE_BYTES_MAX;

use super::clients::TIMEOUT_NS;
use super::history::{Command, Ending, Group, Operation};
use super::model::Rules;
use super::reply::Reply;
use super::search::{Verdict, check};
use super::workload::read_all;
use crate::checks::exemptions::Exemption;
use crate::workloads::backups::Backup;
use crate::world::connection::Port;
use crate::world::env::Env;

const INVARIANT: &str = "a backup has each slot as it was at one instant";

/// A history with more unanswered writes takes too long to search.
const UNANSWERED_MAX: usize = 16;

/// Judges each group in the backups that were taken while it was used, and in the next one.
pub(crate) fn judge(group: &Group, backups: &[Backup], rules: Rules, env: &mut Env) {
    let sent = || group.operations.iter().map(|it| it.sent_ns);
    let (Some(first_ns), Some(last_ns)) = (sent().min(), sent().max()) else {
        return;
    };
    for backup in backups.iter().filter(|it| it.taken_ns >= first_ns) {
        judge_one(group, backup, rules, env);
        if backup.pinned_ns > last_ns {
            return;
        }
    }
}

fn judge_one(group: &Group, backup: &Backup, rules: Rules, env: &mut Env) {
    let sent = group.operations.iter();
    let sent = sent.filter(|it| it.sent_ns <= backup.taken_ns);
    let cut_off = |operation: &Operation| {
        let is_over = match operation.ending {
            Ending::Replied(_, at_ns) => at_ns < backup.pinned_ns,
            Ending::Refused => operation.sent_ns + TIMEOUT_NS < backup.pinned_ns,
            Ending::Unknown => false,
        };
        let mut operation = operation.clone();
        if !is_over {
            operation.ending = Ending::Unknown;
        }
        operation
    };
    let mut history: Vec<Operation> = sent.map(cut_off).collect();
    let is_open = |it: &&Operation| it.ending == Ending::Unknown && !it.request.is_read();
    let unanswered = history.iter().filter(is_open).count();
    if unanswered > UNANSWERED_MAX {
        return env.watch.exemptions.grant(Exemption::UndecidedBackup);
    }
    let request = read_all(group);
    let replies = request.commands().iter().map(|it| run(group, backup, it));
    history.push(Operation {
        connection: 0,
        sent_ns: backup.pinned_ns,
        ending: Ending::Replied(Reply::Array(replies.collect()), backup.taken_ns),
        request,
    });
    match check(&history, rules) {
        Verdict::Serializable if unanswered > 0 => env.reached.count("backup amid writes checked"),
        Verdict::Serializable => env.reached.count("backup at rest checked"),
        Verdict::Undecided => env.watch.exemptions.grant(Exemption::UndecidedBackup),
        Verdict::NotSerializable(stuck) => {
            let (keys, stuck) = (group.keys.join(" "), stuck.join("\n    "));
            let detail = format!("on {keys}, no serial order explains any of:\n    {stuck}");
            env.violated(INVARIANT, detail);
        }
    }
}

/// Runs a command that reads one key on the records of a backup.
fn run(group: &Group, backup: &Backup, command: &Command) -> Reply {
    let words = command.words().into_iter();
    let words: Vec<Bytes> = words.map(|it| Bytes::from(it.to_owned())).collect();
    let database = (group.port == Port::Single).then_some(group.database);
    let stored = database.map_or_else(|| words[1].clone(), |it| key_in(it, &words[1]));
    let mut db = WorkingSet::new(backup.cut.at_ms, VALUE_BYTES_MAX, 0);
    db.place(words[1].clone(), backup.records.get(&stored).map(Found::of));
    for (name, page) in backup.pages(database) {
        db.place(name, Some(Found::of(page)));
    }
    let reply = db.run(&words);
    match db.is_torn() || db.is_short_of_pages() {
        true => Reply::Error("DAMAGED".to_owned()),
        false => reply.map_or_else(|why| Reply::Error(why.into_owned()), |it| reduced(&it)),
    }
}

fn reduced(reply: &mds_commands::Reply) -> Reply {
    use mds_commands::Reply as Full;
    match reply {
        Full::Nil | Full::NilArray => Reply::Nil,
        Full::Integer(number) => Reply::Integer(*number),
        Full::Bulk(bytes) => Reply::Text(String::from_utf8_lossy(bytes).into_owned()),
        Full::Array(all) => Reply::Array(all.iter().map(reduced).collect()),
        Full::Error(why) => Reply::Error(why.to_string()),
        other => Reply::Error(format!("UNMODELLED {other:?}")),
    }
}
