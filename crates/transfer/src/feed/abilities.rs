//! What a replica is known to understand.
//!
//! A replica drops a whole transaction that has a command which it does not know, and keeps
//! reporting that its link is up. So what Redis 7.0 lacks is sent only on evidence: what the
//! replica has said in its handshake, or that it has loaded a copy with such data. Its own port
//! may show that it [lacks](Lacks) more. If that is silent, it may be Redis 6, and what needs
//! Redis 7 goes into the [`Supplement`] of its copy.

use bytes::Bytes;
use mds_types::database::DatabaseCount;

use super::supplement::Supplement;
use crate::error::{refuse, shown};
use crate::rdb::Dialect;
use crate::{Key, Kind, Piece, Result, Sink};

/// What a replica has shown that it does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lacks {
    /// The commands of Redis 6.2.
    pub redis_6_2: bool,
    /// Those of Redis 7.0.
    pub redis_7: bool,
    /// Those of Redis 8.8.
    pub redis_8_8: bool,
    /// The JSON module.
    pub json: bool,
    /// Some of the cluster's databases.
    pub databases: bool,
}

/// What a replica understands beyond Redis 6.2.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Abilities {
    dialect: Dialect,
    /// Streams with their counters, and function libraries.
    redis_7: Ability,
    field_expiry: Ability,
    /// Idempotent producers and released entries.
    new_streams: Ability,
    /// JSON and search, which Redis 8 comes with. A build without them drops a transaction that
    /// needs them, which ends the link, and cannot load such a copy.
    pub has_modules: bool,
    /// False for a tool, which may pass each command on to a Redis Cluster.
    pub has_multi_key_delete: bool,
    /// Its port has not confirmed the handshake, and it has data, which a copy that it cannot load
    /// would destroy. A transaction destroys nothing.
    forbids_trial: bool,
    /// The databases that it has to have.
    pub databases: DatabaseCount,
    /// Its Lua has the name `server`.
    is_valkey: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ability {
    Present,
    Absent,
    /// The replica shows it by loading a copy, or by running a transaction, that needs it.
    Possible,
}

impl Abilities {
    /// Valkey tells its version from 8.0 on. Redis tells none, but only Redis 8 announces the
    /// capability `rdb-channel-repl`.
    pub fn of(valkey_version: Option<u32>, is_redis_8: bool) -> Abilities {
        let (dialect, field_expiry, new_streams) = match valkey_version {
            Some(9..) => (Dialect::Valkey, Ability::Present, Ability::Absent),
            None if is_redis_8 => (Dialect::Redis, Ability::Present, Ability::Possible),
            _ => (Dialect::Redis, Ability::Absent, Ability::Absent),
        };
        Abilities {
            dialect,
            redis_7: Ability::Present,
            field_expiry,
            new_streams,
            has_modules: is_redis_8 && valkey_version.is_none(),
            has_multi_key_delete: true,
            forbids_trial: false,
            databases: DatabaseCount::BASE,
            is_valkey: valkey_version.is_some(),
        }
    }

    /// Takes away what the replica lacks.
    ///
    /// # Errors
    /// It cannot follow with any data.
    pub fn remove(&mut self, lacks: Lacks) -> Result<()> {
        if lacks.redis_6_2 {
            return refuse("the replica is older than Redis 6.2");
        }
        if lacks.databases {
            return refuse(format!("the replica needs `databases {}`", self.databases));
        }
        if lacks.redis_7 {
            self.redis_7 = Ability::Absent;
        }
        self.has_modules &= !lacks.json;
        if lacks.redis_8_8 {
            self.new_streams = Ability::Absent;
        }
        Ok(())
    }

    /// Its port has given no answer. `has_data`: a copy replaces that of an earlier link.
    pub fn on_silence(&mut self, has_data: bool) {
        self.forbids_trial = has_data;
        let is_known_as_newer = self.is_valkey || self.field_expiry == Ability::Present;
        if !is_known_as_newer {
            self.redis_7 = Ability::Possible;
        }
    }

    /// It has dropped a transaction, so it lacks what it was only presumed to have.
    pub fn on_dropped_transaction(&mut self) {
        self.has_modules = false;
        if self.may_be_redis_6() {
            self.redis_7 = Ability::Absent;
        }
    }

    pub(super) fn may_be_redis_6(self) -> bool {
        self.redis_7 == Ability::Possible
    }

    /// The dialect of its RDB file.
    pub fn dialect(self) -> Dialect {
        if self.may_be_redis_6() {
            return Dialect::Redis6;
        }
        self.dialect
    }

