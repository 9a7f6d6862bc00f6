//! The command line and the environment variables of `start` and `token`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Command};
use mds_cli::client::{PASSWORD_VARIABLE, first_line};
use mds_cli::output::Failure;

use super::first_load::Choice;
use super::new_cluster::NewCluster;
use super::redis_conf::Directive;
use super::setup::OnConflict;
use super::translation::is_directive;
use crate::config::{ConfigFlags, Origin, unquoted};

/// The variable that stands for `--token`.
pub(crate) const TOKEN_VARIABLE: &str = "MYDATASTORE_TOKEN";

/// Variables with the password; with `_FILE` appended, they name a file that has it.
const PASSWORD_VARIABLES: [&str; 4] = [
    "MYDATASTORE_REQUIREPASS",
    PASSWORD_VARIABLE,
    "REDIS_PASSWORD",
    "VALKEY_PASSWORD",
];

/// Variables in which images of Redis and Valkey take options. A node does not use them.
const OPTION_VARIABLES: [&str; 3] = ["REDIS_ARGS", "REDIS_EXTRA_FLAGS", "VALKEY_EXTRA_FLAGS"];

/// Those of them that are not also the variables of this program's clients.
pub(crate) fn server_password_variables() -> impl Iterator<Item = String> {
    let names = PASSWORD_VARIABLES
        .into_iter()
        .filter(|name| *name != PASSWORD_VARIABLE);
    names.flat_map(|name| [name.to_owned(), format!("{name}_FILE")])
}

/// The sources of a password besides the variables.
pub(super) const IN_OPTION: &str = "the option";
pub(super) const IN_FILE: &str = "requirepass";

/// The hidden option that carries any other directive, with NUL between its words.
const DIRECTIVE_OPTION: &str = "redis-directive";

const REDIS: &str = "Options of Redis";
const CLUSTER: &str = "Cluster";

const EXAMPLES: &str = "\
Examples:
  mydatastore start                                  serve redis://127.0.0.1:6379 from ./data
  mydatastore start --bind 0.0.0.0 --password-file pw
  mydatastore start /etc/redis/redis.conf            replace a stopped Redis, with its data
  mydatastore start --backup s3://bucket/mds         back up each second
  mydatastore start --join db1 --token-file token    on two more machines: three copies
  mydatastore start --join db1,db2,db3 --token-file token --bind 0.0.0.0 --password-file pw

The last command is the same on all three hosts, at every start, and after the loss of a disk. \
`mydatastore token --new` makes its token.

Any directive of redis.conf can be given as an option, and so can any setting of `mydatastore \
serve`. The Cluster, HTTP and peer ports are 7101, 8101 and 9101, and move with --port.";

