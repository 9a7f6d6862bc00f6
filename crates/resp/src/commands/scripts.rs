//! Scripts: `EVAL` and its kin, and `SCRIPT`.

use bytes::Bytes;
use mds_commands::{Args, Flags, Handler, Reply, Spec, find_public};
use mds_exec::{Program, SAMPLE_KEYS, Script};
use mds_node::wire::{News, Publish};

use super::strings::words_of;
use super::{Action, Call, Planned, connection, handlers, keyed, ok, reply};
use crate::jobs::{Job, ScriptQueries, Walk, WalkKind};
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
    let script = Script::new(text.clone(), keys.into(), arguments.into())?;
    let hash = hash.unwrap_or_else(|| call.shared.scripts.add(&text));
    let script = match call.shared.scripts.needs(&hash) {
        Some(needs) => script.with_needs(needs),
        None => script,
    };
    let script = match &call.conn.script_user() {
        Some(user) => script.given_by(user),
        None => script,
    };
    Ok(match spec.has(Flags::READONLY) {
        true => script.read_only(),
        false => script,
    })
}

/// Whether the scripts of the command in hand return their calls: for a monitor, or because their
/// client caches what they read.
pub(super) fn is_traced(call: &Call<'_>) -> bool {
    let is_cached =
        (call.conn.caching.tracking.as_ref()).is_some_and(|tracking| tracking.tracks_next());
    is_cached || !call.shared.monitors.ids.is_empty()
}

/// Runs a script: in a vote on its keys, or, if it does not write, on what is read there.
pub(super) fn eval(call: &mut Call<'_>, spec: &Spec) -> Planned {
    let script = script_of(call, spec)?;
    let mut keys = script.keys_to_load();
    let is_read = script.is_read();
    let program = Program::from(script);
    let replicas = call.view.replicas_of_vote();
    let (is_cluster, is_traced) = (call.is_cluster(), is_traced(call));
    if let Some(queries) = ScriptQueries::new(&keys, &program, is_cluster, replicas, is_traced) {
        return Ok(Action::run(Job::ScriptQueries(queries)));
    }
    if keys.is_empty() {
        keys = match keyed::run_without_keys(call.now, &program) {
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
            let peers = &call.shared.peers;
            let elsewhere = peers.receivers(&message, call.conn.space, call.core);
            let here = call.shared.subscriptions.receivers(&message).len();
            reply(Reply::length(here + elsewhere))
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
            let sample = WalkKind::Sample(SAMPLE_KEYS, call.shared.random.draw());
            return Err(Box::new(Job::Walk(Walk::new(sample, 0, 1))));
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
        mds_exec::check(&text)?;
        call.shared.peers.outgoing.push(News {
            scripts: vec![text.clone()],
            ..News::default()
        });
        reply(Reply::string(call.shared.scripts.load(&text)))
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
        ok()
    } else if call.is(1, "KILL") {
        // None runs for longer than a second.
        Err("NOTBUSY No scripts in execution right now.".into())
    } else {
        call.other_subcommand()
    }
}
