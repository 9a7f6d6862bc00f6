//! The front-end over a stand-in for the database: golden scripts, and properties.

mod activity;
mod administration;
mod blocked;
mod coalescing;
mod dismissal;
mod exact_replies;
mod failover;
mod fake;
mod joins;
mod load;
mod long_reads;
mod memory;
mod one_server;
mod one_slot;
mod pipeline_batches;
mod pipelines;
mod planted;
mod questions;
mod replication;
mod rights;
mod scans;
mod script_scans;
mod scripts;
mod single;
mod subscribers;
mod table;
mod tracking;
mod transactions;
mod unauthenticated;
mod window;

use bytes::BytesMut;
use mds_node::api::Now;
use mds_node::front::{ChangeReport, Coverage, Frontend};

use super::{ClientSettings, RespFront, SentinelSettings};
use fake::FakeCore;

const CONN: u64 = 7;

/// One connection to a front-end over a stand-in core.
struct Client {
    front: RespFront,
    core: FakeCore,
    now: Now,
}

impl Client {
    fn new() -> Client {
        Client::with_settings(ClientSettings::default())
    }

    /// At the port for a single Redis.
    fn single() -> Client {
        let mut client = Client::new();
        client.front.open_single(CONN, "192.0.2.1:5555".to_owned());
        client
    }

    fn with_settings(settings: ClientSettings) -> Client {
        let sentinel = SentinelSettings {
            address: format!(":{}", settings.single_port),
            names: vec!["mymaster".to_owned()],
            listen: Some(([0, 0, 0, 0], 26_379).into()),
            replica_listen: Some(([0, 0, 0, 0], 20_101).into()),
        };
        let mut front = RespFront::with_settings(1, settings).with_sentinel(sentinel);
        let core = FakeCore::new();
        front.confirm_logins(&core);
        front.open(CONN, "192.0.2.1:5555".to_owned());
        Client {
            front,
            core,
            now: Now {
                mono_ns: 1_000_000_000,
                wall_us: 1_700_000_000_000_000,
            },
        }
    }

    /// The front-end gets news of another node.
    fn hear(&mut self, from: mds_types::NodeId, news: mds_node::wire::News) {
        self.front.on_news(self.now, from, news, &mut self.core);
    }

    fn send(&mut self, bytes: &[u8]) {
        mds_testkit::corpus::keep("resp", bytes);
        let mut input = BytesMut::from(bytes);
        self.front
            .on_bytes(self.now, CONN, &mut input, &mut self.core);
        assert!(input.is_empty());
        self.run_errands();
        self.report_changes();
    }

    /// Tells the front-end which keys have changed, as the core does before its answers.
    fn report_changes(&mut self) {
        let changes = std::mem::take(&mut self.core.changes);
        let is_wanted = self.front.wants_changes();
        let has_gap = !std::mem::replace(&mut self.core.is_reporting, is_wanted);
        if is_wanted && (has_gap || !changes.is_empty()) {
            self.front.on_changes(ChangeReport {
                changes,
                has_gap,
                coverage: Coverage::All,
            });
        }
    }

    /// Sends a line on a new connection to the port for a single Redis.
    fn send_as_other(&mut self, line: &str) {
        let other = CONN + self.front.connection_count() as u64;
        self.front.open_single(other, String::new());
        let mut input = BytesMut::from(format!("{line}\r\n").as_bytes());
        self.front
            .on_bytes(self.now, other, &mut input, &mut self.core);
    }

    /// Does what the front-end wants done elsewhere, as the shell does, but quickly.
    fn run_errands(&mut self) {
        loop {
            let errands = self.front.take_errands();
            if errands.is_empty() {
                return;
            }
            for (number, errand) in errands {
                let done = self.core.run_errand(errand);
                self.front
                    .on_users(&self.core.view.access, self.core.view.databases);
                self.front.on_errand(self.now, number, done, &mut self.core);
            }
        }
    }

    /// Answers one request: the `pick`th of those waiting. False if there is none.
    fn answer_one(&mut self, pick: usize) -> bool {
        let Some((tag, result)) = self.core.complete(pick, self.now) else {
            return false;
        };
        self.report_changes();
        self.front.on_done(self.now, tag, result, &mut self.core);
        self.run_errands();
        for message in std::mem::take(&mut self.core.said) {
            self.front.on_published(&message);
        }
        true
    }

    /// Answers everything, in the order asked.
    fn answer_all(&mut self) {
        while self.answer_one(0) {}
    }

    fn output(&mut self) -> Vec<u8> {
        std::iter::from_fn(|| self.front.take_output(CONN))
            .collect::<Vec<_>>()
            .concat()
    }

    /// Sends, lets everything be answered, and returns what came out.
    fn roundtrip(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.send(bytes);
        self.answer_all();
        self.output()
    }

    fn text(&mut self, line: &str) -> String {
        let out = self.roundtrip(format!("{line}\r\n").as_bytes());
        String::from_utf8(out).unwrap()
    }
}
