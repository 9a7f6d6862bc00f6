//! A limit on how often one log statement is heard.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Lines of one log statement in a [`WINDOW`], at most.
const LINES_MAX: u32 = 5;
const WINDOW: Duration = Duration::from_secs(60);

static SUPPRESSED: AtomicU64 = AtomicU64::new(0);

/// Lines that a [`RateLimit`] has left out.
pub fn suppressed_lines() -> u64 {
    SUPPRESSED.load(Ordering::Relaxed)
}

/// A layer that lets each log statement of some targets through five times a minute. Debug and
/// trace events are not limited.
#[derive(Debug)]
pub struct RateLimit {
    targets: &'static [&'static str],
    /// When each statement's window began, and its lines since. Bounded by the program's text.
    windows: Mutex<HashMap<Identifier, (Instant, u32)>>,
}

impl RateLimit {
    /// Limits the targets that begin with one of these.
    pub fn of(targets: &'static [&'static str]) -> RateLimit {
        RateLimit {
            targets,
            windows: Mutex::default(),
        }
    }

    fn admits(&self, event: &Event<'_>, now: Instant) -> bool {
        let about = event.metadata();
        let is_limited = self.targets.iter().any(|it| about.target().starts_with(it));
        if !is_limited || *about.level() > Level::INFO {
            return true;
        }
        let mut windows = self.windows.lock();
        let (began, lines) = windows.entry(about.callsite()).or_insert((now, 0));
        if now.duration_since(*began) >= WINDOW {
            (*began, *lines) = (now, 0);
        }
        *lines = lines.saturating_add(1);
        *lines <= LINES_MAX
    }
}

impl<S: Subscriber> Layer<S> for RateLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let is_admitted = self.admits(event, Instant::now());
        SUPPRESSED.fetch_add((!is_admitted).into(), Ordering::Relaxed);
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    /// Counts the events that a limit admits, by a clock that the test sets.
    struct Heard {
        limit: RateLimit,
        now: Arc<Mutex<Instant>>,
        count: Arc<AtomicU64>,
    }

    impl<S: Subscriber> Layer<S> for Heard {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let is_admitted = self.limit.admits(event, *self.now.lock());
            self.count.fetch_add(is_admitted.into(), Ordering::Relaxed);
        }
    }

    #[test]
    fn each_statement_of_a_limited_target_is_heard_a_few_times_a_minute() {
        let (now, count) = (Arc::new(Mutex::new(Instant::now())), Arc::default());
        let heard = Heard {
            limit: RateLimit::of(&["disk"]),
            now: now.clone(),
            count: Arc::clone(&count),
        };
        let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(heard));
        let lines_of = |log: fn()| {
            (0..100).for_each(|_| log());
            count.swap(0, Ordering::Relaxed)
        };
        let full = || tracing::error!(target: "disk::log", "full");
        assert_eq!(lines_of(full), 5);
        assert_eq!(
            lines_of(|| tracing::error!(target: "disk::log", "other")),
            5
        );
        assert_eq!(
            lines_of(|| tracing::debug!(target: "disk::log", "detail")),
            100
        );
        assert_eq!(lines_of(|| tracing::info!(target: "audit", "login")), 100);
        assert_eq!(lines_of(full), 0);
        *now.lock() += WINDOW;
        assert_eq!(lines_of(full), 5);
    }
}
