//! `hotkeys`, `bigkeys`, `slowlog`, `clients` and `disk`: questions about the whole cluster.
//!
//! A node that is not part of a result is named on standard error. The exit code is 3 if the result
//! is incomplete for that reason.

mod activity;
mod storage;

use std::process::ExitCode;

use clap::Args;
use mds_http::Keyspace;
use mds_http::diagnostics::{KeyBody, MissingBody};
use mds_http::percent_decode;
use serde::de::DeserializeOwned;
use ureq::http::StatusCode;

pub use self::activity::{clients, hot_keys, slow_log};
pub(super) use self::storage::disk_usage;
pub use self::storage::{BigKeysArgs, DiskArgs, big_keys, disk};
use super::NodeArgs;
use super::data::shown;
use crate::client::{Call, Client};
use crate::output::{self, Failure};

/// A column is not shortened to fewer characters than this.
const COLUMN_CHARS_MIN: usize = 16;

/// Arguments of a command that prints a list.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// Number of rows
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    limit: usize,
    #[command(flatten)]
    node: NodeArgs,
}

/// Arguments of a command that prints a list of keys.
#[derive(Args, Debug)]
pub struct KeyListArgs {
    /// Only this database: its number, or `cluster` for the keys of the Cluster port
    #[arg(long, value_name = "DB")]
    db: Option<Keyspace>,
    #[command(flatten)]
    list: ListArgs,
}

impl KeyListArgs {
    fn query(&self) -> String {
        let db = self.db.iter();
        let db = db.map(|db| format!("&db={db}"));
        format!("limit={}{}", self.list.limit, db.collect::<String>())
    }
}

fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, Failure> {
    let reply = client.call(&Call::get(path))?;
    match reply.status {
        StatusCode::NOT_FOUND => Err(Failure::unavailable(
            "this node runs an older version, which cannot answer: upgrade it",
        )),
        _ => Ok(reply.success()?.json()?),
    }
}

/// Names the nodes that are missing from a result.
fn note_missing(missing: &[MissingBody]) {
    for MissingBody { node, reason, .. } in missing {
        output::note(format!("{node} is missing from this result: {reason}"));
    }
}

/// Notes the nodes that are missing from a result, and returns the exit code that follows.
fn report_missing(missing: &[MissingBody]) -> ExitCode {
    note_missing(missing);
    exit_code(missing.is_empty())
}

fn exit_code(is_complete: bool) -> ExitCode {
    ExitCode::from(if is_complete { 0 } else { 3 })
}

/// A keyspace as `--db` names it.
pub(super) fn database_name(database: Option<u8>) -> String {
    database.map_or("cluster".to_owned(), |number| number.to_string())
}

fn key_name(key: &KeyBody) -> String {
    let is_cut = percent_decode(&key.key).is_some_and(|start| start.len() < key.key_bytes);
    shown(&key.key) + if is_cut { "..." } else { "" }
}

/// Prints a table. The column `long` is shortened to the width of the terminal.
fn print_table(heads: &[&str], mut rows: Vec<Vec<String>>, long: usize) -> Result<(), Failure> {
    if let Some(columns) = output::columns() {
        shorten(heads, &mut rows, long, columns.into());
    }
    output::fitted(heads, rows)
}

/// Takes the middle out of long cells, because names tend to differ at their end.
fn shorten(heads: &[&str], rows: &mut [Vec<String>], long: usize, columns: usize) {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.fold(heads[column].len(), usize::max)
    };
    let others = (0..heads.len()).filter(|column| *column != long);
    let borders = 3 * heads.len() + 1;
    let taken = others.map(width).sum::<usize>() + borders;
    let room = columns.saturating_sub(taken).max(COLUMN_CHARS_MIN);
    for row in rows {
        let chars: Vec<char> = row[long].chars().collect();
        if chars.len() > room {
            let (front, back) = (&chars[..room / 2], &chars[chars.len() - (room - 1) / 2..]);
            row[long] = front.iter().chain(&['…']).chain(back).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_loses_its_middle_to_fit_the_terminal() {
        let name = format!("user:{}:42", "é".repeat(200));
        let mut rows =
            [["cluster", &name], ["0", "short"]].map(|row| row.map(str::to_owned).into());
        shorten(&["db", "key"], &mut rows, 1, 80);
        let cell = &rows[0][1];
        assert_eq!("| cluster |  |".len() + cell.chars().count(), 80);
        assert!(cell.starts_with("user:é") && cell.ends_with("é:42"));
        assert_eq!(rows[1][1], "short");
    }
}
