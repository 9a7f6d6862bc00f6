//! `import status`, `import verify`, `import finish` and `import abort`.

use std::process::ExitCode;

use mds_transfer::verify::{Finding, Verifier};
use mds_transfer::{Cluster, Mapping, Prefixes, Rules, Session, Stage, cutover, fence};
use serde_json::json;

use super::args::{AbortArgs, FinishArgs, VerifyArgs};
use super::follow::{FORCE_ADVICE, await_end, lock_spool};
use super::force;
use super::node::Node;
use super::progress::Progress;
use super::rate::Rate;
use super::redis::Server;
use super::summary::{counted, keyspaces};
use crate::NodeArgs;
use crate::diagnostics::database_name;
use crate::output::{self, Failure};

const NO_IMPORT: &str = "no import is in progress";

fn current(node: &Node) -> Result<Session<'_>, Failure> {
    Session::current(node)?.ok_or_else(|| Failure::not_found(NO_IMPORT))
}

pub(super) fn status(args: &NodeArgs) -> Result<(), Failure> {
    let node = Node::connect(args)?;
    let Some(session) = Session::current(&node)? else {
        return output::json_or_line(args.json, &json!({ "import": null }), NO_IMPORT);
    };
    let note = session.note();
    let again = "If its command is not running, run that again, or `mydatastore import abort`.";
    let (stage, advice) = match note.stage {
        Stage::Closed | Stage::Emptying => ("is preparing the databases", again),
        Stage::Loading => ("is loading", again),
        Stage::Following => (
            "follows its writes",
            "End it with `mydatastore import finish`; add --force if the source is lost.",
        ),
        Stage::Loaded => (
            "is complete, and about to end",
            "If it stays so, repeat the last command.",
        ),
        Stage::Aborting => (
            "is being aborted",
            "If it stays so, run `mydatastore import abort`.",
        ),
    };
    let closed = Vec::from_iter(session.keyspaces().into_iter().map(database_name));
    let import = json!({
        "source": note.source, "stage": note.stage, "closed": closed, "fences": note.fences,
    });
    let advice = advice.to_owned() + &fence::advice(&note.fences);
    let (source, closed) = (&note.source, keyspaces(session.keyspaces()));
    let text = format!("The import of {source} {stage}. Closed to clients: {closed}.\n{advice}");
    output::json_or_line(args.json, &json!({ "import": import }), &text)
}

pub(super) fn abort(args: &AbortArgs) -> Result<(), Failure> {
    let node = Node::connect(&args.node)?;
    let mut session = current(&node)?;
    let note = session.note().clone();
    if !note.fences.is_empty() {
        let server = Server::required(args.source.as_ref().unwrap_or(&note.source), &args.redis)?;
        // A cut-over that is still running must not succeed without its fence.
        session.begin_abort()?;
        output::note(
            match server
                .masters()
                .and_then(|mut it| fence::lift(&note.fences, &mut it))
            {
                Ok(()) => format!("{} accepts writes again", server.name()),
                Err(why) => format!(
                    "the fence was not lifted: {why}{}",
                    fence::advice(&note.fences)
                ),
            },
        );
    }
    abort_session(session, "import", &args.node)?;
    // A follower that is still running removes it itself.
    if let Some(Ok(spool)) = lock_spool(&note) {
        spool.remove();
    }
    Ok(())
}

/// Aborts an import or a restore, as `what` says, and reports that.
pub(super) fn abort_session(
    session: Session<'_>,
    what: &str,
    args: &NodeArgs,
) -> Result<(), Failure> {
    let source = session.note().source.clone();
    let closed = keyspaces(session.keyspaces());
    session.abort()?;
    let text = format!("aborted the {what} of {source}, and opened {closed}");
    let document = json!({ "source": source, "aborted": true });
    output::json_or_line(args.json, &document, text)
}

fn paragraph(heading: &str, finding: &Finding) -> String {
    let examples = finding.examples.iter().map(|it| format!("\n  {it}"));
    match finding.count {
        0 => String::new(),
        count => format!("\n{heading}: {count}{}", String::from_iter(examples)),
    }
}

