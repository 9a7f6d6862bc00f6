//! `GET /v1/history`: the last day of the cluster, merged from what each member has recorded.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::Uri;
use serde::Serialize;

use super::{Gathered, Member, MissingBody, Question, gather};
use crate::history::{Day, EVENTS_MAX, Event, MINUTE_MS, Point};
use crate::query::Query;
use crate::reply::Handled;
use crate::{Shared, reply};

#[derive(Serialize)]
struct HistoryBody {
    at_ms: u64,
    /// The oldest first.
    points: Vec<Point>,
    /// The newest first.
    events: Vec<EventBody>,
    /// The members that have answered.
    nodes: Vec<String>,
    missing: Vec<MissingBody>,
}

#[derive(Serialize)]
struct EventBody {
    at_ms: u64,
    kind: String,
    text: String,
    seen_by: Vec<String>,
}

/// With `node`, the points are those of the member with this name.
pub(crate) async fn history(State(app): Shared, uri: Uri) -> Handled {
    let query = Query::lenient(uri.query())?;
    let Gathered {
        mut answers,
        missing,
    } = gather(&app, Question::History).await;
    let events = events(&answers);
    let nodes = Vec::from_iter(answers.iter().map(|(member, _)| member.name.clone()));
    if let Some(name) = query.bytes("node") {
        answers.retain(|(member, _)| member.name.as_bytes() == name);
    }
    Ok(reply::ok(&HistoryBody {
        at_ms: mds_runtime::now().wall_ms(),
        points: points(&answers),
        events,
        nodes,
        missing,
    }))
}

fn points(days: &[(Member, Day)]) -> Vec<Point> {
    let mut minutes = BTreeMap::<u64, Point>::new();
    for (_, day) in days {
        // A clock that was set back repeats minutes.
        for (at_ms, point) in BTreeMap::from_iter(day.points.iter().map(|it| (it.at_ms, it))) {
            minutes
                .entry(at_ms)
                .and_modify(|sum| sum.merge(point))
                .or_insert(*point);
        }
    }
    minutes.into_values().collect()
}

/// Events are the same if they have the same id, or else if different nodes saw the same text
/// within a minute. The earliest time counts.
fn events(days: &[(Member, Day)]) -> Vec<EventBody> {
    let all = days
        .iter()
        .flat_map(|(member, day)| day.events.iter().map(|it| (&member.name, it)));
    let mut all: Vec<(&String, &Event)> = all.collect();
    all.sort_by_key(|(_, event)| event.at_ms);
    let (mut merged, mut latest) = (Vec::<EventBody>::new(), BTreeMap::<_, usize>::new());
    for (node, event) in all {
        let key = (&event.kind, event.id.as_ref().unwrap_or(&event.text));
        let same = latest
            .get(&key)
            .map(|index| &mut merged[*index])
            .filter(|it| {
                event.id.is_some()
                    || (event.at_ms - it.at_ms < MINUTE_MS && !it.seen_by.contains(node))
            });
        if let Some(same) = same {
            same.seen_by.push(node.clone());
            continue;
        }
        latest.insert(key, merged.len());
        merged.push(EventBody {
            at_ms: event.at_ms,
            kind: event.kind.clone(),
            text: event.text.clone(),
            seen_by: vec![node.clone()],
        });
    }
    merged.into_iter().rev().take(EVENTS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use mds_types::NodeId;

    use super::*;

    fn day(node: u64, events: &[(u64, Option<&str>)]) -> (Member, Day) {
        let event = |&(at_ms, id): &(u64, Option<&str>)| Event {
            at_ms,
            kind: String::new(),
            text: String::new(),
            id: id.map(str::to_owned),
        };
        let point = Point {
            requests: node,
            p99_us: Some(node),
            disk_free_bytes: Some(node),
            ..Point::default()
        };
        let (id, name) = (NodeId(node), node.to_string());
        let (points, events) = (vec![point; 2], events.iter().map(event).collect());
        (Member { id, name }, Day { points, events })
    }

    #[test]
    fn minutes_are_added_and_an_event_is_listed_once() {
        let days = [
            day(1, &[(1, Some("a")), (5, None), (9, None)]),
            day(2, &[(6, None), (800_000, Some("a")), (900_000, None)]),
        ];
        let [sum] = points(&days)[..] else {
            panic!("there is one minute")
        };
        assert_eq!(
            (sum.requests, sum.p99_us, sum.disk_free_bytes),
            (3, Some(2), Some(1))
        );
        let seen = Vec::from_iter(events(&days).iter().map(|it| (it.at_ms, it.seen_by.len())));
        assert_eq!(seen, [(900_000, 1), (9, 1), (5, 2), (1, 2)]);
    }
}
