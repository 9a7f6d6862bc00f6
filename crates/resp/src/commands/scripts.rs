//! Scripts: `EVAL` and its kin, and `SCRIPT`.

use bytes::Bytes;
use mds_commands::{Args, Flags, Handler, Reply, Spec, find_public};
use mds_exec::{DATABASE_QUESTION, Needs, Program, Script};
use mds_node::wire::{News, Publish};

use super::strings::words_of;
use super::{
    Action, Call, Planned, connection, handlers, is_one_server, keyed, ok, reply, reply_when_synced,
};
use crate::connection::space::Space;
use crate::jobs::{Job, RandomKey, ScriptQueries};
use crate::pipeline::answer::Answer;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

fn hash_of(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_ascii_lowercase()
}

/// The script in hand: what `EVAL` and its kin give.
pub(super) fn script_of(
    call: &mut Call<'_>,
    spec: &Spec,
) -> Result<Script, std::borrow::Cow<'static, str>> {
    let hash = (spec.handler == Handler::EvalSha).then(|| hash_of(call.arg(1)));
    let text = match &hash {
        Some(hash) => call.shared.scripts.find(hash).ok_or(NO_SCRIPT)?,
        None => call.command.share(1),
    };
    let count = call.key_count(call.integer(2)?)?;
    let words = words_of(call);
    let (keys, arguments) = words[3..].split_at(count);
    keyed::check_slots(call, keys)?;
    mds_exec::check_length(&text, bytes_max(call))?;
    let script = Script::new(text.clone(), keys.into(), arguments.into())?;
    let hash = hash.unwrap_or_else(|| call.shared.scripts.add(&text));
    let needs = call.shared.scripts.needs(&hash);
    let needs = needs.unwrap_or_else(|| script.needs());
    let needs = needs.with_arguments(arguments);
    call.conn.slots.script = Some(hash.into());
    let is_read = spec.has(Flags::READONLY) || call.conn.client.is_on_replica_port;
    Ok(for_client(call, script, needs, is_read))
}

/// The longest script or library that all nodes take.
pub(super) fn bytes_max(call: &Call<'_>) -> usize {
    if is_one_server(call.view) {
        mds_exec::SCRIPT_BYTES_MAX
    } else {
        mds_exec::SCRIPT_BYTES_MAX_AT_LEVEL_15
    }
}

/// A script with those of its `needs` that this node has to answer.
pub(super) fn with_needs(call: &Call<'_>, script: Script, needs: Needs) -> Script {
    let is_sequenced = call.is_sequenced() && is_one_server(call.view);
    script.with_needs(if is_sequenced {
        needs.at_sequencer()
    } else {
        needs
    })
}

/// As [`with_needs`], and with the rights of the client.
pub(super) fn for_client(call: &Call<'_>, script: Script, needs: Needs, is_read: bool) -> Script {
    let mut script = with_needs(call, script, needs);
    if let Some(user) = &call.conn.script_user() {
        script = script.given_by(user);
    }
    if is_read { script.read_only() } else { script }
}

/// Whether the scripts of the command in hand return their calls: for a monitor, or because their
/// client caches what they read.
pub(super) fn is_traced(call: &Call<'_>) -> bool {
    let is_cached =
        (call.conn.caching.tracking.as_ref()).is_some_and(|tracking| tracking.tracks_next());
    is_cached || !call.shared.monitors.ids.is_empty()
}

pub(super) fn eval(call: &mut Call<'_>, spec: &Spec) -> Planned {
    let script = script_of(call, spec)?;
    run(call, script)
}

/// Runs a script: in a vote on its keys, or, if it does not write, on what is read there.
pub(super) fn run(call: &mut Call<'_>, script: Script) -> Planned {
    let mut keys = script.keys_to_load();
    let is_read = script.is_read();
    let program = Program::from(script);
    let replicas = call.view.replicas_of_vote();
    let (is_cluster, is_traced) = (call.is_cluster(), is_traced(call));
    if let Some(queries) = ScriptQueries::new(&keys, &program, is_cluster, replicas, is_traced) {
        return Ok(Action::run(Job::ScriptQueries(queries)));
    }
    if keys.is_empty() {
        keys = match keyed::run_without_keys(call.now, call.shared.random.draw(), &program) {
            Ok(said) => return reply(said),
            Err(keys) => keys,
        };
        keyed::check_slots(call, &keys)?;
    }
    Ok(match is_read {
        true => keyed::read(keys, program),
        false => keyed::update(keys, program, replicas),
    })
}

