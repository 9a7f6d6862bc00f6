//! Flag over environment over file over default, remembering which one it was.

use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;

use super::fields::{FIELDS, Field, NodeConfig};
use super::flags::ConfigFlags;

/// Bytes of a configuration file, at most; a larger one is surely the wrong file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Keys of redis.conf that users try in the TOML file, and the settings that replace them.
const REDIS_KEYS: [(&str, &str); 8] = [
    ("port", "single_listen"),
    ("bind", "single_listen"),
    ("dir", "data_dir"),
    ("unixsocket", "unix_socket"),
    ("maxmemory", "memory_max"),
    ("maxclients", "resp_connections_max"),
    ("appendfsync", "fsync"),
    ("loglevel", "log_level"),
];

/// Where a value came from. A later source overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// Nobody said otherwise.
    Default,
    /// A `MYDATASTORE_DEFAULT_*` variable, as the image sets them.
    DefaultVariable,
    /// The TOML file.
    File,
    /// A `MYDATASTORE_*` variable.
    Env,
    /// A command-line flag.
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Origin::Default => "default",
            Origin::File => "file",
            Origin::DefaultVariable | Origin::Env => "env",
            Origin::Flag => "flag",
        })
    }
}

/// Why there is no configuration to run with. All are for a person to mend.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The file is not TOML.
    #[error("{path} is not valid TOML: {message}")]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Where and why.
        message: String,
    },
    /// The file has a key that no field has.
    #[error("{path} has an unknown field `{field}`{hint}; `mydatastore config` lists all fields")]
    Unknown {
        /// The file.
        path: PathBuf,
        /// The key.
        field: String,
        /// A field of a similar name, in words.
        hint: String,
    },
    /// A value is not of the field's type.
    #[error("{place}: {message}")]
    Value {
        /// Which flag, variable or key.
        place: String,
        /// What is wrong with it.
        message: String,
    },
    /// Values that cannot be run with.
    #[error("{}", .0.join("\n"))]
    Invalid(Vec<String>),
}

/// A valid configuration, and where each value came from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Effective {
    /// The values.
    pub config: NodeConfig,
    /// One for each of [`FIELDS`].
    pub origins: Vec<Origin>,
    pub(crate) redis: RedisOptions,
}

/// The directives of redis.conf that a running node needs, and that no setting stands for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RedisOptions {
    pub(crate) tls_port: Option<u16>,
    /// `tls-auth-clients-user off`.
    pub(crate) ignores_certificate_names: bool,
    /// The commands of `rename-command`, in lower case.
    pub(crate) denied_commands: std::collections::BTreeSet<String>,
    pub(crate) maxmemory: mds_resp::Maxmemory,
    /// `min-replicas-to-write`.
    pub(crate) replicas_min: u8,
    pub(crate) busy_reply_threshold_ms: Option<u64>,
    /// Whether `tls-protocols` leaves TLS 1.2 out.
    pub(crate) requires_tls_1_3: bool,
    /// Whether `protected-mode no` comes from Redis' file, which knows none of the other ports.
    pub(crate) opens_only_single_port: bool,
    /// `None` for the defaults in the data directory.
    pub(crate) files: Option<crate::redis_files::RedisFiles>,
    /// The loopback address that `bind` lists beside the one that the HTTP port has.
    pub(crate) http_loopback: Option<std::net::IpAddr>,
}

