//! Queries, and a model of them that shares no code with the server.
//!
//! **Invariant**: a query finds exactly those documents that match, among the ones that its own
//! transaction reads. So the check needs no history, and no knowledge of clocks or evictions.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    Command, Index, KEYS, NUMBERS, TAGS, WORDS, blob, draw_vector, pick, with_last, words,
};
use crate::random::Random;
use crate::workloads::redis::reply::Reply;

pub(crate) const INVARIANT: &str = "a query finds exactly the documents that match";

/// The K of a vector query.
const NEAREST: usize = 2;

#[derive(Default, Debug)]
struct Document {
    tags: Vec<String>,
    number: Option<u64>,
    text: String,
    vector: Vec<f32>,
}

impl Document {
    /// From the reply to `HGETALL` or `JSON.GET`. `None` if there is nothing that can be indexed.
    fn of(reply: &Reply) -> Option<Document> {
        match reply {
            Reply::Array(parts) if !parts.is_empty() => Document::of_hash(&texts(parts)?),
            Reply::Text(text) => Document::of_json(serde_json::from_str(text).ok()?),
            _ => None,
        }
    }

    fn of_hash(parts: &[&str]) -> Option<Document> {
        let mut document = Document::default();
        for &[field, value] in parts.as_chunks().0 {
            match field {
                "tag" => document.tags = value.split(',').map(str::to_owned).collect(),
                "number" => document.number = Some(value.parse().ok()?),
                "text" => value.clone_into(&mut document.text),
                _ => {
                    let components = value.as_bytes().as_chunks().0.iter().copied();
                    document.vector = components.map(f32::from_le_bytes).collect();
                }
            }
        }
        Some(document)
    }

    fn of_json(fields: BTreeMap<String, Value>) -> Option<Document> {
        let mut document = Document::default();
        for (field, value) in fields {
            match field.as_str() {
                "tag" => document.tags = serde_json::from_value(value).ok()?,
                "number" => document.number = Some(value.as_u64()?),
                "text" => document.text = serde_json::from_value(value).ok()?,
                _ => document.vector = serde_json::from_value(value).ok()?,
            }
        }
        Some(document)
    }

    /// The squared distance, which is exact for the drawn components.
    fn distance(&self, to: [f32; 2]) -> f32 {
        let differences = self.vector.iter().zip(to).map(|(one, other)| one - other);
        differences.map(|difference| difference * difference).sum()
    }
}

fn texts(replies: &[Reply]) -> Option<Vec<&str>> {
    replies
        .iter()
        .map(|reply| match reply {
            Reply::Text(text) => Some(text.as_str()),
            _ => None,
        })
        .collect()
}

#[derive(Clone, Copy, Debug)]
enum Filter {
    All,
    Tag(&'static str),
    WithoutTag(&'static str),
    AtLeast(u64),
    Word(&'static str),
}

impl Filter {
    fn text(self) -> String {
        match self {
            Filter::All => "*".to_owned(),
            Filter::Tag(tag) => format!("(@tag:{{{tag}}})"),
            Filter::WithoutTag(tag) => format!("(-@tag:{{{tag}}})"),
            Filter::AtLeast(least) => format!("(@number:[{least} +inf])"),
            Filter::Word(word) => format!("(@text:{word})"),
        }
    }

    fn matches(self, document: &Document) -> bool {
        match self {
            Filter::All => true,
            Filter::Tag(tag) => document.tags.iter().any(|own| own == tag),
            Filter::WithoutTag(tag) => !Filter::Tag(tag).matches(document),
            Filter::AtLeast(least) => document.number >= Some(least),
            Filter::Word(word) => document.text.split(' ').any(|own| own == word),
        }
    }
}

/// A correct reply to a query.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    Found(usize),
    Building,
    NoIndex,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Query {
    pub(crate) index: Index,
    filter: Filter,
    nearest_to: Option<[f32; 2]>,
}

impl Query {
    pub(crate) fn draw(random: &mut Random, index: Index) -> Query {
        let filter = match random.below(6) {
            0 => Filter::Tag(pick(random, &TAGS)),
            1 => Filter::WithoutTag(pick(random, &TAGS)),
            2 => Filter::AtLeast(random.below(NUMBERS)),
            3 => Filter::Word(pick(random, &WORDS)),
            _ => Filter::All,
        };
        let nearest_to = (random.below(3) == 0).then(|| draw_vector(random));
        Query {
            index,
            filter,
            nearest_to,
        }
    }

    fn keys(self) -> impl Iterator<Item = &'static str> {
        let prefixes = self.index.prefixes;
        KEYS.into_iter()
            .filter(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)))
    }

