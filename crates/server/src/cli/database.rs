//! `database`: which databases of the single Redis are caches.

use std::process::ExitCode;

use clap::Args;
use mds_http::bounds::{DatabaseBody, DatabasesBody};
use ureq::http::Method;

use super::NodeArgs;
use crate::client::Call;
use crate::output::{self, Failure};

/// Arguments of `database`.
#[derive(Args, Debug)]
pub(super) struct DatabaseArgs {
    /// Database number, 0 to 15; omit it to show all databases
    #[arg(value_parser = clap::value_parser!(u8).range(0..=15))]
    number: Option<u8>,
    /// Make the database a cache with this size limit, such as 500MB or 1.5GiB; it evicts keys
    /// above the limit
    #[arg(long, value_name = "SIZE", requires = "number", value_parser = size)]
    bytes_max: Option<u64>,
    /// Remove the size limit, so that the database keeps all keys
    #[arg(long, requires = "number", conflicts_with = "bytes_max")]
    unbounded: bool,
    #[command(flatten)]
    node: NodeArgs,
}

fn size(text: &str) -> Result<u64, String> {
    let size = text.parse::<bytesize::ByteSize>().map(|size| size.as_u64());
    size.map_err(|_| "expected a number with a unit, such as 500MB or 1.5GiB".to_owned())
}

pub(super) fn database(args: &DatabaseArgs) -> Result<ExitCode, Failure> {
    let client = args.node.client()?;
    let mut body: DatabasesBody = match args.number {
        Some(number) if args.unbounded || args.bytes_max.is_some() => {
            let wanted = serde_json::json!({ "bytes_max": args.bytes_max }).to_string();
            let call = Call::new(Method::PUT, format!("/v1/databases/{number}"));
            let reply = client.call(&call.body(wanted.as_bytes()))?;
            if !reply.status.is_success() {
                return Err(reply.failure());
            }
            DatabasesBody {
                databases: vec![reply.json()?],
            }
        }
        _ => client.get("/v1/databases")?,
    };
    body.databases
        .retain(|one| args.number.is_none_or(|number| one.database == number));
    if args.node.json {
        output::json(&body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = output::table(&["database", "size limit", "evicts"]);
    for DatabaseBody {
        database,
        bytes_max,
    } in body.databases
    {
        let (bound, evicts) = match bytes_max {
            Some(bytes) => (output::bytes(bytes), "least recently used keys"),
            None => ("none".to_owned(), "nothing"),
        };
        table.add_row([database.to_string(), bound, evicts.to_owned()]);
    }
    output::line(table)?;
    Ok(ExitCode::SUCCESS)
}