impl Effective {
    /// Puts the configuration together from flags, the environment and the file that they name.
    ///
    /// # Errors
    /// [`ConfigError`], whose text says what to mend.
    pub fn load(
        flags: &ConfigFlags,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Effective, ConfigError> {
        let effective = Effective::unchecked(flags, env)?;
        effective.config.validate().map_err(ConfigError::Invalid)?;
        Ok(effective)
    }

    /// Reads the sources, but does not check the values against each other.
    pub(crate) fn unchecked(
        flags: &ConfigFlags,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Effective, ConfigError> {
        let file = flags
            .file
            .clone()
            .or_else(|| env(super::ENV_CONFIG_FILE).map(PathBuf::from));
        let table = match &file {
            Some(path) => read_file(path)?,
            None => toml::Table::new(),
        };
        let mut effective = Effective {
            config: NodeConfig::default(),
            origins: vec![Origin::Default; FIELDS.len()],
            redis: RedisOptions::default(),
        };
        for (index, field) in FIELDS.iter().enumerate() {
            let variable = field.default_env();
            if let Some(text) = env(&variable) {
                effective.set(
                    index,
                    field,
                    Origin::DefaultVariable,
                    unquoted(&text),
                    variable,
                )?;
            }
            if let Some(value) = table.get(field.name) {
                let place = format!("{} in the configuration file", field.name);
                let text = toml_text(value).map_err(|message| ConfigError::Value {
                    place: place.clone(),
                    message,
                })?;
                effective.set(index, field, Origin::File, &text, place)?;
            }
            if let Some(text) = env(&field.env()) {
                effective.set(index, field, Origin::Env, unquoted(&text), field.env())?;
            }
            if let Some(text) = flags.values.get(field.name) {
                let place = format!("--{}", field.flag());
                effective.set(index, field, Origin::Flag, text, place)?;
            }
        }
        Ok(effective)
    }

    /// Where the value of a setting came from.
    pub(crate) fn origin(&self, name: &str) -> Origin {
        let index = FIELDS.iter().position(|field| field.name == name);
        index.map_or(Origin::Default, |index| self.origins[index])
    }

    /// Sets a value, unless a source at least as strong has set it. Returns whether it did.
    pub(crate) fn offer(
        &mut self,
        name: &str,
        text: &str,
        origin: Origin,
    ) -> Result<bool, ConfigError> {
        let Some(index) = FIELDS.iter().position(|field| field.name == name) else {
            let problem = format!("there is no setting {name}");
            return Err(ConfigError::Invalid(vec![problem]));
        };
        let wins = self.origins[index] == Origin::Default || origin > self.origins[index];
        if wins {
            self.set(index, &FIELDS[index], origin, text, name.to_owned())?;
        }
        Ok(wins)
    }

    fn set(
        &mut self,
        index: usize,
        field: &Field,
        origin: Origin,
        text: &str,
        place: String,
    ) -> Result<(), ConfigError> {
        // Words may be written in capitals. Texts of people's own are taken as they are.
        let mut set = |text: &str| (field.set)(&mut self.config, &field.normalized(text)?);
        set(text)
            .or_else(|why| set(&text.to_lowercase()).map_err(|_| why))
            .map_err(|message| ConfigError::Value { place, message })?;
        self.origins[index] = origin;
        Ok(())
    }

    /// The whole configuration as a TOML file that says the same.
    pub fn to_toml(&self) -> String {
        config_toml(&self.config, |_| true)
    }
}

impl NodeConfig {
    /// The TOML file of what differs from the default.
    pub fn to_toml(&self) -> String {
        config_toml(self, |field| field.text(self) != field.default_text())
    }
}

fn config_toml(config: &NodeConfig, included: impl Fn(&Field) -> bool) -> String {
    let mut out = String::new();
    for field in FIELDS.iter().filter(|field| included(field)) {
        out.push_str(&format!(
            "# {} [{}]\n{} = {}\n",
            field.meaning,
            field.unit,
            field.name,
            field.toml(config)
        ));
    }
    out
}

/// The text of a configuration file, in any encoding that editors save.
pub(crate) fn read_text(path: &Path) -> Result<String, ConfigError> {
    let read = || {
        let mut bytes = Vec::new();
        let mut file = std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1);
        match file.read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
            true => Err(std::io::Error::other("it is larger than 1 MiB")),
            false => text_of(&bytes),
        }
    };
    read().map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })
}

