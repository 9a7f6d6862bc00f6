//! Reads the definitions of a server's search indexes, by `FT._LIST` and `FT.INFO`.
//!
//! An unknown option becomes an argument too, so that the import refuses it by name.

use bytes::Bytes;
use mds_types::database::DatabaseCount;

use super::{Connection, Reply};
use crate::builder::word;
use crate::{Index, Result};

/// The indexes of all databases, or `None` if the user may not read them. Database 0 must
/// be selected, and is so afterwards.
///
/// # Errors
/// The connection or a command has failed.
pub fn read_indexes(connection: &mut Connection) -> Result<Option<Vec<Index>>> {
    let mut selected = 0;
    let indexes = read_databases(connection, &mut selected);
    if selected != 0 && !connection.has_failed() {
        connection.call(&["SELECT", "0"])?;
    }
    indexes
}

fn read_databases(connection: &mut Connection, selected: &mut u64) -> Result<Option<Vec<Index>>> {
    let mut indexes = Vec::new();
    for database in DatabaseCount::MAX.all().map(u64::from) {
        if database > 0 {
            connection.send(&["SELECT".into(), word(database)]);
            if matches!(connection.reply()?, Reply::Error(_)) {
                break;
            }
            *selected = database;
        }
        connection.send(&["FT._LIST"]);
        let names = match connection.reply()? {
            Reply::Error(why) if why.starts_with("NOPERM") => {
                return Ok(reports_no_index(connection)?.then(Vec::new));
            }
            // It has no such command.
            Reply::Error(why) if why.starts_with("ERR") => break,
            reply => connection.checked(reply, "FT._LIST")?,
        };
        let mut is_redisearch = false;
        for name in names.elements().iter().map(Reply::text) {
            connection.send(&[b"FT.INFO", &name[..]]);
            let info = match connection.reply()? {
                Reply::Error(why) if why.starts_with("NOPERM") => return Ok(None),
                Reply::Error(why) if is_dropped(&why) => continue,
                reply => connection.checked(reply, "FT.INFO")?,
            };
            // RediSearch lists the indexes of database 0 in every database.
            is_redisearch = has_cursors(&info);
            let mut arguments = arguments_of(&info);
            if is_redisearch {
                connection.send(&[b"FT.SYNDUMP", &name[..]]);
                match connection.reply()? {
                    Reply::Error(why) if why.starts_with("NOPERM") => return Ok(None),
                    groups => refuse_synonyms(&groups, &mut arguments),
                }
            }
            indexes.push(Index {
                database: if is_redisearch { 0 } else { database },
                name,
                arguments,
            });
        }
        if is_redisearch {
            break;
        }
    }
    Ok(Some(indexes))
}

/// Whether `INFO` shows that there is no index. Redis 8 has the search module even if it is unused.
fn reports_no_index(connection: &mut Connection) -> Result<bool> {
    connection.send(&["INFO", "modules"]);
    let info = connection.reply()?.text();
    let mut lines = info.split(u8::is_ascii_whitespace);
    Ok(lines.any(|line| line == b"search_number_of_indexes:0"))
}

/// The number of documents in a reply of `FT.INFO`. `None` while the index is being built.
pub(crate) fn indexed_documents(info: &Reply) -> Option<usize> {
    let number = |name| str::from_utf8(&text(field(info, name)?)).ok()?.parse().ok();
    number("num_docs").filter(|_| number("indexing") == Some(0))
}

/// Whether a reply of `FT.INFO` allows cursors, which RediSearch has and MyDataStore lacks.
fn has_cursors(info: &Reply) -> bool {
    field(info, "cursor_stats")
        .and_then(|statistics| field(statistics, "index_capacity"))
        .is_some_and(|capacity| text(capacity) != "0")
}

/// Takes a reply of `FT.SYNDUMP`. Without its synonyms an index would find other documents, so it
/// gets an option that `FT.CREATE` refuses by name.
fn refuse_synonyms(groups: &Reply, arguments: &mut Vec<Bytes>) {
    if !groups.elements().is_empty() {
        arguments.insert(0, "SYNONYMS".into());
    }
}

fn is_dropped(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    ["unknown index", "no such index", "not found"]
        .iter()
        .any(|text| error.contains(text))
}

fn pairs(map: &Reply) -> &[[Reply; 2]] {
    map.elements().as_chunks().0
}

fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    let [_, value] = pairs(map).iter().find(|[own, _]| own.text() == name)?;
    Some(value)
}

fn text(reply: &Reply) -> Bytes {
    match reply {
        Reply::Integer(number) => word(number),
        other => other.text(),
    }
}

fn add_counted(name: &'static str, list: &Reply, out: &mut Vec<Bytes>) {
    out.extend([name.into(), word(list.elements().len())]);
    out.extend(list.elements().iter().map(text));
}

