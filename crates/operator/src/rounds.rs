//! All resources, each in rounds of its own.
//!
//! Rounds of different resources run at the same time, up to a bound; one resource has one round at
//! a time. A round that hangs, because its database or the API server does, keeps nobody else
//! waiting, and is given up after [`ROUND`]. It polls, rather than watches: most of what a decision
//! depends on (stages, epochs, who is waited for) is the database's to tell, and cannot be watched.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::crd::MyDataStore;
use crate::database::Database;
use crate::reconcile::{Context, Round};

/// Resources whose rounds run at the same time, at most.
const ROUNDS_MAX: usize = 16;

/// How often the list of resources is read.
const LIST_EVERY: Duration = Duration::from_secs(1);

/// A list, or an event, that is not answered within this time is done without.
const CALL: Duration = Duration::from_secs(5);

/// A round takes so long at most. More than a node takes to answer a request.
const ROUND: Duration = Duration::from_secs(90);

/// How soon a resource is looked at again whose round failed.
const AFTER_ERROR: Duration = Duration::from_secs(5);

/// What is counted.
#[derive(Default)]
pub struct Counts {
    /// 1 if this process acts.
    pub leads: AtomicU64,
    /// Looks at a resource.
    pub rounds: AtomicU64,
    /// Rounds that failed.
    pub errors: AtomicU64,
    /// Actions decided on.
    pub actions: AtomicU64,
    /// Resources that wait for something.
    pub waiting: AtomicU64,
    /// Resources that are looked after.
    pub resources: AtomicU64,
}

impl Counts {
    /// As Prometheus reads them.
    pub fn text(&self) -> String {
        let dropped = AtomicU64::new(mds_log::dropped_lines());
        let rows = [
            (
                "leader",
                "gauge",
                "1 if this process holds the leader lease.",
                &self.leads,
            ),
            (
                "resources",
                "gauge",
                "Number of managed resources.",
                &self.resources,
            ),
            (
                "waiting",
                "gauge",
                "Number of resources whose reconciliation is waiting.",
                &self.waiting,
            ),
            (
                "rounds_total",
                "counter",
                "Reconciliations started.",
                &self.rounds,
            ),
            (
                "actions_total",
                "counter",
                "Actions chosen by reconciliations.",
                &self.actions,
            ),
            (
                "errors_total",
                "counter",
                "Reconciliations and list requests that failed.",
                &self.errors,
            ),
            (
                "log_lines_dropped_total",
                "counter",
                "Log lines that could not be written.",
                &dropped,
            ),
        ];
        let rows = rows.map(|(name, kind, help, value)| {
            let value = value.load(Ordering::Relaxed);
            format!(
                "# HELP mds_operator_{name} {help}\n# TYPE mds_operator_{name} {kind}\n\
                mds_operator_{name} {value}\n"
            )
        });
        rows.concat()
    }
}

/// How soon a resource that is as it was asked for is looked at, between its rounds.
const GLANCE: Duration = Duration::from_secs(2);

/// What is known of a resource between its rounds: nothing that a decision depends on.
struct Last {
    said: Round,
    /// When to look whether it still is as it was asked for; None if it was not.
    glance: Option<Instant>,
    ended: Instant,
    generation: Option<i64>,
}