/// Plans a script's question, whose permissions the script engine has checked. Returns its reply,
/// or the job that finds it. It changes nothing, whatever the question is.
pub(crate) fn plan_question(call: &mut Call<'_>) -> Result<Reply, Box<Job>> {
    let unexpected = || Reply::Error("ERR this command cannot be called from a script".into());
    if call.arg(0) == DATABASE_QUESTION.as_bytes() {
        return Ok(match call.conn.space {
            Space::Database(database) => Reply::Integer(database.into()),
            Space::Cluster | Space::EachDatabase => Reply::Nil,
        });
    }
    let Some(spec) = find_public(call.arg(0)) else {
        return Ok(unexpected());
    };
    let planned = match spec.handler {
        Handler::Publish | Handler::Spublish => {
            let message = Publish {
                channel: call.command.share(1),
                message: Bytes::new(),
                is_sharded: spec.handler == Handler::Spublish,
            };
            reply(Reply::length(call.shared.receivers(
                &message,
                call.conn.space,
                call.core,
            )))
        }
        _ if !spec.is_question() || !spec.resolve(call.arg(1)).takes(call.len()) => {
            reply(unexpected())
        }
        Handler::Select => connection::selected(call).and_then(|space| match space {
            space if space == call.conn.space => ok(),
            _ => Err("ERR a script can use the keys of one database only".into()),
        }),
        Handler::DbSize | Handler::RandomKey if call.is_cluster() => {
            let name = spec.name;
            Err(format!("ERR a script can call {name} only on the single-Redis port").into())
        }
        Handler::RandomKey => {
            let job = RandomKey::new(
                call.shared.key_ranges.of(call.conn.space, 1),
                call.shared.random.draw(),
                call.now,
            );
            return Err(Box::new(Job::RandomKey(job.for_script())));
        }
        _ => handlers::run(call, spec),
    };
    match planned {
        Ok(Action::Answer(Answer::Reply(reply))) => Ok(reply),
        Ok(Action::Run(job)) => Err(job),
        Ok(_) => Ok(unexpected()),
        Err(why) => Ok(Reply::Error(why)),
    }
}

pub(super) fn script(call: &mut Call<'_>) -> Planned {
    if call.is(1, "LOAD") {
        let text = call.command.share(2);
        mds_exec::check_length(&text, bytes_max(call))?;
        mds_exec::check(&text)?;
        call.shared.peers.outgoing.push(News {
            scripts: vec![text.clone()],
            ..News::default()
        });
        reply_when_synced(Reply::string(call.shared.scripts.load(&text)))
    } else if call.is(1, "EXISTS") {
        let hashes = call.command.args_from(2).map(hash_of);
        let known = hashes.map(|hash| Reply::Integer(call.shared.scripts.has(&hash).into()));
        reply(Reply::Array(known.collect()))
    } else if call.is(1, "SHOW") {
        let text = call.shared.scripts.find(&hash_of(call.arg(2)));
        reply(Reply::Bulk(text.ok_or("NOSCRIPT No matching script.")?))
    } else if call.is(1, "FLUSH") {
        call.expect_len(2..=3)?;
        if call.len() == 3 && !call.is(2, "SYNC") && !call.is(2, "ASYNC") {
            return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
        }
        call.shared.scripts.forget_all();
        call.shared.peers.outgoing.push(News {
            forgets_scripts: true,
            ..News::default()
        });
        reply_when_synced(Reply::Ok)
    } else if call.is(1, "KILL") {
        // A script ends at its time limit, and holds up no command of this kind.
        Err("NOTBUSY No scripts in execution right now.".into())
    } else {
        call.other_subcommand()
    }
}
