//! Secondary indexes on hashes and JSON documents, with the commands of RediSearch.
//!
//! An index is a hidden long collection in its database, and a hidden catalog lists the
//! definitions. Both are ordinary records to everything below the commands.
//!
//! | Module | Content |
//! |---|---|
//! | `definition.rs`, `catalog.rs` | what `FT.CREATE` declares, and where that is stored |
//! | `document.rs`, `text.rs`, `vector.rs` | the values of fields, their words, and 8-bit codes |
//! | `index/` | the stored trees, and the entries of one document |
//! | `maintain.rs`, `builds.rs` | updating indexes with each write, and building new ones |
//! | `convert.rs` | converting the codes of vectors that an older release has stored |
//! | `query/` | parsing and evaluating queries |
//! | `admin.rs`, `info.rs`, `results.rs`, `aggregate/` | the commands |
//! | `rights.rs` | the key patterns of ACL users |
//! | `verify.rs` | comparing an index with its documents, for tests and the simulator |
//!
//! **Invariants**
//!
//! 1. The entries of a document are a function of its record and the definition, not of the time.
//!    Only the form of a vector's code depends on the release that wrote it, and that of a wide
//!    field on the free memory. Neither changes a result.
//! 2. An execution that changes a record changes these entries too, so both are in one batch.
//! 3. A query sees all earlier writes, and nothing that has expired.
//! 4. A query is complete or fails. That includes an index that is still being built, documents
//!    that are being imported, and a limit on its work.
//! 5. Only a sequencer runs these commands.

mod admin;
mod aggregate;
mod arguments;
mod builds;
mod catalog;
mod convert;
mod definition;
mod document;
pub(crate) mod index;
mod info;
pub(crate) mod maintain;
mod query;
mod results;
mod rights;
#[cfg(test)]
pub(crate) mod tests;
mod text;
mod vector;
mod verify;

pub use self::admin::DROPPED_MEANWHILE;
pub use self::builds::Builds;
pub use self::catalog::{CATALOG_KEY, Catalog, is_index_key};
pub use self::definition::Definition;
pub use self::maintain::KeyPage;
pub use self::rights::confined;
use crate::Refusal;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::work::{WORK_BYTES_MAX, Work};

/// The error of a command that has to wait until its index is built.
pub const BUILDING: &str = "LOADING the index is still being built: see `indexing` in FT.INFO";

/// The error on the Cluster port.
pub const NEEDS_DATABASE: &str = "ERR only the databases of the single-Redis port have indexes";

/// The internal command that does one step of building an index.
pub const BUILD_STEP: &str = "MDS.BUILDINDEX";

/// The internal command `index count [CONTINUE]`, which is one step of `FT.DROPINDEX index DD`. It
/// replies with nil while documents are left. `CONTINUE` refuses an index that has had no step.
pub const DROP_STEP: &str = "MDS.DROPINDEX";

const DAMAGED: &str = "ERR the index does not match its documents: drop it and create it again";

fn unsupported(what: &str) -> Refusal {
    format!("ERR {what} is not supported by MyDataStore").into()
}

/// A client's bytes in an error.
fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(128)]).into_owned()
}

fn run(call: &mut Call<'_>, function: fn(&mut Call<'_>, &Work) -> Outcome) -> Outcome {
    call.db.require_sequencer()?;
    let work = call.db.begin_work(WORK_BYTES_MAX);
    // The update of the indexes looks at each key.
    let outcome = work.spend(4 * call.db.keys_used()).and_then(|()| {
        call.db.update_indexes();
        function(call, &work)
    });
    call.db.end_work(&work);
    outcome
}

pub(crate) const COMMANDS: &[Spec] = commands! { Search:
    "FT.AGGREGATE" -3 [READONLY] NO_KEYS => |call| run(call, aggregate::aggregate),
        "Groups, filters and sorts the matches of a query", handler: Handler::Search;
    "FT.CREATE" -5 [WRITE DENYOOM] NO_KEYS => |call| run(call, admin::create),
        "Creates an index on hashes or JSON documents", handler: Handler::Search;
    "FT.DROPINDEX" -2 [WRITE] NO_KEYS => |call| run(call, admin::drop_index),
        "Deletes an index, and with DD its documents", handler: Handler::Search,
        categories: &[Acl::SEARCH, Acl::DANGEROUS];
    "FT.INFO" 2 [READONLY] NO_KEYS => |call| run(call, info::info),
        "Describes an index", handler: Handler::Search;
    "FT.SEARCH" -3 [READONLY] NO_KEYS => |call| run(call, results::search),
        "Returns the documents that match a query", handler: Handler::Search;
    "FT._LIST" 1 [READONLY] NO_KEYS => |call| run(call, info::list),
        "Lists the indexes of the database", handler: Handler::Search;
    "MDS.BUILDINDEX" 1 [WRITE DENYOOM INTERNAL] NO_KEYS => |call| run(call, admin::build_step),
        "Adds some existing documents to a new index";
    "MDS.DROPINDEX" -3 [WRITE INTERNAL] NO_KEYS => |call| run(call, admin::drop_step),
        "Deletes some documents of an index, and with the last one the index";
    "MDS.CONFINED" -3 [INTERNAL] NO_KEYS => rights::run_confined,
        "Runs a command on the indexes that some key patterns cover";
};
