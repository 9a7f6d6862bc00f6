//! What is measured, checked as a whole before anything is sent.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mds_types::Quorum;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::channel::Encryption;
use super::keys::{Distribution, KeyForm};
use super::phase::{Phase, Source, Window};
use super::random::Random;
use super::schedule::{Arrivals, Schedule};
use super::value::STAMP_BYTES;
use super::verify::Ledger;
use super::wire::{Http, Resp, Wire};
use super::workload::{Mix, Operations};

/// The protocol that the targets speak.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Redis'.
    Resp,
    /// `/v1/kv`.
    Http,
}

/// Where requests go.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// As it was given: `127.0.0.1:7101`.
    pub name: String,
    /// What it resolved to.
    pub addr: SocketAddr,
}

/// Who the load generator is to its targets.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The user's name.
    pub user: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Login {
    /// Says no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

/// How fast requests are sent.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// The next when the last is answered.
    Closed,
    /// So many a second, over all connections, whatever the target does.
    Open {
        /// Requests a second.
        rate: f64,
        /// How they follow each other.
        arrivals: Arrivals,
    },
}

/// When the measured window ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// After so long.
    Span(Duration),
    /// After so many operations.
    Operations(u64),
}

/// What `--verify` checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Verify {
    /// Check content, origin and freshness; use when R + W > N
    Fresh,
    /// Check content and origin only; use when R + W <= N
    Content,
}

/// A whole plan.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What all targets speak.
    pub protocol: Protocol,
    /// Servers, among which the connections are dealt out.
    pub targets: Vec<Target>,
    /// Who it logs in as; none: nobody.
    pub login: Option<Login>,
    /// How it speaks TLS; none: it does not.
    pub tls: Option<Arc<ClientConfig>>,
    /// Connections, of all threads together.
    pub connections: usize,
    /// Threads of the generator.
    pub threads: usize,
    /// Requests on their way on each connection, at most.
    pub pipeline: usize,
    /// How fast requests are sent.
    pub pace: Pace,
    /// The name of the workload, for reports.
    pub workload: String,
    /// How often each kind of operation occurs.
    pub mix: Mix,
    /// How keys are chosen.
    pub distribution: Distribution,
    /// Number of keys.
    pub keys: u64,
    /// Length of each key, its prefix included.
    pub key_bytes: usize,
    /// What keys begin with.
    pub key_prefix: String,
    /// The least and the greatest length of a value.
    pub value_bytes: (usize, usize),
    /// Replicas that must answer a read; none: the target's own setting.
    pub r: Option<Quorum>,
    /// Replicas that must have a write on disk; none: the target's own setting.
    pub w: Option<Quorum>,
    /// Fill all keys first.
    pub loads: bool,
    /// How long is sent before what is sent counts.
    pub warmup: Duration,
    /// None: nothing but the load phase.
    pub until: Option<Until>,
    /// What is checked of each read, if anything.
    pub verify: Option<Verify>,
    /// The same seed gives the same operations.
    pub seed: u64,
    /// A random number that the run's values carry.
    pub run: u64,
    /// How long an answer is waited for.
    pub timeout: Duration,
    /// How often a broken connection is tried anew before it is given up.
    pub reconnects: u32,
}

/// Requests on their way on each connection while keys are loaded, if their values are small:
/// nobody measures that.
const LOAD_PIPELINE: usize = 16;

/// Bytes of values on their way on all connections while keys are loaded, unless one request on
/// each takes more. More would only wait in the servers' queues.
const LOAD_BYTES: usize = 8 << 20;

/// Keys that a ledger is kept for, at most: 8 GiB.
const VERIFIED_KEYS_MAX: u64 = 1 << 30;

impl Plan {
    /// Checks what the parts alone cannot know.
    ///
    /// # Errors
    /// What to mend, in words.
    pub fn check(&self) -> Result<(), String> {
        self.key_form()?;
        if self.tls.is_some()
            && let Some(target) = self.targets.iter().find(|target| host(target).is_none())
        {
            let name = &target.name;
            return Err(format!("--target: `{name}` is not a valid TLS server name"));
        }
        let in_flight = self.in_flight();
        if self.connections < self.threads || self.connections < self.targets.len() {
            return Err(format!(
                "{} connections are too few for {} threads and {} targets: raise --connections",
                self.connections,
                self.threads,
                self.targets.len()
            ));
        }
        let mix = &self.mix;
        if mix.read + mix.read_modify_write <= 0.0 && (self.r.is_some() || self.verify.is_some()) {
            return Err("this workload has no reads: omit --read-quorum and --verify".to_owned());
        }
        if mix.read >= 1.0 && !self.loads && self.w.is_some() {
            return Err(
                "this workload has no writes: omit --write-quorum, or add --load".to_owned(),
            );
        }
        if self.verify.is_none() {
            return Ok(());
        }
        let needed = ((in_flight + 1) * self.targets.len()) as u64;
        if self.keys < needed {
            return Err(format!(
                "--verify allows one write per key at a time, so {} connections with a pipeline of \
                 {} need {needed} keys: raise --keys",
                self.connections, self.pipeline
            ));
        }
        if self.numbers() > VERIFIED_KEYS_MAX {
            return Err(format!(
                "--verify keeps 8 bytes per key and supports at most {VERIFIED_KEYS_MAX} keys: \
                 lower --keys"
            ));
        }
        if self.value_bytes.0 < STAMP_BYTES {
            return Err(format!(
                "--verify needs a header of {STAMP_BYTES} bytes in each value: raise --value-bytes \
                 to at least that size"
            ));
        }
        Ok(())
    }

