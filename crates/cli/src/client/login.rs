//! Who the commands of this process are, and how they speak with nodes.
//!
//! It is chosen once, by the command line, and holds for every client that is made afterwards.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use encoding_rs::UTF_8;
use rustls::ClientConfig;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig, TlsConfigBuilder};

use super::{Client, RedisUrl, url};
use crate::address::with_host;
use crate::output::{self, Failure};

/// The variable that a password may stand in.
pub const PASSWORD_VARIABLE: &str = "MYDATASTORE_PASSWORD";

/// The variable that stands for `--user`.
pub const USER_VARIABLE: &str = "MYDATASTORE_USER";

/// The variable that stands for `--ca`.
pub const AUTHORITY_VARIABLE: &str = "MYDATASTORE_CA";

/// The user that a password without a name belongs to, as in Redis.
const DEFAULT_USER: &str = "default";

/// Where Linux distributions keep the public CAs, which verify `rediss://` without `--ca`.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

static LOGIN: OnceLock<Login> = OnceLock::new();

/// Options of every command that logs in to a node.
// The ids have a prefix, so that no argument of a command collides with one of them.
#[derive(Args, Clone, Debug, Default)]
pub struct LoginArgs {
    /// Log in as this user; its password is read from --password-file, MYDATASTORE_PASSWORD or the
    /// terminal [env: MYDATASTORE_USER]
    #[arg(id = "login_user", long = "user", value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// Read the password from the first line of this file; the user is `default` unless --user is
    /// given
    #[arg(
        id = "login_password_file",
        long = "password-file",
        value_name = "FILE",
        help_heading = HEADING
    )]
    password_file: Option<PathBuf>,
    /// Use TLS, and verify nodes with this CA certificate [env: MYDATASTORE_CA]
    #[arg(id = "login_ca", long = "ca", value_name = "FILE", help_heading = HEADING)]
    ca: Option<PathBuf>,
    /// Authenticate with this client certificate
    #[arg(id = "login_cert", long = "cert", value_name = "FILE", help_heading = HEADING)]
    cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(id = "login_cert_key", long = "cert-key", value_name = "FILE", help_heading = HEADING)]
    cert_key: Option<PathBuf>,
}

const HEADING: &str = "Login and TLS, for commands that connect to a node";

/// A variable of this process; an empty one counts as not set, unless it is the password.
pub fn environment(name: &str) -> Option<String> {
    let value = std::env::var(name).ok();
    value.filter(|value| !value.is_empty() || name == PASSWORD_VARIABLE)
}

/// The file with this machine's public CAs, if it has one.
pub(crate) fn system_authorities() -> Option<&'static str> {
    SYSTEM_AUTHORITIES
        .into_iter()
        .find(|file| std::path::Path::new(file).exists())
}

/// Who asks, and how.
#[derive(Clone, Default)]
pub struct Login {
    /// The value of the header `Authorization`.
    pub(super) authorization: Option<String>,
    pub(super) tls: Option<TlsConfig>,
    /// The user, for clients of Redis' protocol.
    name_and_password: Option<(String, String)>,
    files: Option<Files>,
}

/// What TLS goes by: the authority, and the certificate with its key that the client shows.
#[derive(Clone)]
struct Files {
    authority: PathBuf,
    own: Option<(PathBuf, PathBuf)>,
}

impl fmt::Debug for Login {
    /// Says no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(..)")
    }
}

impl Login {
    /// Speaks TLS with whoever is there: for this machine's own node.
    pub fn trusting() -> Login {
        Login {
            authorization: None,
            tls: Some(builder().disable_verification(true).build()),
            ..Login::default()
        }
    }

    /// What addresses begin with.
    pub(super) fn scheme(&self) -> &'static str {
        match self.tls {
            Some(_) => "https://",
            None => "http://",
        }
    }

    /// Who the command line says.
    pub(crate) fn chosen() -> Login {
        LOGIN.get().cloned().unwrap_or_default()
    }

    /// The user's name and password.
    pub(crate) fn name_and_password(&self) -> Option<(String, String)> {
        self.name_and_password.clone()
    }

    /// How clients of any protocol speak TLS; none: they speak plainly.
    pub(crate) fn encryption(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let Some(Files { authority, own }) = &self.files else {
            return Ok(None);
        };
        let own = own
            .as_ref()
            .map(|(cert, key)| (cert.as_path(), key.as_path()));
        let config = mds_tls::client_config(authority, own);
        config.map(Some).map_err(Failure::usage)
    }

    /// An address without its scheme, which is `plain` or that with an `s`, as in `https://a:1`.
    /// Whether TLS is spoken says `--ca` alone: nothing goes out plainly because of how an address
    /// is written.
    pub(crate) fn bare(&self, addr: &str, plain: &str) -> Result<String, String> {
        let scheme = addr
            .strip_prefix(plain)
            .and_then(|rest| rest.split_once("://"));
        let bare = match (scheme, self.tls.is_some()) {
            (Some(("s", _)), false) => {
                return Err(format!(
                    "`{addr}` requires TLS: pass the cluster's CA certificate with --ca FILE"
                ));
            }
            (Some(("", bare)), true) => {
                output::note(format!(
                    "connecting to `{addr}` with TLS, because --ca is set"
                ));
                bare
            }
            (Some(("" | "s", bare)), _) => bare,
            _ => addr,
        };
        Ok(with_host(bare.trim_end_matches('/')))
    }
}

