//! `import status`, `import verify`, `import finish` and `import abort`.

use std::process::ExitCode;

use mds_transfer::verify::{Finding, Verifier};
use mds_transfer::{Session, Stage, cutover};
use serde_json::json;

use super::args::{FinishArgs, VerifyArgs};
use super::node::Node;
use super::progress::Progress;
use super::redis::Server;
use super::summary::{counted, keyspaces};
use crate::cli::NodeArgs;
use crate::cli::diagnostics::database_name;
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
            "End it with `mydatastore import finish`.",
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
    let import = json!({ "source": note.source, "stage": note.stage, "closed": closed });
    let (source, closed) = (&note.source, keyspaces(session.keyspaces()));
    let text = format!("The import of {source} {stage}. Closed to clients: {closed}.\n{advice}");
    output::json_or_line(args.json, &json!({ "import": import }), &text)
}

pub(super) fn abort(args: &NodeArgs) -> Result<(), Failure> {
    let node = Node::connect(args)?;
    abort_session(current(&node)?, "import", args)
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
    let server = Server::required(&args.source, &args.redis)?;
    let (session, mut masters) = (Session::current(&node)?, server.masters()?);
    let (records, mapping) = match &session {
        Some(session) => {
            cutover::check_source(session, &mut masters)?;
            (session.records(), session.note().mapping)
        }
        None => (
            node.records()?,
            args.databases.mapping(Some(&server), &args.node)?,
        ),
    };
    let mut verifier = Verifier::new(records, session.as_ref(), mapping, &mut masters);
    let mut progress = Progress::new();
    verifier
        .compare_all(&mut |report| progress.show(|| format!("{} keys are equal", report.equal)))?;
    drop(progress);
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
    let server = Server::required(&args.source, &args.redis)?;
    let session = current(&node)?;
    let opened = keyspaces(session.keyspaces());
    if session.note().stage == Stage::Loaded {
        session.finish(&[], &mut [])?;
        let document = json!({ "finished": true });
        return output::json_or_line(args.node.json, &document, format!("opened {opened}"));
    }
    let options = cutover::Options {
        fences: args.fence,
        compares_all: args.verify,
    };
    let done = cutover::finish(session, &mut server.masters()?, options)?;
    let (equal, pause_ms) = (
        counted(done.report.equal, "key was", "keys were"),
        done.pause_ms,
    );
    let mut text = format!(
        "opened {opened} in {pause_ms} ms; {equal} compared and equal. Point the clients here."
    );
    if args.fence {
        let name = server.name();
        text += &format!(
            "\n{name} refuses writes until `CONFIG SET min-replicas-to-write 0`, or its restart."
        );
    }
    let document = json!({ "finished": true, "pause_ms": pause_ms, "compared": done.report });
    output::json_or_line(args.node.json, &document, &text)
}