    /// Operations that can be on their way at once.
    fn in_flight(&self) -> usize {
        self.connections * self.pipeline
    }

    fn numbers(&self) -> u64 {
        Operations::numbers(self.keys, &self.mix)
    }

    /// How keys look.
    pub(super) fn key_form(&self) -> Result<KeyForm, String> {
        KeyForm::new(&self.key_prefix, self.key_bytes, self.numbers())
    }

    /// The requests of a connection to a target.
    pub(super) fn wire(&self, target: usize) -> Wire {
        let (login, name) = (self.login.as_ref(), &self.targets[target].name);
        match self.protocol {
            Protocol::Resp => Wire::Resp(Resp::new(self.key_bytes, login, self.r, self.w)),
            Protocol::Http => Wire::Http(Http::new(name, login, self.r, self.w)),
        }
    }

    /// How a target is spoken to; none: plainly.
    pub(super) fn encryption(&self, target: usize) -> Option<Encryption> {
        Some(Encryption {
            config: self.tls.clone()?,
            name: host(&self.targets[target])?,
        })
    }

    /// What `--verify` keeps.
    pub(super) fn ledger(&self) -> Option<Arc<Ledger>> {
        let verify = self.verify?;
        let checks_age = verify == Verify::Fresh;
        let ledger = Ledger::new(
            self.numbers(),
            self.keys,
            self.run,
            self.targets.len(),
            checks_age,
        );
        Some(Arc::new(ledger))
    }

    /// Requests on their way on a connection while keys are loaded.
    pub(super) fn load_pipeline(&self) -> usize {
        let each = LOAD_BYTES / (self.connections * self.value_bytes.1.max(1));
        self.pipeline.max(each.min(LOAD_PIPELINE))
    }

    /// The load phase of a thread.
    pub(super) fn load_phase(&self, thread: usize, key_form: KeyForm, start_ns: u64) -> Phase {
        let window = Window {
            start_ns,
            measure_from_ns: start_ns,
            end_ns: u64::MAX,
            operations: u64::MAX,
        };
        let source = Source::Load {
            next: thread as u64,
            step: self.threads as u64,
            end: self.keys,
        };
        Phase::new(self, thread, key_form, window, source)
    }

    /// The measured phase of a thread, after its warm-up.
    pub(super) fn measured_phase(
        &self,
        thread: usize,
        key_form: KeyForm,
        ledger: Option<Arc<Ledger>>,
        start_ns: u64,
    ) -> Phase {
        let measure_from_ns = start_ns + self.warmup.as_nanos() as u64;
        let (end_ns, operations) = match self.until {
            Some(Until::Span(span)) => (measure_from_ns + span.as_nanos() as u64, u64::MAX),
            Some(Until::Operations(all)) => (u64::MAX, share(all, thread, self.threads)),
            None => (start_ns, 0),
        };
        let window = Window {
            start_ns,
            measure_from_ns,
            end_ns,
            operations,
        };
        let lane = (thread, self.threads);
        let operations = Operations::new(
            self.mix,
            self.distribution,
            self.keys,
            self.seed,
            lane,
            self.in_flight(),
        );
        let mut phase = Phase::new(self, thread, key_form, window, Source::Mix(operations));
        phase.ledger = ledger;
        if let Pace::Open { rate, arrivals } = self.pace {
            // A stream of its own: what is done does not depend on when.
            let random = Random::new(self.seed, 2 << 32 | thread as u64);
            phase.schedule = Some(Schedule::new(arrivals, rate, start_ns, lane, random));
        }
        phase
    }
}

/// Whom a target's certificate has to name.
fn host(target: &Target) -> Option<ServerName<'static>> {
    let (host, _) = target.name.rsplit_once(':')?;
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(bare.to_owned()).ok()
}

/// A thread's share of a number of things.
fn share(all: u64, thread: usize, threads: usize) -> u64 {
    let (thread, threads) = (thread as u64, threads as u64);
    all / threads + u64::from(thread < all % threads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up() {
        for (all, threads) in [(10, 3), (2, 3), (0, 2), (7, 1)] {
            let sum: u64 = (0..threads).map(|thread| share(all, thread, threads)).sum();
            assert_eq!(sum, all);
        }
    }
}