    pub(super) fn check_field_expiry(self, database: u64, key: &[u8]) -> Result<()> {
        if self.field_expiry == Ability::Present {
            return Ok(());
        }
        refuse(format!(
            "key {} of database {database} has hash fields that expire, which need Redis 8 or \
             Valkey 9 as the replica",
            shown(key)
        ))
    }

    fn check_new_streams(self, database: u64, key: &[u8]) -> Result<()> {
        if self.new_streams == Ability::Present {
            return Ok(());
        }
        refuse(format!(
            "key {} of database {database} is a stream with idempotent producers or released \
             entries, which needs a full copy to Redis 8.8",
            shown(key)
        ))
    }
}

/// A sink that refuses what the replica may not understand.
pub(super) struct Checked<'a> {
    sink: &'a mut dyn Sink,
    abilities: &'a mut Abilities,
    /// Only a copy has one.
    supplement: Option<&'a mut Supplement>,
    database: u64,
    key: Bytes,
}

impl<'a> Checked<'a> {
    pub(super) fn new(sink: &'a mut dyn Sink, abilities: &'a mut Abilities) -> Checked<'a> {
        Checked {
            sink,
            abilities,
            supplement: None,
            database: 0,
            key: Bytes::new(),
        }
    }

    /// It adds the abilities that loading the copy will prove.
    pub(super) fn for_copy(
        sink: &'a mut dyn Sink,
        abilities: &'a mut Abilities,
        supplement: &'a mut Supplement,
    ) -> Checked<'a> {
        Checked {
            supplement: Some(supplement),
            ..Checked::new(sink, abilities)
        }
    }

    fn is_copy(&self) -> bool {
        self.supplement.is_some()
    }

    /// The current key needs this of the replica, which its handshake does not prove.
    fn check_trial(&self, needed: &str) -> Result<()> {
        if !self.is_copy() || !self.abilities.forbids_trial {
            return Ok(());
        }
        refuse(format!(
            "key {} of database {} needs {needed}, and a replica without that loses its data in a \
             copy. This one does not answer at its port, as with protected mode, TLS or a \
             firewall. Let the node reach that port. Or, if it has what is needed, send it \
             REPLICAOF NO ONE, and then REPLICAOF again",
            shown(&self.key),
            self.database
        ))
    }
}

impl Sink for Checked<'_> {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.database = key.database;
        self.key = key.name.clone();
        if key.kind == Kind::ExpiringHash {
            self.abilities.check_field_expiry(key.database, &key.name)?;
        }
        if key.kind == Kind::Stream && self.abilities.redis_7 == Ability::Absent {
            return refuse(format!(
                "key {} of database {} is a stream, which needs Redis 7 as the replica",
                shown(&key.name),
                key.database
            ));
        }
        if key.kind == Kind::Json && !self.abilities.has_modules {
            return refuse(format!(
                "key {} of database {} is a JSON document, which needs Redis 8 with its JSON \
                 module as the replica",
                shown(&key.name),
                key.database
            ));
        }
        if key.kind == Kind::Json {
            self.check_trial("the JSON module")?;
        }
        self.sink.begin(key)
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        if matches!(&piece, Piece::State(state) if state.is_new()) {
            if self.is_copy() && self.abilities.new_streams == Ability::Possible {
                self.check_trial("Redis 8.8")?;
                self.abilities.new_streams = Ability::Present;
            }
            self.abilities.check_new_streams(self.database, &self.key)?;
        }
        if let (Piece::State(state), Some(supplement)) = (&piece, &mut self.supplement)
            && self.abilities.may_be_redis_6()
        {
            supplement.add_stream(self.database, &self.key, state)?;
        }
        self.sink.piece(piece)
    }

    fn end(&mut self) -> Result<()> {
        self.sink.end()
    }

    /// A snapshot does not change, so only damage ends a key early.
    fn discard(&mut self) -> Result<()> {
        let key = shown(&self.key);
        let database = self.database;
        refuse(format!(
            "key {key} of database {database} has a damaged page"
        ))
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        if self.abilities.redis_7 == Ability::Absent {
            return refuse("a function library needs Redis 7 as the replica");
        }
        if !self.abilities.is_valkey
            && let Err(why) = mds_exec::check_loads_in_redis(&text)
        {
            return refuse(format!("{why}: change it, or use Valkey as the replica"));
        }
        if let Some(supplement) = &mut self.supplement
            && self.abilities.may_be_redis_6()
        {
            supplement.add_library(text);
            return Ok(());
        }
        self.sink.library(text)
    }
}