/// Arguments of `start`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, mut_args = hide_settings)]
pub(crate) struct StartArgs {
    /// A configuration file of Redis or Valkey
    #[arg(value_name = "REDIS_CONF")]
    file: Option<PathBuf>,
    /// Port for Redis clients; 0 disables it [default: 6379]
    #[arg(long, help_heading = REDIS)]
    port: Option<String>,
    /// IP addresses for clients, such as 0.0.0.0 for all [default: 127.0.0.1 and ::1]
    #[arg(long, value_name = "IP", num_args = 1.., help_heading = REDIS)]
    bind: Vec<String>,
    /// Password of the user `default`; other local users can see arguments, so prefer a file or a
    /// variable [env: MYDATASTORE_PASSWORD, REDIS_PASSWORD]
    #[arg(long, alias = "password", value_name = "PASSWORD", help_heading = REDIS)]
    #[arg(allow_hyphen_values = true)]
    requirepass: Option<String>,
    /// Read that password from the first line of this file [env: MYDATASTORE_PASSWORD_FILE,
    /// REDIS_PASSWORD_FILE]
    #[arg(long, alias = "requirepass-file", value_name = "FILE", help_heading = REDIS)]
    #[arg(conflicts_with = "requirepass")]
    password_file: Option<PathBuf>,
    /// Directory for the data; if it has other files, DIR/mydatastore-data is used
    /// [default: data]
    #[arg(long, help_heading = REDIS, conflicts_with = "data_dir")]
    dir: Option<String>,
    /// What a node without data does with Redis' RDB file or AOF: `auto` loads it, and refuses to
    /// start if it may be outdated; `load` loads it even then; `ignore` starts empty
    #[arg(long, env = "MYDATASTORE_REDIS_FILES", value_name = "HOW", help_heading = REDIS)]
    #[arg(value_enum, default_value_t, ignore_case = true)]
    pub(super) redis_files: Choice,
    /// Also listen on this Unix socket
    #[arg(long, value_name = "PATH", help_heading = REDIS)]
    unixsocket: Option<String>,
    /// Memory limit of the node, such as 2gb; the data is on disk and can be larger
    #[arg(long, value_name = "SIZE", help_heading = REDIS)]
    maxmemory: Option<String>,
    /// With allkeys-lru, each database evicts keys above --maxmemory; with volatile-lru, only
    /// keys with a TTL [default: noeviction]
    #[arg(long, value_name = "POLICY", help_heading = REDIS)]
    maxmemory_policy: Option<String>,
    /// Port for TLS clients; needs --tls-cert-file and --tls-key-file
    #[arg(long, value_name = "PORT", help_heading = REDIS)]
    tls_port: Option<String>,
    /// Require client certificates from this CA, unless `--tls-auth-clients no` is given
    #[arg(long, value_name = "FILE", help_heading = REDIS)]
    tls_ca_cert_file: Option<String>,
    #[arg(long = DIRECTIVE_OPTION, hide = true, help = "Any other directive of redis.conf")]
    directives: Vec<String>,
    /// Join the cluster of these hosts, with commas; three or more, this one among them, form a new
    /// cluster if all are empty
    #[arg(long, env = "MYDATASTORE_JOIN", value_name = "HOST[:PORT]", help_heading = CLUSTER)]
    pub(super) join: Option<String>,
    /// The join token, from `mydatastore token`; prefer --token-file, which reads it from a file
    #[arg(long, env = TOKEN_VARIABLE, hide_env_values = true, help_heading = CLUSTER)]
    pub(super) token: Option<String>,
    /// Host name or IP address by which other machines reach this one [default: detected]
    #[arg(long, env = "MYDATASTORE_ADVERTISE", value_name = "HOST", help_heading = CLUSTER)]
    pub(super) advertise: Option<String>,
    /// Whether an empty directory may begin a new cluster: `never` suits a service after its first
    /// start; with `auto`, the hosts of --join refuse if --backup has data
    #[arg(long, env = "MYDATASTORE_NEW_CLUSTER", value_name = "WHEN", help_heading = CLUSTER)]
    #[arg(value_enum, default_value_t, ignore_case = true)]
    pub(super) new_cluster: NewCluster,
    /// What to do with a password, user or eviction option that would undo a later change in the
    /// cluster: `refuse` to start, `apply` it to the whole cluster, or `skip` it
    #[arg(long, env = "MYDATASTORE_CONFLICTING_OPTIONS", value_name = "HOW")]
    #[arg(value_enum, default_value_t, ignore_case = true, help_heading = CLUSTER)]
    pub(super) conflicting_options: OnConflict,
    #[command(flatten)]
    flags: ConfigFlags,
}

/// The help of `serve` lists the settings. Here they would bury the options of `start`.
fn hide_settings(argument: clap::Arg) -> clap::Arg {
    let is_setting = argument.get_help_heading() == Some("Node configuration");
    let is_hidden = is_setting || argument.is_hide_set();
    argument.hide(is_hidden)
}

/// Arguments of `token`.
#[derive(Args, Debug)]
pub(crate) struct TokenArgs {
    /// The node's directory
    #[arg(
        long,
        alias = "data-dir",
        env = "MYDATASTORE_DATA_DIR",
        default_value = "data"
    )]
    pub(super) dir: PathBuf,
    /// Print a new token, for a new cluster or a rotation; no node is changed
    #[arg(long)]
    pub(super) new: bool,
}

/// Rewrites each `--name value...` that is a directive of Redis but no option of `start`, so that
/// the parser accepts it.
pub(crate) fn wrap_directives(start: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let is_declared = |name: &str| start.get_arguments().any(|it| it.get_long() == Some(name));
    let mut words = words.into_iter().peekable();
    let mut line = Vec::new();
    while let Some(word) = words.next() {
        let option = word.to_str().and_then(|word| word.strip_prefix("--"));
        let option = option.unwrap_or_default().replacen('=', "\0", 1);
        let name = option.split('\0').next().unwrap_or_default();
        // `--user` is the login option of other commands. `bind` has values such as `-::1`.
        if name == "bind" || is_directive(name) && !is_declared(name) && name != "user" {
            let mut wrapped = OsString::from(format!("--{DIRECTIVE_OPTION}={option}"));
            let is_value = |word: &OsString| !word.as_encoded_bytes().starts_with(b"--");
            while let Some(value) = words.next_if(is_value) {
                wrapped.push("\0");
                wrapped.push(value);
            }
            line.push(wrapped);
        } else {
            line.push(word);
        }
    }
    line
}

