//! Functions: `FCALL`, and the libraries that they are in.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Args, Flags, Reply, Spec};
use mds_exec::{Libraries, Policy, Script};

use super::strings::words_of;
use super::{Action, Call, Planned, keyed, scripts};
use crate::jobs::{Job, LibraryTask, OnLibraries};

fn run(call: &mut Call<'_>, task: LibraryTask) -> Planned {
    // A call behind it must find what it has stored.
    call.conn.waits.is_fenced = true;
    let job = OnLibraries::new(task, call.view.replicas_of_vote(), scripts::bytes_max(call));
    Ok(Action::run(Job::Libraries(job)))
}

/// The libraries for the `FCALL` in hand.
pub(super) fn libraries<'a>(call: &'a Call<'_>) -> Result<&'a Libraries, Cow<'static, str>> {
    call.shared.libraries.latest().map_err(|error| match error {
        Reply::Error(why) => why.clone(),
        _ => "ERR the function libraries cannot be read".into(),
    })
}

/// The function in hand. `FCALL_RO` takes only one that never writes.
pub(super) fn script_of(call: &Call<'_>, spec: &Spec) -> Result<Script, Cow<'static, str>> {
    let count = call.integer(2);
    let count = call.key_count(count.map_err(|_| "ERR Bad number of keys provided")?)?;
    let words = words_of(call);
    let (keys, arguments) = words[3..].split_at(count);
    keyed::check_slots(call, keys)?;
    let found = libraries(call)?.find(call.arg(1));
    let (library, function) = found.ok_or("ERR Function not found")?;
    if !function.is_read() && spec.has(Flags::READONLY) {
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    if !function.is_read() && call.conn.client.is_on_replica_port {
        return Err("READONLY Can not run script with write flag on readonly replica".into());
    }
    let name = Bytes::from(function.name.clone());
    let script = Script::of_function(library.text.clone(), name, keys.into(), arguments.into());
    Ok(scripts::for_client(
        call,
        script,
        library.needs.with_arguments(arguments),
        function.is_read(),
    ))
}

pub(super) fn fcall(call: &mut Call<'_>, spec: &Spec) -> Planned {
    let script = script_of(call, spec)?;
    call.conn.slots.script = Some(String::from_utf8_lossy(call.arg(1)).into());
    scripts::run(call, script)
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

fn list(call: &Call<'_>) -> Result<LibraryTask, Cow<'static, str>> {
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
