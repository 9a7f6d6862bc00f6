//! Commands of loads: a short collection in the form that a backup has of it, and search indexes.
//!
//! ```text
//! MDS.RECORD key type expires-at-ms|0 bytes [NX]
//! MDS.LOADINDEX SET|NX name argument-of-FT.CREATE ...
//! MDS.LOADINDEX DEL name
//! ```
//!
//! A collection with pages is refused. Its trees may be alive under another key, or collected.
//! `MDS.LOADINDEX` succeeds whether the index exists or not, so a load need not know that.

use mds_types::{Body, Collection};

use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, flag};
use crate::search::Definition;
use crate::spec::{Spec, commands};
use crate::value::Value;
use crate::{Args, Reply, is_in_pages};

fn record(call: &mut Call<'_>) -> Outcome {
    let keeps_existing = match call.rest(5) {
        [] => false,
        [option] if option == "NX" => true,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let collection = u8::try_from(call.integer(2)?).map(Collection::try_from);
    let (Ok(Ok(collection)), Ok(expires_at_ms)) = (collection, u64::try_from(call.integer(3)?))
    else {
        return Err(SYNTAX_ERROR.into());
    };
    let (key, body) = (call.word(1), call.word(4).clone());
    let body = Body::Collection(collection, body);
    if collection == Collection::String || collection.is_hidden() || is_in_pages(&body) {
        return Err("ERR a value with pages cannot be stored as one record".into());
    }
    let is_stored = !keeps_existing || call.db.value(key).is_none();
    if is_stored {
        let value = Value::of(body, Some(expires_at_ms).filter(|it| *it > 0));
        call.db.replace(key, value);
    }
    flag(is_stored)
}

fn load_index(call: &mut Call<'_>) -> Outcome {
    call.db.require_sequencer()?;
    let catalog = call.db.catalog();
    let name = call.word(2);
    let present = catalog
        .definitions()
        .find(|index| index.name() == name)
        .map(Definition::command);
    let wanted = match &call.word(1)[..] {
        b"NX" if present.is_some() => return Ok(Reply::Ok),
        b"NX" | b"SET" => Some([&["FT.CREATE".into()], call.rest(2)].concat()),
        b"DEL" => None,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    if wanted == present {
        return Ok(Reply::Ok);
    }
    if present.is_some() {
        call.db.run(&["FT.DROPINDEX".into(), name.clone()])?;
    }
    wanted.map_or(Ok(Reply::Ok), |command| call.db.run(&command))
}

pub(crate) const COMMANDS: &[Spec] = commands! { Generic:
    "MDS.RECORD" -5 [WRITE DENYOOM INTERNAL] key(W) => record,
        "Stores a short collection from a backup";
    "MDS.LOADINDEX" -3 [WRITE INTERNAL] NO_KEYS => load_index,
        "Creates, replaces or drops an index for a load";
};