/// TLS that trusts the authorities in a file, and shows no certificate.
pub(crate) fn tls_trusting(authorities: &Path) -> Result<TlsConfig, Failure> {
    LoginArgs::default().tls(authorities)
}

fn builder() -> TlsConfigBuilder {
    let provider = mds_tls::provider();
    TlsConfig::builder().unversioned_rustls_crypto_provider(provider)
}

impl LoginArgs {
    /// The options, for the command line's root to list: they may stand before a command's name.
    pub fn declared() -> Vec<clap::Arg> {
        let command = LoginArgs::augment_args(clap::Command::new("login"));
        command.get_arguments().cloned().collect()
    }

    /// Only TLS, for requests that need no login.
    pub fn anonymous(ca: Option<PathBuf>) -> LoginArgs {
        LoginArgs {
            ca,
            ..LoginArgs::default()
        }
    }

    /// Whether an option names a user, by name, password or certificate.
    pub fn names_a_user(&self) -> bool {
        self.user.is_some() || self.password_file.is_some() || self.cert.is_some()
    }

    /// Reads what the options and the variables of `env` name, and has all clients of this process
    /// go by it. Only the first call counts.
    pub fn choose(&self, env: &dyn Fn(&str) -> Option<String>) -> Result<(), Failure> {
        if LOGIN.get().is_none() {
            let _ = LOGIN.set(self.login(env)?);
        }
        Ok(())
    }

    /// Chooses the login for these addresses. What a Redis URL among them says overrides the
    /// variables, and the options override both.
    pub(crate) fn choose_for(&self, addresses: &str) -> Result<(), Failure> {
        let Some(url) = RedisUrl::first_in(addresses).map_err(Failure::usage)? else {
            return self.choose(&environment);
        };
        let system = || system_authorities().map(str::to_owned);
        self.choose(&|name| match name {
            USER_VARIABLE if url.password.is_some() => url.user.clone(),
            USER_VARIABLE => url.user.clone().or_else(|| environment(name)),
            PASSWORD_VARIABLE => url.password.clone().or_else(|| environment(name)),
            AUTHORITY_VARIABLE if url.is_tls => environment(name).or_else(system),
            _ => environment(name),
        })?;
        match url.is_tls && Login::chosen().tls.is_none() {
            true => Err(Failure::usage(
                "rediss:// requires TLS: pass the CA certificate with --ca FILE",
            )),
            false => Ok(()),
        }
    }

    /// A client of these HTTP addresses or Redis URLs, logged in as the options say.
    pub(crate) fn connect(&self, addresses: &str) -> Result<Client, Failure> {
        self.choose_for(addresses)?;
        Client::new(&url::http_addresses(addresses, &Login::chosen())?).map_err(Failure::usage)
    }

    /// Asks for the password if there is a user and nothing names one.
    fn login(&self, env: &dyn Fn(&str) -> Option<String>) -> Result<Login, Failure> {
        let ca = self.ca.clone();
        let ca = ca.or_else(|| env(AUTHORITY_VARIABLE).map(PathBuf::from));
        if self.cert.is_some() != self.cert_key.is_some() || self.cert.is_some() && ca.is_none() {
            return Err(Failure::usage(
                "--cert and --cert-key must be given together, and require --ca",
            ));
        }
        let user = self.user.clone().or_else(|| env(USER_VARIABLE));
        let password = match &self.password_file {
            Some(file) => Some(first_line(file)?),
            // The certificate says who this is, whatever password is left in the environment.
            None if user.is_none() && self.cert.is_some() => None,
            None => env(PASSWORD_VARIABLE),
        };
        let name_and_password = match (user, password) {
            (Some(user), Some(password)) => Some((user, password)),
            (None, Some(password)) if !password.is_empty() => {
                Some((DEFAULT_USER.to_owned(), password))
            }
            (Some(user), None) => {
                let alternative = format!("--password-file or {PASSWORD_VARIABLE}");
                let password = ask(&format!("Password for {user}: "), &alternative)?;
                Some((user, password))
            }
            (None, _) => None,
        };
        let authorization = name_and_password.as_ref().map(|(name, password)| {
            let both = BASE64_STANDARD.encode(format!("{name}:{password}"));
            format!("Basic {both}")
        });
        let files = ca.clone().map(|authority| Files {
            authority,
            own: self.cert.clone().zip(self.cert_key.clone()),
        });
        let tls = ca.as_ref().map(|ca| self.tls(ca)).transpose()?;
        Ok(Login {
            authorization,
            tls,
            name_and_password,
            files,
        })
    }

