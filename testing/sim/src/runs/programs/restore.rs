//! The program that takes a backup during the faults, and restores the database with the search
//! indexes into another one. Its loader crashes and resumes, as that of an import does.
//!
//! **Invariant**: the target has the indexes of the backup, and its documents that do not expire.
//! The entries of these indexes are [checked later](crate::runs::progress::search).

use bytes::Bytes;
use mds_backup::format::{Contents, Create, Existing, Hooks, Restore};
use mds_commands::Reply;
use mds_commands::search::{CATALOG_KEY, Catalog};
use mds_node::api::Outcome;
use mds_transfer::{Error, Records, Result};
use mds_types::Record;
use mds_types::database::key_in;

use super::Link;
use super::archive::Archive;
use super::import::Import;
use crate::random::Random;
use crate::runs::World;
use crate::workloads::documents::{DATABASE, INDEXES, KEYS, RESTORED_DATABASE};
use crate::world::faults::SECOND_NS;
use crate::world::feature::Feature;

const INVARIANT: &str = "a restore brings back the search indexes and their documents";

const PAUSE_NS_MAX: u64 = 2 * SECOND_NS;
const RETRY_NS: u64 = SECOND_NS / 5;

struct NoHooks;

impl Hooks for NoHooks {}

pub(crate) fn start(world: &mut World, random: &Random) {
    world.spawn(random.part("restore", 0), |link| {
        if let Err(error) = back_up_and_restore(link) {
            link.violated(INVARIANT, error.to_string());
        }
    });
}

fn back_up_and_restore(link: &Link) -> Result<()> {
    let archive = Archive::new(link, Default::default());
    let repository = archive.repository();
    while link.is_working() {
        link.sleep(link.below(PAUSE_NS_MAX));
        let options = Create {
            seed: link.below(u64::MAX),
            ..Create::default()
        };
        let created = match options.run(&archive, &repository, &archive) {
            Err(Error::Unavailable(_)) => continue,
            outcome => outcome?,
        };
        let contents = Contents::open(&repository, &created.manifest)?;
        if let Some(record) = stored(&contents, CATALOG_KEY)? {
            let damaged = || Error::Input("the catalog is damaged".to_owned());
            let catalog = Catalog::of(&record.body).ok_or_else(damaged)?;
            return restore(link, &archive, &contents, &catalog);
        }
    }
    Ok(())
}

fn stored(contents: &Contents<'_>, key: &[u8]) -> Result<Option<Record>> {
    Ok(contents.get(&[key_in(DATABASE, key)])?.pop().flatten())
}

fn restore(
    link: &Link,
    archive: &Archive<'_>,
    contents: &Contents<'_>,
    catalog: &Catalog,
) -> Result<()> {
    // A cluster has one load at a time.
    let is_importing = |world: &mut World| {
        world.env.has(Feature::Import) && !world.env.reached.0.contains_key("import finished")
    };
    while link.look(is_importing) {
        link.sleep(RETRY_NS);
    }
    let target = Import::new(link, Some(RESTORED_DATABASE), Default::default());
    loop {
        let options = Restore {
            keyspaces: [(Some(DATABASE), Some(RESTORED_DATABASE))].into(),
            existing: Existing::Deleted,
            seed: link.below(u64::MAX),
            ..Restore::default()
        };
        let restored = options
            .prepare(contents, archive)?
            .run(&target, archive, &NoHooks);
        match restored.and_then(|_| compare(&target, contents, catalog)) {
            Ok(()) => break,
            Err(Error::Input(why) | Error::Refused(why))
                if !why.contains("OOM command not allowed") =>
            {
                return Err(Error::Input(why));
            }
            Err(error) => link.say(format!("the restore starts again: {error}")),
        }
        link.sleep(RETRY_NS);
    }
    link.reached("search indexes restored");
    Ok(())
}

fn compare(target: &Import<'_>, contents: &Contents<'_>, catalog: &Catalog) -> Result<()> {
    let expect = |command: String, is_expected: bool| match target.command(&command)? {
        Outcome::Updated { reply, .. }
            if is_expected != matches!(reply, Reply::Error(_) | Reply::Integer(0)) =>
        {
            Ok(())
        }
        other => Err(Error::Input(format!("{command} -> {other:?}"))),
    };
    for index in INDEXES {
        let name = Bytes::from(index.name);
        let is_listed = catalog
            .definitions()
            .any(|definition| *definition.name() == name);
        expect(format!("FT.INFO {}", index.name), is_listed)?;
    }
    for key in KEYS {
        let record = stored(contents, key.as_bytes())?;
        if record
            .as_ref()
            .is_none_or(|record| record.expires_at_ms.is_none())
        {
            expect(format!("EXISTS {key}"), record.is_some())?;
        }
    }
    Ok(())
}
