//! The formats and flows, against a cluster in memory that runs the real programs.

mod documents;
mod feed;
mod formats;
mod handover;
// As a dependency, the kit would have the types of a second copy of this crate.
#[path = "../../../../testing/testcluster/src/lib.rs"]
#[allow(unreachable_pub, unused, reason = "other crates use it too")]
mod kit;
mod large;
mod loads;
mod long_collections;
mod replicas;
mod rereads;

use std::io::Cursor;

use bytes::Bytes;
use mds_testkit::allocations::Counting;

use self::kit::*;
use crate::*;

#[global_allocator]
static COUNTING: Counting = Counting;

fn check(mut file: &[u8]) -> Result<Survey> {
    let mut importer = Importer::new(Rules::default(), None);
    file::read(&mut file, true, &mut importer)?;
    Ok(importer.survey)
}

fn as_json_lines(cluster: &Fake) -> String {
    let mut writer = json_lines::Writer::new(Cursor::new(Vec::new()));
    export(&cluster.records(), &mut writer).unwrap();
    String::from_utf8(writer.finish().unwrap().into_inner()).unwrap()
}

fn as_rdb(cluster: &Fake, dialect: rdb::Dialect) -> Result<Vec<u8>> {
    let mut writer = rdb::Writer::new(Cursor::new(Vec::new()), dialect);
    export(&cluster.records(), &mut writer)?;
    Ok(writer.finish()?.into_inner())
}
