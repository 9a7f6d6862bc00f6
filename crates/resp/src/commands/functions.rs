//! Functions: `FCALL`, and the libraries that they are in.

use bytes::Bytes;
use mds_commands::{Args, Flags, Spec};
use mds_exec::Policy;

use super::{Action, Call, Planned, keyed, scripts};
use crate::jobs::{FunctionCall, Job, LibraryTask, OnLibraries};

fn run(call: &Call<'_>, task: LibraryTask) -> Planned {
    let job = OnLibraries::new(task, call.view.replicas_of_vote());
    Ok(Action::run(Job::Libraries(job)))
}

/// Calls a function; `FCALL_RO` one that never writes.
pub(super) fn fcall(call: &mut Call<'_>, spec: &Spec) -> Planned {
    let count = call.integer(2);
    let count = call.key_count(count.map_err(|_| "ERR Bad number of keys provided")?)?;
    let own = |index| Bytes::copy_from_slice(call.arg(index));
    let keys: Vec<Bytes> = (3..3 + count).map(own).collect();
    keyed::check_slots(call, &keys)?;
    let task = match call.conn.transaction.queue {
        Some(_) => LibraryTask::Queue,
        None => LibraryTask::Call,
    };
    let task = task(FunctionCall {
        function: own(1),
        keys,
        arguments: (3 + count..call.len()).map(own).collect(),
        is_read: spec.has(Flags::READONLY),
        is_cluster: call.is_cluster(),
        is_traced: scripts::is_traced(call),
        user: call.conn.script_user(),
    });
    run(call, task)
}

pub(super) fn function(call: &mut Call<'_>) -> Planned {
    let task = if call.is(1, "LOAD") {
        let mut is_replacing = false;
        for index in 2..call.len() - 1 {
            if !call.is(index, "REPLACE") {
                let option = super::shown(call.arg(index));
                return Err(format!("ERR Unknown option given: {option}").into());
            }
            is_replacing = true;
        }
        LibraryTask::Load(call.command.share(call.len() - 1), is_replacing)
    } else if call.is(1, "LIST") {
        list(call)?
    } else if call.is(1, "DELETE") {
        LibraryTask::Delete(call.command.share(2))
    } else if call.is(1, "FLUSH") {
        call.expect_at_most(3)?;
        if call.len() == 3 && !call.is(2, "SYNC") && !call.is(2, "ASYNC") {
            return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
        }
        LibraryTask::Flush
    } else if call.is(1, "DUMP") {
        LibraryTask::Dump
    } else if call.is(1, "RESTORE") {
        call.expect_at_most(4)?;
        let policies = [
            ("APPEND", Policy::Append),
            ("REPLACE", Policy::Replace),
            ("FLUSH", Policy::Flush),
        ];
        let implied = (call.len() == 3).then_some(Policy::Append);
        let policy = implied.or(call.choice(3, &policies)).ok_or(
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
        )?;
        LibraryTask::Restore(call.command.share(2), policy)
    } else if call.is(1, "STATS") {
        LibraryTask::Stats
    } else if call.is(1, "KILL") {
        // None runs for longer than a moment.
        return Err("NOTBUSY No scripts in execution right now.".into());
    } else {
        return call.other_subcommand();
    };
    run(call, task)
}

fn list(call: &Call<'_>) -> Result<LibraryTask, std::borrow::Cow<'static, str>> {
    let (mut pattern, mut with_text, mut index) = (None, false, 2);
    while index < call.len() {
        if call.is(index, "WITHCODE") && !with_text {
            with_text = true;
        } else if call.is(index, "LIBRARYNAME") && pattern.is_none() {
            index += 1;
            if index == call.len() {
                return Err("ERR library name argument was not given".into());
            }
            pattern = Some(call.command.share(index));
        } else {
            let option = super::shown(call.arg(index));
            return Err(format!("ERR Unknown argument {option}").into());
        }
        index += 1;
    }
    Ok(LibraryTask::List { pattern, with_text })
}
