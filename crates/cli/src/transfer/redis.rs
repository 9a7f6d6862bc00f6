//! Connections to the Redis or Valkey that is imported from or exported to.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use mds_transfer::redis::{Connect, Connection, Master, Socket, masters};
use mds_transfer::{Error, Result};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::rate::{Limited, Rate};
use crate::client::{RedisUrl, first_line, system_authorities};
use crate::output::Failure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a server may be silent. It is Redis' own limit for replication.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

const HEADING: &str = "Login and TLS at the Redis server";

/// Options for the server behind a URL. The user's name is a part of the URL.
#[derive(Args, Debug)]
pub(super) struct RedisArgs {
    /// Read its password from the first line of this file, instead of the URL
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    redis_password_file: Option<PathBuf>,
    /// Verify a rediss:// server with this CA certificate [default: the system's]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    redis_ca: Option<PathBuf>,
    /// Show it this client certificate
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    redis_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    redis_cert_key: Option<PathBuf>,
}

#[derive(Clone)]
pub(super) struct Server {
    url: RedisUrl,
    tls: Option<Arc<ClientConfig>>,
    /// The limit for the replies of [`Server::masters`].
    pub(super) rate: Arc<Rate>,
}

impl Server {
    /// `None` if the text is not a Redis URL.
    pub(super) fn at(text: &str, args: &RedisArgs) -> Result<Option<Server>, Failure> {
        let Some(mut url) = RedisUrl::parse(text).map_err(Failure::usage)? else {
            return Ok(None);
        };
        if let Some(file) = &args.redis_password_file {
            // With a file, a single word before `@` can only be the user.
            let word = url.password.replace(first_line(file)?);
            url.user = url.user.or(word);
        }
        if args.redis_cert.is_some() != args.redis_cert_key.is_some() {
            return Err(Failure::usage(
                "--redis-cert and --redis-cert-key must be given together",
            ));
        }
        let own = args
            .redis_cert
            .as_deref()
            .zip(args.redis_cert_key.as_deref());
        let system = || system_authorities().map(Path::new);
        let tls = match (url.is_tls, args.redis_ca.as_deref().or_else(system)) {
            (true, Some(ca)) => Some(mds_tls::client_config(ca, own)),
            (true, None) => return Err(Failure::usage("rediss:// needs --redis-ca FILE")),
            (false, _) if args.redis_ca.is_some() || own.is_some() => {
                return Err(Failure::usage(
                    "--redis-ca and --redis-cert need a rediss:// URL",
                ));
            }
            (false, _) => None,
        };
        let tls = tls.transpose().map_err(Failure::usage)?;
        Ok(Some(Server {
            url,
            tls,
            rate: Arc::default(),
        }))
    }

    /// As [`Server::at`], for a text that must be a URL.
    pub(super) fn required(text: &str, args: &RedisArgs) -> Result<Server, Failure> {
        let why = "give the server as a URL, such as redis://host:6379";
        Server::at(text, args)?.ok_or_else(|| Failure::usage(why))
    }

    /// Its URL without the login.
    pub(super) fn name(&self) -> String {
        let scheme = if self.url.is_tls { "rediss" } else { "redis" };
        format!("{scheme}://{}", self.url.address)
    }

    /// The database that its URL names.
    pub(super) fn database(&self) -> Option<u8> {
        self.url.database
    }

    /// The server, or all masters of its Redis Cluster.
    pub(super) fn masters(&self) -> Result<Vec<Master>> {
        let server = self.clone();
        let connect: Connect =
            Arc::new(move |address| Ok(server.connect_at(address, server.rate.clone())?.0));
        masters(&connect, &self.url.address)
    }

    /// Connects and logs in to it, or to another node of its cluster. The second result is the same
    /// socket, for changing its timeout and closing it.
    pub(super) fn connect(&self, address: &str) -> Result<(Connection, TcpStream)> {
        self.connect_at(address, Arc::default())
    }

    fn connect_at(&self, address: &str, rate: Arc<Rate>) -> Result<(Connection, TcpStream)> {
        let unreachable =
            |why: std::io::Error| Error::Unavailable(format!("cannot connect to {address}: {why}"));
        let mut outcome = Err(std::io::ErrorKind::NotFound.into());
        for found in address.to_socket_addrs().map_err(unreachable)? {
            outcome = outcome.or_else(|_| TcpStream::connect_timeout(&found, CONNECT_TIMEOUT));
        }
        let stream = outcome.map_err(unreachable)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        stream.set_write_timeout(Some(SILENCE_MAX))?;
        let socket: Box<dyn Socket> = match &self.tls {
            None => Box::new(stream.try_clone()?),
            Some(config) => {
                let host = address.rsplit_once(':').unwrap_or_default().0;
                let wrong = |why: String| Error::Refused(format!("{host}: {why}"));
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let name = name.map_err(|it| wrong(it.to_string()))?;
                let session = ClientConnection::new(config.clone(), name);
                let session = session.map_err(|it| wrong(it.to_string()))?;
                Box::new(StreamOwned::new(session, stream.try_clone()?))
            }
        };
        let mut connection = Connection::new(address.to_owned(), Box::new(Limited(socket, rate)));
        if let Some(password) = &self.url.password {
            let login = self.url.user.iter().chain([password]).map(String::as_str);
            connection.call(&Vec::from_iter(["AUTH"].into_iter().chain(login)))?;
        }
        Ok((connection, stream))
    }
}