pub(super) fn verify(args: &VerifyArgs) -> Result<ExitCode, Failure> {
    let node = Node::connect(&args.node)?;
    let mut server = Server::required(&args.source, &args.redis)?;
    server.rate = Rate::new(args.rate).into();
    let (mut session, mut masters) = (Session::current(&node)?, server.masters()?);
    let (records, rules) = match &mut session {
        Some(session) => {
            cutover::check_source(session, &mut masters)?;
            (session.records(), session.rules()?)
        }
        None => (
            node.records()?,
            Rules {
                databases: node.state()?.databases,
                ..args.databases.rules(Some(&server), &args.node)?
            },
        ),
    };
    let mut verifier = Verifier::new(records, session.as_ref(), rules, &mut masters);
    let mut progress = Progress::new();
    verifier
        .compare_all(&mut |report| progress.show(|| format!("{} keys are equal", report.equal)))?;
    drop(progress);
    verifier.look_for_indexes()?;
    let report = verifier.report;
    let text = [
        format!("equal: {}", counted(report.equal, "key", "keys")),
        paragraph("different", &report.different),
        paragraph("changing too fast to compare", &report.changing),
        paragraph("left out, because they cannot be held", &report.left_out),
    ];
    output::json_or_line(args.node.json, &json!(report), text.concat())?;
    Ok(ExitCode::from(
        match (report.different.count, report.changing.count) {
            (0, 0) => 0,
            (0, _) => 3,
            _ => 1,
        },
    ))
}

pub(super) fn finish(args: &FinishArgs) -> Result<(), Failure> {
    let node = Node::connect(&args.node)?;
    let session = current(&node)?;
    let opened = keyspaces(session.keyspaces());
    if session.note().stage == Stage::Loaded {
        session.finish(&[], &mut [])?;
        let document = json!({ "finished": true });
        return output::json_or_line(args.node.json, &document, format!("opened {opened}"));
    }
    let Some(source) = args.source.as_ref().filter(|_| !args.force) else {
        let fences = fence::advice(&session.note().fences);
        let warnings = force::finish(session)?;
        warnings.iter().for_each(output::note);
        let document = json!({ "finished": true, "forced": true, "warnings": warnings });
        let text = format!(
            "opened {opened} without the source, whose last writes may be missing. Point the \
             clients here.{fences}"
        );
        return output::json_or_line(args.node.json, &document, text);
    };
    let masters = Server::required(source, &args.redis)?.masters();
    let mut masters = masters.map_err(|error| error.followed_by(FORCE_ADVICE))?;
    // A fence for a part of the keys would stop the applications that use the others.
    let rules = session.rules()?;
    let takes_all =
        rules.prefixes == Prefixes::default() && !matches!(rules.mapping, Mapping::Only(..));
    let options = cutover::Options {
        fences: args.fence || !args.no_fence && takes_all && fence::is_possible(&mut masters),
        compares_all: args.verify,
        ignores_sentinels: args.ignore_sentinels,
    };
    let mut warnings = Vec::new();
    for master in &mut masters {
        warnings.extend(master.cut_over_warnings()?);
    }
    let note = session.note().clone();
    node.allow_interrupt();
    let done = cutover::finish(session, &mut masters, options, &|| node.end_interrupts())?;
    let (equal, pause_ms) = (
        counted(done.report.equal, "key was", "keys were"),
        done.pause_ms,
    );
    let mut text = format!(
        "opened {opened} in {pause_ms} ms; {equal} compared and equal. Point the clients here."
    );
    text += &fence::advice(&done.fences);
    if !done.fences.is_empty() {
        text += "\nA restart ends the fence, so stop that Redis for good, and disable its service.";
    }
    text.extend(warnings.iter().map(|warning| format!("\n{warning}")));
    let document = json!({
        "finished": true, "pause_ms": pause_ms, "compared": done.report, "warnings": warnings,
    });
    output::json_or_line(args.node.json, &document, &text)?;
    await_end(&note, &mut masters);
    Ok(())
}
