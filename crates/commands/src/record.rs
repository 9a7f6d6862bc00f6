//! `MDS.RECORD`: stores a short collection in the form that a backup has of it.
//!
//! ```text
//! MDS.RECORD key type expires-at-ms|0 bytes [NX]
//! ```
//!
//! A collection with pages is refused. Its trees may be alive under another key, or collected.

use mds_types::{Body, Collection};

use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};
use crate::value::Value;
use crate::{Args, is_in_pages};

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
    if collection == Collection::String || is_in_pages(&body) {
        return Err("ERR a value with pages cannot be stored as one record".into());
    }
    let is_stored = !keeps_existing || call.db.value(key).is_none();
    if is_stored {
        let value = Value::of(body, Some(expires_at_ms).filter(|it| *it > 0));
        call.db.replace(key, value);
    }
    flag(is_stored)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Generic:
    "MDS.RECORD" -5 [WRITE DENYOOM INTERNAL] key(W) => record,
        "Stores a short collection from a backup", level: FeatureLevel::BACKUPS;
};