/// Rounds without end.
pub async fn all_rounds<D: Database>(
    context: &Context<D>,
    namespace: Option<&str>,
    counts: &Counts,
) {
    let api: Api<MyDataStore> = match namespace {
        Some(namespace) => Api::namespaced(context.client.clone(), namespace),
        None => Api::all(context.client.clone()),
    };
    let mut last: BTreeMap<String, Last> = BTreeMap::new();
    let mut running: BTreeSet<String> = BTreeSet::new();
    let mut rounds = FuturesUnordered::new();
    let mut tick = interval(LIST_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Rounds go on while the list is awaited.
    let mut lists = pin!(stream::unfold(tick, |mut tick| async {
        tick.tick().await;
        Some(((Instant::now(), list(&api, counts).await), tick))
    }));
    loop {
        tokio::select! {
            Some((name, generation, round)) = rounds.next(), if !rounds.is_empty() => {
                running.remove(&name);
                let now = Instant::now();
                let round: Option<Round> = round;
                match (round, last.get_mut(&name)) {
                    (Some(round), _) => {
                        let glance = (round.reason == "Done").then_some(now + GLANCE);
                        last.insert(name, Last { said: round, glance, ended: now, generation });
                    }
                    (None, Some(last)) => last.glance = Some(now + GLANCE),
                    (None, None) => {}
                }
            }
            Some((asked, stores)) = lists.next() => {
                let Some(stores) = stores else {
                    continue;
                };
                let names: BTreeSet<String> = stores.iter().map(key).collect();
                last.retain(|name, _| names.contains(name));
                counts.resources.store(names.len() as u64, Ordering::Relaxed);
                let waiting = last.values().filter(|last| !last.said.message.is_empty()).count();
                counts.waiting.store(waiting as u64, Ordering::Relaxed);
                for store in stores {
                    let name = key(&store);
                    // A changed resource need not wait for its time.
                    let is_due = last.get(&name).is_none_or(|last| {
                        last.ended.elapsed() >= last.said.again
                            || last.generation != store.metadata.generation
                    });
                    let glance = last.get(&name).and_then(|last| last.glance);
                    let is_glance = !is_due && glance.is_some_and(|at| Instant::now() >= at);
                    // A round must see the status that the previous one wrote.
                    let is_current = last.get(&name).is_none_or(|last| last.ended <= asked);
                    if (is_due || is_glance)
                        && is_current
                        && running.len() < ROUNDS_MAX
                        && running.insert(name.clone())
                    {
                        let said = last.get(&name).map(|last| last.said.clone());
                        rounds.push(one_round(context, store, said, is_glance, counts));
                    }
                }
            }
        }
    }
}

async fn list(api: &Api<MyDataStore>, counts: &Counts) -> Option<Vec<MyDataStore>> {
    let reason = match timeout(CALL, api.list(&ListParams::default())).await {
        Ok(Ok(list)) => return Some(list.items),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the API server did not respond".to_owned(),
    };
    counts.errors.fetch_add(1, Ordering::Relaxed);
    tracing::warn!(reason, "cannot list the resources");
    None
}

/// One round, and an event if it has something else to say than the one before. If a glance is
/// enough, there is none as long as that finds nothing to do.
async fn one_round<D: Database>(
    context: &Context<D>,
    store: MyDataStore,
    said: Option<Round>,
    is_glance: bool,
    counts: &Counts,
) -> (String, Option<i64>, Option<Round>) {
    if is_glance
        && matches!(
            timeout(ROUND, context.is_at_rest(&store)).await,
            Ok(Ok(true))
        )
    {
        return (key(&store), store.metadata.generation, None);
    }
    counts.rounds.fetch_add(1, Ordering::Relaxed);
    let reason = match timeout(ROUND, context.round(&store)).await {
        Ok(Ok(round)) => Ok(round),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!(
            "reconciliation timed out after {} s",
            ROUND.as_secs()
        )),
    };
    let round = match reason {
        Ok(round) => round,
        Err(message) => {
            counts.errors.fetch_add(1, Ordering::Relaxed);
            let round = Round::failure("Error", message, AFTER_ERROR);
            let _ = timeout(CALL, context.tell_error(&store, &round)).await;
            round
        }
    };
    if !matches!(
        round.reason,
        "Waiting"
            | "Done"
            | "Error"
            | "Invalid"
            | "Refused"
            | "NameTaken"
            | "Secret"
            | "Incomplete"
    ) {
        counts.actions.fetch_add(1, Ordering::Relaxed);
    }
    let (said, warned) = said.map(|it| (it.message, it.warnings)).unwrap_or_default();
    let warnings = round.warnings.iter().filter(|it| !warned.contains(it));
    let warnings = warnings.map(|it| (true, it.reason, it.message.as_str()));
    let message = match round.message.as_str() {
        "" => "the cluster matches its spec",
        message => message,
    };
    let is_warning = round.failed || round.degraded.is_some();
    let change = (said != round.message).then_some((is_warning, round.reason, message));
    for (is_warning, reason, message) in warnings.chain(change) {
        tracing::info!(resource = key(&store), reason, "{message}");
        // It is not known whether it was written, and does not matter.
        let _ = timeout(CALL, context.event(&store, is_warning, reason, message)).await;
    }
    (key(&store), store.metadata.generation, Some(round))
}

fn key(store: &MyDataStore) -> String {
    format!(
        "{}/{}",
        store.namespace().unwrap_or_default(),
        store.name_any()
    )
}