impl StartArgs {
    /// The flags of the node's settings, and the directives of Redis. Either kind of file may be
    /// given in the place of the other.
    pub(super) fn sources(&self) -> Result<(ConfigFlags, Vec<Directive>), Failure> {
        let mut flags = self.flags.clone();
        let has_extension = |path: &PathBuf, it| path.extension().is_some_and(|own| own == it);
        let mut files = Vec::from_iter(flags.file.take_if(|path| has_extension(path, "conf")));
        match self.file.clone() {
            Some(path) if has_extension(&path, "toml") && flags.file.is_none() => {
                flags.file = Some(path);
            }
            other => files.extend(other),
        }
        let include = |path: &PathBuf| Directive::flag("include", vec![path.display().to_string()]);
        let mut directives: Vec<Directive> = files.iter().map(include).collect();
        let password = match &self.password_file {
            Some(file) => Some(first_line(file)?),
            None => self.requirepass.clone(),
        };
        for (name, value) in [
            ("port", &self.port),
            ("requirepass", &password),
            ("dir", &self.dir),
            ("unixsocket", &self.unixsocket),
            ("maxmemory", &self.maxmemory),
            ("maxmemory-policy", &self.maxmemory_policy),
            ("tls-port", &self.tls_port),
            ("tls-ca-cert-file", &self.tls_ca_cert_file),
        ] {
            let value = value.clone();
            directives.extend(value.map(|value| Directive::flag(name, vec![value])));
        }
        for wrapped in &self.directives {
            let mut words = wrapped.split('\0').map(str::to_owned);
            let name = words.next().unwrap_or_default();
            directives.push(Directive::flag(&name, words.collect()));
        }
        Ok((flags, directives))
    }
}

/// The password of the user `default`: from a flag, else from a variable, else from redis.conf. An
/// empty flag gives way to a variable, because it may come from another one that is not set.
pub(super) fn password(
    directive: Option<(String, Origin)>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<(String, String)>, Failure> {
    let directive = directive.map(|(password, origin)| match origin {
        Origin::Flag => (password, IN_OPTION.to_owned()),
        _ => (password, IN_FILE.to_owned()),
    });
    let is_given_flag =
        |(password, source): &(String, String)| source == IN_OPTION && !password.is_empty();
    if directive.as_ref().is_some_and(is_given_flag) {
        return Ok(directive);
    }
    for name in PASSWORD_VARIABLES {
        let set = |name: &str| env(name).filter(|value| !value.is_empty());
        let file_name = format!("{name}_FILE");
        if let Some(file) = set(&file_name) {
            return Ok(Some((first_line(&unquoted(&file).into())?, file_name)));
        }
        if let Some(password) = set(name) {
            return Ok(Some((password, name.to_owned())));
        }
    }
    refuse_password_in_options(env)?;
    Ok(directive)
}

/// Keeps a node from ignoring the password that another image would have used.
fn refuse_password_in_options(env: &dyn Fn(&str) -> Option<String>) -> Result<(), Failure> {
    let restricts = |word: &str| matches!(word, "--requirepass" | "--user" | "--aclfile");
    let has_password = |options: String| options.split([' ', '=', '"', '\'']).any(restricts);
    let mut names = OPTION_VARIABLES.into_iter();
    match names.find(|name| env(name).is_some_and(has_password)) {
        Some(name) => Err(Failure::usage(format!(
            "{name} restricts access, but a node does not read that variable: remove it, and set \
             REDIS_PASSWORD or give its options to `start`"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {

    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn the_command_line_of_redis_server_is_understood() {
        let start = StartArgs::augment_args(Command::new("start"));
        let line = "start a.conf --save 60 1 --bind 127.0.0.1 -::1 --appendonly=yes --port 1 \
            --requirepass -x --fsync os";
        let words = wrap_directives(&start, line.split(' ').map(Into::into).collect());
        let args = StartArgs::from_arg_matches(&start.get_matches_from(words)).unwrap();
        let (flags, directives) = args.sources().unwrap();
        let line = |one: &Directive| format!("{} {}", one.name, one.values.join("|"));
        assert_eq!(
            directives.iter().map(line).collect::<Vec<_>>().join(", "),
            "include a.conf, port 1, requirepass -x, save 60|1, bind 127.0.0.1|-::1, appendonly yes"
        );
        assert_eq!(flags.values["fsync"], "os");
    }

    #[test]
    fn a_flag_overrides_a_variable_which_overrides_the_file() {
        let chosen = |origin, variable: &str| {
            let env = |name: &str| (name == variable).then(|| "variable".to_owned());
            let directive = Some(("directive".to_owned(), origin));
            let password = password(directive, &env);
            password.unwrap().unwrap().0
        };
        for variable in PASSWORD_VARIABLES {
            assert_eq!(chosen(Origin::Flag, variable), "directive");
            assert_eq!(chosen(Origin::File, variable), "variable");
        }
        assert_eq!(chosen(Origin::File, "OTHER"), "directive");
        let env = |name: &str| (name == "REDIS_PASSWORD").then(|| "variable".to_owned());
        let beside_empty_flag = password(Some((String::new(), Origin::Flag)), &env);
        assert_eq!(beside_empty_flag.unwrap().unwrap().0, "variable");
    }

    #[test]
    fn a_password_among_the_options_of_another_image_is_refused() {
        for (options, is_refused) in [
            ("--save 60 1 --requirepass pw", true),
            ("--save 60 1", false),
        ] {
            let env = |name: &str| (name == "REDIS_ARGS").then(|| options.to_owned());
            for directive in [None, Some((String::new(), Origin::File))] {
                assert_eq!(password(directive, &env).is_err(), is_refused);
            }
        }
    }
}