    pub(crate) fn search(self) -> Command {
        let mut text = self.filter.text();
        let mut options = words("NOCONTENT DIALECT 2");
        if let Some(vector) = self.nearest_to {
            text = format!("{text}=>[KNN {NEAREST} @vector $to]");
            options.extend(with_last("PARAMS 2 to", &blob(vector)));
        }
        [
            with_last(&format!("FT.SEARCH {}", self.index.name), &text),
            options,
        ]
        .concat()
    }

    /// A transaction with these commands, the query, and a read of each key under its index.
    pub(crate) fn transaction(self, first: Vec<Command>) -> Vec<Command> {
        let read = if self.index.is_on_json {
            "JSON.GET"
        } else {
            "HGETALL"
        };
        let mut commands = [vec![words("MULTI")], first, vec![self.search()]].concat();
        commands.extend(self.keys().map(|key| words(&format!("{read} {key}"))));
        commands.push(words("EXEC"));
        commands
    }

    /// Judges the replies of its transaction.
    pub(crate) fn judge(self, replies: &[Reply]) -> Result<Answer, String> {
        let own = &replies[replies.len().saturating_sub(1 + self.keys().count())..];
        match own {
            [Reply::Error(why), ..] if why == mds_commands::search::BUILDING => {
                Ok(Answer::Building)
            }
            [Reply::Error(why), ..] if why.contains("no such index") => Ok(Answer::NoIndex),
            [Reply::Array(found), reads @ ..]
                if let [total, keys @ ..] = &found[..]
                    && *total == Reply::count(keys.len())
                    && texts(keys).is_some_and(|keys| self.allows(&keys, reads)) =>
            {
                Ok(Answer::Found(keys.len()))
            }
            _ => Err(format!("{self:?} and the reads of its keys return {own:?}")),
        }
    }

    fn allows(self, found: &[&str], reads: &[Reply]) -> bool {
        let mut matches: BTreeMap<&str, Document> = (self.keys().zip(reads))
            .filter_map(|(key, read)| Some((key, Document::of(read)?)))
            .filter(|(_, document)| self.filter.matches(document))
            .collect();
        let distinct = BTreeSet::from_iter(found);
        if distinct.len() < found.len() {
            return false;
        }
        let Some(to) = self.nearest_to else {
            return matches.keys().eq(distinct);
        };
        // Any of several documents at the same distance will do.
        matches.retain(|_, document| !document.vector.is_empty());
        let mut nearest = Vec::from_iter(matches.values().map(|document| document.distance(to)));
        nearest.sort_by(f32::total_cmp);
        nearest.truncate(NEAREST);
        let distance = |key| {
            matches
                .get(key)
                .map_or(f32::NAN, |found| found.distance(to))
        };
        let mut distances = Vec::from_iter(found.iter().map(distance));
        distances.sort_by(f32::total_cmp);
        distances == nearest
    }
}

#[cfg(test)]
mod tests {
    use super::super::INDEXES;
    use super::*;

    #[test]
    fn a_missing_extra_repeated_or_distant_document_is_seen() {
        let read = |number| Reply::Text(format!(r#"{{"number":{number},"vector":[{number},0]}}"#));
        let reads = [0, 1, 2, 3].map(read);
        let mut query = Query {
            index: INDEXES[1],
            filter: Filter::AtLeast(1),
            nearest_to: None,
        };
        assert!(query.allows(&["d:a3", "d:a1", "d:a2"], &reads));
        assert!(!query.allows(&["d:a1", "d:a2"], &reads));
        assert!(!query.allows(&["d:", "d:a1", "d:a2", "d:a3"], &reads));
        assert!(!query.allows(&["d:a1", "d:a1", "d:a2", "d:a3"], &reads));
        query.nearest_to = Some([0.0, 0.0]);
        assert!(query.allows(&["d:a1", "d:a2"], &reads));
        assert!(!query.allows(&["d:a1", "d:a3"], &reads));
        assert!(!query.allows(&["d:a1"], &reads));
    }
}