/// Why a text is not TOML. It quotes no line, which might contain a password of a redis.conf.
fn syntax_problem(text: &str, error: &toml::de::Error) -> String {
    let before = text.get(..error.span().map_or(0, |span| span.start));
    let index = before.map_or(0, |before| before.matches('\n').count());
    let line = text.lines().nth(index).unwrap_or_default();
    let advice = if line.contains(['\u{a0}', '\u{2007}', '\u{202f}', '\u{200b}']) {
        "The line contains a no-break or zero-width space: replace it with an ordinary space"
    } else if line.contains(['“', '”', '„', '‘', '’']) {
        "The line contains curly quotes: replace them with straight ones (\")"
    } else if !line.contains('=') && line.split_whitespace().count() > 1 {
        "If this is a redis.conf, run `mydatastore start FILE`"
    } else {
        "Write `name = 123` or `name = \"text\"`, with quotes around a size or a duration"
    };
    format!("line {}: {}. {advice}", index + 1, error.message().trim())
}

fn read_file(path: &Path) -> Result<toml::Table, ConfigError> {
    let text = read_text(path)?;
    let table: toml::Table = text.parse().map_err(|error| ConfigError::Syntax {
        path: path.to_owned(),
        message: syntax_problem(&text, &error),
    })?;
    for key in table.keys() {
        if !FIELDS.iter().any(|field| field.name == key) {
            return Err(ConfigError::Unknown {
                path: path.to_owned(),
                field: key.clone(),
                hint: counterpart(key).unwrap_or_else(|| similar(key)),
            });
        }
    }
    Ok(table)
}

/// A variable without the quotes around it: Docker's files of variables keep them, shells do not.
pub(crate) fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let inner = ['"', '\'']
        .into_iter()
        .find_map(|mark| text.strip_prefix(mark)?.strip_suffix(mark));
    inner.unwrap_or(text)
}

/// The text in a file, in whatever encoding its byte-order mark says; without one in UTF-8.
fn text_of(bytes: &[u8]) -> std::io::Result<String> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if !has_errors {
        return Ok(text.into_owned());
    }
    let sound = text.split(char::REPLACEMENT_CHARACTER).next();
    let line = sound.map_or(0, |sound| sound.matches('\n').count()) + 1;
    let name = encoding.name();
    Err(std::io::Error::other(format!(
        "line {line} is not valid {name}: save the file as UTF-8"
    )))
}

/// The text form of a TOML value, which the field's own parser then reads.
fn toml_text(value: &toml::Value) -> Result<String, String> {
    match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Boolean(value) => Ok(value.to_string()),
        toml::Value::Array(items) => {
            let texts: Result<Vec<_>, _> = items.iter().map(toml_text).collect();
            Ok(texts?.join(","))
        }
        other => Err(format!("a {} is not expected here", other.type_str())),
    }
}

/// What a variable of the environment was surely meant to be, if no field has its name.
pub fn mistyped(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(super::ENV_PREFIX)?.to_lowercase();
    let is_known = FIELDS
        .iter()
        .any(|field| field.name == name || field.default_env() == variable);
    let hint = similar(&name);
    let is_mistyped = !is_known && variable != super::ENV_CONFIG_FILE && !hint.is_empty();
    is_mistyped.then(|| format!("{variable} is not a known setting{hint}"))
}

/// What replaces a key of redis.conf.
fn counterpart(key: &str) -> Option<String> {
    if matches!(key, "requirepass" | "password") {
        return Some(
            " (to require a password, use `mydatastore start --password-file`)".to_owned(),
        );
    }
    let (_, name) = REDIS_KEYS.iter().find(|(redis, _)| *redis == key)?;
    Some(format!(" (did you mean `{name}`?)"))
}