/// The arguments of `FT.CREATE` after the name, for a reply of `FT.INFO`.
fn arguments_of(info: &Reply) -> Vec<Bytes> {
    let part = |name| field(info, name).unwrap_or(&Reply::Nil);
    let mut out = Vec::new();
    for [name, value] in pairs(part("index_definition")) {
        match (&name.text()[..], &value.text()[..]) {
            (b"key_type", _) => out.extend(["ON".into(), text(value)]),
            (b"prefixes", _) => add_counted("PREFIX", value, &mut out),
            (b"default_score", _) => out.extend(["SCORE".into(), text(value)]),
            (b"default_language", _) => out.extend(["LANGUAGE".into(), text(value)]),
            // These change no result, or are the defaults of older versions.
            (b"indexes_all", _) | (_, b"__language" | b"__score" | b"__payload") => {}
            (other, _) => out.extend([other.to_ascii_uppercase().into(), text(value)]),
        }
    }
    out.extend(part("index_options").elements().iter().map(text));
    if let Some(words) = field(info, "stopwords_list") {
        add_counted("STOPWORDS", words, &mut out);
    }
    out.push("SCHEMA".into());
    for attribute in part("attributes").elements() {
        add_attribute(attribute, &mut out);
    }
    out
}

fn add_attribute(attribute: &Reply, out: &mut Vec<Bytes>) {
    let mut words = attribute.elements().iter().map(text);
    let mut vector = Vec::new();
    let mut flags = Vec::new();
    while let Some(name) = words.next() {
        let name = Bytes::from(name.to_ascii_uppercase());
        let mut value = || words.next().unwrap_or_default();
        match &name[..] {
            b"IDENTIFIER" | b"TYPE" | b"ALGORITHM" => out.push(value()),
            b"ATTRIBUTE" => out.extend(["AS".into(), value()]),
            b"WEIGHT" | b"SEPARATOR" => {
                let value = value();
                if !value.is_empty() {
                    out.extend([name, value]);
                }
            }
            b"DATA_TYPE" => vector.extend(["TYPE".into(), value()]),
            b"DIM" | b"DISTANCE_METRIC" | b"M" | b"EF_CONSTRUCTION" | b"EF_RUNTIME" => {
                vector.extend([name, value()])
            }
            _ => flags.push(name),
        }
    }
    if !vector.is_empty() {
        out.push(word(vector.len()));
        out.append(&mut vector);
    }
    // RediSearch takes these only after the options of the type.
    flags.sort_by_key(|flag| matches!(&flag[..], b"SORTABLE" | b"UNF" | b"NOINDEX"));
    out.append(&mut flags);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(words: &mut std::str::Split<'static, char>) -> Reply {
        let next = || match words.next()? {
            "]" => None,
            "[" => Some(nested(words)),
            word => Some(
                word.parse()
                    .map_or(Reply::Text(word.into()), Reply::Integer),
            ),
        };
        Reply::Array(std::iter::from_fn(next).collect())
    }

    #[test]
    fn an_index_that_is_being_built_has_no_count() {
        let count = |info: &'static str| indexed_documents(&nested(&mut info.split(' ')));
        assert_eq!(count("num_docs 7 indexing 0"), Some(7));
        assert_eq!(count("num_docs 7 indexing 1"), None);
    }

    #[test]
    fn synonyms_become_an_unsupported_option() {
        let mut arguments = Vec::new();
        refuse_synonyms(&Reply::Array(Vec::new()), &mut arguments);
        refuse_synonyms(
            &nested(&mut "car [ 1 ] auto [ 1 ]".split(' ')),
            &mut arguments,
        );
        assert_eq!(arguments, ["SYNONYMS"]);
    }

    #[test]
    fn only_redisearch_has_cursors() {
        let is_redisearch = |info: &'static str| has_cursors(&nested(&mut info.split(' ')));
        assert!(is_redisearch("cursor_stats [ index_capacity 128 ]"));
        assert!(!is_redisearch("cursor_stats [ index_capacity 0 ]"));
        assert!(!is_redisearch("num_docs 7"));
    }

    #[test]
    fn a_description_becomes_the_arguments_that_create_the_index() {
        let info = "index_options [ NOHL ] index_definition [ key_type JSON prefixes [ a b ] \
            filter @n>1 default_score 0.5 ] attributes [ \
            [ identifier $.t attribute type type TEXT WEIGHT 2 SORTABLE UNF NOSTEM ] \
            [ identifier $.g attribute g type TAG SEPARATOR  INDEXEMPTY ] \
            [ identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim 2 \
            distance_metric L2 M 16 ] ] stopwords_list [ ]";
        let expected = "ON JSON PREFIX 2 a b FILTER @n>1 SCORE 0.5 NOHL STOPWORDS 0 SCHEMA \
            $.t AS type TEXT WEIGHT 2 NOSTEM SORTABLE UNF $.g AS g TAG INDEXEMPTY \
            $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 16";
        assert_eq!(
            arguments_of(&nested(&mut info.split(' '))),
            Vec::from_iter(expected.split(' '))
        );
    }
}
