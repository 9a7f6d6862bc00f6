//! `backup follow` and `backup forget`.

use std::sync::Mutex;

use mds_backup::follower::{Follower, Lease, Surroundings};
use mds_backup::format::{Continuous, Host, time};
use mds_backup::{Reads, random};
use mds_http::percent_encode;
use mds_transfer::Error;
use mds_transfer::follower::PATH;
use serde_json::json;
use ureq::http::Method;

use super::args::{FollowArgs, ForgetArgs};
use super::terminal::{Terminal, catch_interrupts, check_interrupt};
use crate::client::Call;
use crate::output::{self, Failure};
use crate::transfer::node::{Node, now_ms};

struct Console {
    is_json: bool,
    /// The progress bar, until the first line is printed.
    terminal: Mutex<Option<Terminal>>,
}

impl Surroundings for Console {
    fn say(&self, text: &str, is_warning: bool) {
        drop(self.terminal.lock().map(|mut it| it.take()));
        let document = json!({ "at_ms": now_ms(), "message": text, "warning": is_warning });
        // The backup goes on if the reader of its output has gone.
        let _ = output::line(match self.is_json {
            true => document.to_string(),
            false => format!("{} {text}", time::utc(now_ms())),
        });
    }

    fn is_stopped(&self) -> bool {
        check_interrupt().is_err()
    }

    fn show(&self, work: &str, done_of: (u64, u64), unit: &str) {
        if let Ok(Some(terminal)) = self.terminal.lock().as_deref() {
            let _ = terminal.progress(work, done_of, unit);
        }
    }
}

pub(super) fn follow(args: &FollowArgs, defaults: Continuous) -> Result<(), Failure> {
    let (location, node) = (args.place.open(Reads::Keys)?, Node::connect(&args.node)?);
    // A wrong address, password or key ends the command. Later failures do not.
    node.source()?;
    let repository = location.repository();
    if let Some(Err(error @ Error::Refused(_))) =
        repository.ids()?.pop().map(|id| repository.manifest(&id))
    {
        return Err(error.into());
    }
    catch_interrupts();
    let mut settings = defaults;
    for (count, given) in settings.periods.iter_mut().zip(args.periods.counts()) {
        *count = given.unwrap_or(*count);
    }
    settings.deltas_kept_ms = args.keep_deltas.unwrap_or(settings.deltas_kept_ms);
    let interval_ms = args.every_ms.or(args.interval);
    settings.interval_ms = interval_ms.unwrap_or(settings.interval_ms);
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let follower = Follower {
        api: &node,
        location: &location,
        settings,
        lease: Lease::new(random(), host, location.name()),
        surroundings: &Console {
            is_json: args.node.json,
            terminal: Mutex::new(Some(Terminal::default())),
        },
    };
    follower.run();
    Ok(())
}

pub(super) fn forget(args: &ForgetArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    let forget = |location: &[u8]| {
        let path = format!("{PATH}?location={}", percent_encode(location));
        client.call(&Call::new(Method::DELETE, path))?.success()
    };
    // `follow` reports a directory under its absolute path.
    forget(args.location.as_bytes()).or_else(|failure| {
        match std::path::absolute(&args.location) {
            Ok(path) => forget(path.as_os_str().as_encoded_bytes()),
            Err(_) => Err(failure),
        }
    })?;
    let text = format!(
        "the cluster no longer expects a backup in {}; its files stay",
        args.location
    );
    output::json_or_line(args.node.json, &json!({ "forgotten": args.location }), text)
}