/// Names a field that the writer may have meant.
fn similar(key: &str) -> String {
    let wanted = key.replace('-', "_").to_lowercase();
    let close = FIELDS.iter().find(|field| {
        field.name == wanted
            || field.name.starts_with(&wanted)
            || wanted.starts_with(field.name)
            || field.name.strip_suffix("_ms") == Some(wanted.as_str())
    });
    match close {
        Some(field) if !wanted.is_empty() => format!(" (did you mean `{}`?)", field.name),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn load(
        file: Option<&str>,
        env: &[(&str, &str)],
        flags: &[(&'static str, &str)],
    ) -> Result<Effective, ConfigError> {
        let dir = tempfile::tempdir().unwrap();
        let mut given = ConfigFlags::default();
        if let Some(text) = file {
            let path = dir.path().join("node.toml");
            std::fs::write(&path, text).unwrap();
            given.file = Some(path);
        }
        for &(name, value) in flags {
            given.values.insert(name, value.to_owned());
        }
        let env = |name: &str| {
            let found = env.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        Effective::load(&given, &env)
    }

    #[test]
    fn flag_beats_env_beats_file_beats_default() {
        let file = "zone = \"file\"\nweight = 10\nname = \"file\"\n";
        let env = [
            ("MYDATASTORE_ZONE", "env"),
            ("MYDATASTORE_WEIGHT", "20"),
            ("MYDATASTORE_DEFAULT_NAME", "image"),
        ];
        let effective = load(Some(file), &env, &[("zone", "flag")]).unwrap();
        assert_eq!(effective.config.zone, "flag");
        assert_eq!(effective.config.weight, 20);
        assert_eq!(effective.config.name, "file");
        assert_eq!(effective.config.fsync.to_string(), "always");
        assert_eq!(effective.origin("zone"), Origin::Flag);
        assert_eq!(effective.origin("weight"), Origin::Env);
        assert_eq!(effective.origin("name"), Origin::File);
        assert_eq!(effective.origin("fsync"), Origin::Default);
    }

    #[test]
    fn mistakes_are_named() {
        let text = |result: Result<Effective, ConfigError>| result.unwrap_err().to_string();
        let unknown = text(load(Some("request-timeout = 5"), &[], &[]));
        assert!(
            unknown.contains("unknown field `request-timeout`"),
            "{unknown}"
        );
        assert!(
            unknown.contains("did you mean `request_timeout_ms`?"),
            "{unknown}"
        );
        assert_eq!(
            text(load(None, &[("MYDATASTORE_WEIGHT", "much")], &[])),
            "MYDATASTORE_WEIGHT: `much` is not an integer from 0 to 4294967295"
        );
        assert_eq!(
            text(load(None, &[], &[("engine", "rocks")])),
            "--engine: `rocks` is not one of `fjall`, `leveldb`, `memory`"
        );
        assert_eq!(
            mistyped("MYDATASTORE_SEED").as_deref(),
            Some("MYDATASTORE_SEED is not a known setting (did you mean `seeds`?)")
        );
        for fine in [
            "MYDATASTORE_SEEDS",
            "MYDATASTORE_CONFIG",
            "MYDATASTORE_DEFAULT_RESP_LISTEN",
            "MYDATASTORE_SERVICE_HOST",
        ] {
            assert_eq!(mistyped(fine), None);
        }
        assert!(text(load(Some("name = {a = 1}"), &[], &[])).contains("a table is not expected"));
        assert!(text(load(Some("name = "), &[], &[])).contains("is not valid TOML"));
        assert!(
            text(load(
                None,
                &[(crate::config::ENV_CONFIG_FILE, "/no/such")],
                &[]
            ))
            .contains("cannot read the configuration file /no/such")
        );
    }

    #[test]
    fn every_size_and_duration_takes_a_unit() {
        for field in FIELDS {
            let (text, value) = match field.unit {
                "ms" => ("1.5s", "1500"),
                "bytes" => ("2 MiB", "2097152"),
                "ip:port" | "ip:port,..." | "host:port" | "host:port,..." => {
                    (":6379", "127.0.0.1:6379")
                }
                _ => continue,
            };
            let mut flags = ConfigFlags::default();
            flags.values.insert(field.name, text.to_owned());
            let config = Effective::unchecked(&flags, &|_| None).unwrap().config;
            assert_eq!(field.text(&config), value, "{}", field.name);
        }
        let file = "single_listen = 6379\nhttp_listen = \"LOCALHOST:80\"\nprotected_mode = false";
        let config = load(Some(file), &[], &[]).unwrap().config;
        assert_eq!(config.single_listen, "127.0.0.1:6379".parse().ok());
        assert_eq!(config.http_listen.to_string(), "127.0.0.1:80");
        assert_eq!(config.protected_mode.to_string(), "off");
    }

    #[test]
    fn a_file_that_is_not_toml_is_explained() {
        for (file, advice) in [
            ("weight = 1\nname\u{a0}= \"a\"", "no-break"),
            ("name = “a”", "curly quotes"),
            ("# Redis\nrequirepass secret", "mydatastore start FILE"),
            ("cache_bytes_max = 512MB", "with quotes"),
            ("port = 6379", "`single_listen`"),
            ("requirepass = \"secret\"", "start --password-file"),
        ] {
            let said = load(Some(file), &[], &[]).unwrap_err().to_string();
            assert!(said.contains(advice) && !said.contains("secret"), "{said}");
        }
    }

    /// As editors, PowerShell and Docker's files of variables write them.
    #[test]
    fn files_are_read_as_people_save_them() {
        let text = "name = \"Köln\"\r\nfsync = \"Always\"\r\nprofiling = true\r\n";
        let utf16 = |encode: fn(u16) -> [u8; 2]| {
            let units = std::iter::once(0xfeff).chain(text.encode_utf16());
            units.flat_map(encode).collect::<Vec<u8>>()
        };
        let dir = tempfile::tempdir().unwrap();
        let read = |bytes: &[u8]| {
            let path = dir.path().join("node.toml");
            std::fs::write(&path, bytes).unwrap();
            let flags = ConfigFlags {
                file: Some(path),
                ..ConfigFlags::default()
            };
            Effective::load(&flags, &|_| None)
        };
        let marked = ["\u{feff}", text].concat();
        for bytes in [
            text.as_bytes(),
            marked.as_bytes(),
            &utf16(u16::to_le_bytes),
            &utf16(u16::to_be_bytes),
        ] {
            assert_eq!(read(bytes).unwrap().config.name, "Köln");
        }
        let latin = read(b"weight = 1\nname = \"K\xf6ln\"")
            .unwrap_err()
            .to_string();
        assert!(latin.contains("line 2 is not valid UTF-8"), "{latin}");
        let env = [
            ("MYDATASTORE_NAME", "\"a\""),
            ("MYDATASTORE_PROFILING", "'True'"),
        ];
        let config = load(None, &env, &[]).unwrap().config;
        assert_eq!((config.name.as_str(), config.profiling), ("a", true));
    }

    #[test]
    fn what_is_printed_can_be_read_back() {
        let effective = load(
            None,
            &[],
            &[
                ("seeds", "a:1,b:2"),
                ("fsync", "interval:10"),
                ("name", "x \"y\" \\z"),
            ],
        )
        .unwrap();
        let again = load(Some(&effective.to_toml()), &[], &[]).unwrap();
        assert_eq!(again.config, effective.config);
        let short = effective.config.to_toml();
        assert!(!short.contains("data_dir"), "{short}");
        assert_eq!(
            load(Some(&short), &[], &[]).unwrap().config,
            effective.config
        );
    }

    proptest! {
        /// Whatever stands in the file: an error or a valid configuration, never a panic.
        #[test]
        fn no_file_panics(text in "(?s).{0,200}") {
            if let Ok(effective) = load(Some(&text), &[], &[]) {
                prop_assert!(effective.config.validate().is_ok());
            }
        }
    }
}
