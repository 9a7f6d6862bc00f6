//! Replies that have another structure in RESP 3 than in RESP 2.
//!
//! A command does not know its client's protocol. It returns the parts of such a reply, and the
//! encoder or the script engine arranges them.

use crate::Reply;

/// How the parts of a [`Reply::Shaped`] are arranged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Shape {
    /// The reply in RESP 2, and that in RESP 3.
    Either,
    /// The number of matches of a query, and for each result its key, its score and its fields.
    /// Those that were not asked for are nil.
    Results,
}

const RESULT_PARTS: [&str; 3] = ["id", "score", "extra_attributes"];

impl Shape {
    /// The reply in one protocol.
    pub fn arrange(self, mut parts: Vec<Reply>, is_resp3: bool) -> Reply {
        match self {
            Shape::Either => parts.into_iter().nth(is_resp3.into()).unwrap_or(Reply::Nil),
            Shape::Results if is_resp3 => results_as_map(parts),
            Shape::Results => {
                parts.retain(|part| !matches!(part, Reply::Nil));
                Reply::Array(parts)
            }
        }
    }
}

fn results_as_map(parts: Vec<Reply>) -> Reply {
    let mut parts = parts.into_iter();
    let total = parts.next().unwrap_or(Reply::Nil);
    let mut results = Vec::new();
    while parts.len() > 0 {
        let mut result = Vec::from_iter(RESULT_PARTS.into_iter().zip(&mut parts));
        result.retain(|(_, part)| !matches!(part, Reply::Nil));
        result.push(("values", Reply::Array(Vec::new())));
        results.push(Reply::status_map(result));
    }
    Reply::status_map(vec![
        ("attributes", Reply::Array(Vec::new())),
        ("total_results", total),
        ("format", Reply::Status("STRING")),
        ("results", Reply::Array(results)),
        ("warning", Reply::Array(Vec::new())),
    ])
}

impl Reply {
    pub(crate) fn by_protocol(resp2: Reply, resp3: Reply) -> Reply {
        Reply::Shaped(Shape::Either, vec![resp2, resp3])
    }

    /// A map whose keys are simple strings.
    pub(crate) fn status_map(pairs: Vec<(&'static str, Reply)>) -> Reply {
        Reply::Map(
            pairs
                .into_iter()
                .map(|(name, value)| (Reply::Status(name), value))
                .collect(),
        )
    }
}