    fn tls(&self, authority: &Path) -> Result<TlsConfig, Failure> {
        let roots = RootCerts::new_with_certs(&certificates(authority)?);
        let mut config = builder().root_certs(roots);
        if let (Some(cert), Some(key)) = (&self.cert, &self.cert_key) {
            // It says what is wrong with the files, which the HTTP client does not.
            mds_tls::client_config(authority, Some((cert, key))).map_err(Failure::usage)?;
            let wrong = |error| Failure::usage(format!("{}: {error}", key.display()));
            let key = PrivateKey::from_pem(read(key)?.as_bytes()).map_err(wrong)?;
            let chain = certificates(cert)?;
            config = config.client_cert(Some(ClientCert::new_with_certs(&chain, key)));
        }
        Ok(config.build())
    }
}

fn certificates(path: &Path) -> Result<Vec<Certificate<'static>>, Failure> {
    let found = mds_tls::certificates_in(path).map_err(Failure::usage)?;
    let owned = found
        .iter()
        .map(|der| Certificate::from_der(der).to_owned());
    Ok(owned.collect())
}

/// A text in whatever encoding its byte-order mark says; without one in UTF-8.
pub(crate) fn read(path: &PathBuf) -> Result<String, Failure> {
    let wrong = |why: &dyn fmt::Display| Failure::usage(format!("{}: {why}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| wrong(&error))?;
    match UTF_8.decode(&bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (_, encoding, true) => Err(wrong(&format!("the file is not valid {}", encoding.name()))),
    }
}

/// The password in the first line of a file, however that ends.
pub fn first_line(path: &PathBuf) -> Result<String, Failure> {
    let text = read(path)?;
    let line = password_in(&text);
    let line = line.map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?;
    if line.trim() != line || line.contains('\r') {
        output::warn(format!(
            "the password in {} begins or ends with a space, or has a carriage return, which \
             counts as part of it",
            path.display()
        ));
    }
    Ok(line.to_owned())
}

fn password_in(text: &str) -> Result<&str, &'static str> {
    let mut lines = text.lines();
    let first = lines.next().unwrap_or_default();
    if first.is_empty() {
        Err("the first line must contain the password")
    } else if first.contains('\0') {
        Err("the password has a NUL character: save the file as UTF-8")
    } else if first.trim_start().starts_with('#') && lines.any(|line| !line.trim().is_empty()) {
        Err("the first line looks like a comment, but would be the password: keep only one line")
    } else {
        Ok(first)
    }
}

/// Asks at the terminal, which does not show what is typed. Without one, the error advises
/// `alternative`.
pub(crate) fn ask(question: &str, alternative: &str) -> Result<String, Failure> {
    rpassword::prompt_password(question).map_err(|error| {
        Failure::usage(format!(
            "cannot prompt for a password without a terminal ({error}): use {alternative}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_does_not_become_the_password() {
        assert_eq!(password_in("#secret\r\n\n"), Ok("#secret"));
        assert_eq!(password_in("secret\n# of the shop"), Ok("secret"));
        let why = |text| password_in(text).unwrap_err();
        assert!(why("# of the shop\nsecret").contains("comment"));
        assert!(why("s\0e\0").contains("UTF-8"));
        assert!(why("\nsecret").contains("first line"));
    }

    #[test]
    fn a_password_is_sent_with_or_without_a_name() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, "filed\n").unwrap();
        let sent = |user: Option<&str>, has_file: bool, env: &[(&str, &str)]| {
            let args = LoginArgs {
                user: user.map(str::to_owned),
                password_file: has_file.then(|| file.clone()),
                ..LoginArgs::default()
            };
            let env = |name: &str| Some(env.iter().find(|one| one.0 == name)?.1.to_owned());
            let both = args.login(&env).unwrap().name_and_password;
            both.map(|(name, password)| format!("{name}:{password}"))
        };
        let env = [(PASSWORD_VARIABLE, "set"), (USER_VARIABLE, "bob")];
        assert_eq!(sent(None, false, &[]), None);
        assert_eq!(sent(None, true, &[]).unwrap(), "default:filed");
        assert_eq!(sent(None, false, &env[..1]).unwrap(), "default:set");
        assert_eq!(sent(None, false, &env).unwrap(), "bob:set");
        assert_eq!(sent(Some("ann"), true, &env).unwrap(), "ann:filed");
    }
}
