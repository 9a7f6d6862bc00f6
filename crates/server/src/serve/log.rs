//! The log: one line an event, on standard error. A line that cannot be written is dropped.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use mds_log::RateLimit;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::ServeError;
use crate::config::{LogFormat, NodeConfig};

/// The parts that meet a full or damaged disk again with every request. `log` is the target of the
/// storage engine's libraries.
const LIMITED: &[&str] = &[
    "mds_disk",
    "mds_storage",
    "mds_dynamo::store_io",
    "mds_dynamo::sync_io",
    "mds_node::store_io",
    "mds_runtime::retrying_disk",
    "mds_runtime::read_thread",
    "mds_runtime::store_thread",
    "log",
];

/// Opens the log of this process: text for people, coloured on a terminal only, or a JSON object a
/// line. A node that starts again in the same process keeps its log.
pub(super) fn open(config: &NodeConfig) -> Result<(), ServeError> {
    static IS_OPEN: AtomicBool = AtomicBool::new(false);
    if IS_OPEN.swap(true, Relaxed) {
        return Ok(());
    }
    let filter = EnvFilter::try_new(directives(&config.log_level)).map_err(|error| {
        ServeError(format!(
            "log_level `{}` is not a valid level or filter: {error}",
            config.log_level
        ))
    })?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| &mds_log::STDERR);
    let limit = RateLimit::of(LIMITED);
    mds_log::survive_file_size_limit();
    let opened = match config.log_format {
        LogFormat::Text => {
            let ansi = std::io::stderr().is_terminal();
            let lines = lines.with_ansi(ansi).with_target(false);
            lines.finish().with(limit).try_init()
        }
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .finish()
            .with(limit)
            .try_init(),
    };
    opened.map_err(|error| ServeError(format!("cannot initialize logging: {error}")))
}

/// How the names of the crates begin whose life a bare level is about.
const OWN_CRATES: &[&str] = &["mydatastore", "mds_"];

/// A bare level is meant for this program. Libraries say at `info` what only their authors
/// understand, openraft even at `warn` (a vote that a busy peer did not answer).
fn directives(log_level: &str) -> String {
    let Ok(level) = log_level.trim().parse::<LevelFilter>() else {
        return log_level.to_owned();
    };
    let others = level.min(LevelFilter::WARN);
    let own = OWN_CRATES.iter().map(|name| format!(",{name}={level}"));
    format!("{others},openraft=error{}", own.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_level_is_about_this_program() {
        assert_eq!(
            directives("info"),
            "warn,openraft=error,mydatastore=info,mds_=info"
        );
        assert!(directives("error").starts_with("error,"));
        assert_eq!(directives("info,openraft=debug"), "info,openraft=debug");
        for level in ["error", "warn", "info", "debug", "trace", "off"] {
            assert!(EnvFilter::try_new(directives(level)).is_ok(), "{level}");
        }
    }
}
