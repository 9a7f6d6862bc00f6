//! `redis://` and `rediss://` URLs in the place of a node's address.
//!
//! Commands speak HTTP, so the Redis port is asked once for the node's HTTP port.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};

use mds_http::percent_decode;
use rustls::pki_types::ServerName;

use super::{ANSWER_TIMEOUT, CONNECT_TIMEOUT, ClientError, Login};
use crate::address::with_host;
use crate::output::Failure;

/// The most bytes that are read of the replies to `AUTH` and `INFO server`.
const REPLY_BYTES_MAX: u64 = 64 * 1024;

/// The parts of a Redis URL.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RedisUrl {
    pub(crate) is_tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    /// `host:port`.
    pub(crate) address: String,
    pub(crate) database: Option<u8>,
}

/// What is behind a Redis URL.
pub(crate) struct Server {
    /// The host is that of the URL, which is known to work from here.
    http_address: String,
    pub(crate) is_cluster_port: bool,
}

impl RedisUrl {
    /// None if the text has another scheme, or none. An error does not quote the text, which may
    /// contain a password.
    pub(crate) fn parse(text: &str) -> Result<Option<RedisUrl>, String> {
        let Some((scheme, rest)) = text.trim().split_once("://") else {
            return Ok(None);
        };
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Ok(None),
        };
        let wrong = |part: &str| {
            format!(
                "the {part} in the Redis URL is not valid: expected \
                 redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], with `%` written as %25"
            )
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // As for redis-cli, a single word before `@` is the password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let decoded = |text: &str, part| {
            let bytes = percent_decode(text).ok_or_else(|| wrong(part))?;
            let text = String::from_utf8(bytes).map_err(|_| wrong(part))?;
            Ok::<_, String>((!text.is_empty()).then_some(text))
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        // As for redis-py, the parameter overrules the path.
        let mut parameters = query.split('&');
        let database = parameters
            .find_map(|pair| pair.strip_prefix("db="))
            .unwrap_or(path);
        let address = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((_, port)) if port.parse::<u16>().is_err() => return Err(wrong("port")),
            Some(_) => with_host(address),
            None => with_host(&format!("{address}:6379")),
        };
        let number = |text: &str| text.parse().ok();
        Ok(Some(RedisUrl {
            is_tls,
            user: decoded(user, "user")?,
            password: decoded(password, "password")?,
            address,
            database: match database {
                "" => None,
                text => Some(number(text).ok_or_else(|| wrong("database"))?),
            },
        }))
    }

    /// The first Redis URL in a comma-separated list of addresses.
    pub(crate) fn first_in(addresses: &str) -> Result<Option<RedisUrl>, String> {
        let mut urls = split(addresses).into_iter().map(RedisUrl::parse);
        urls.find_map(Result::transpose).transpose()
    }

    /// Asks the node about itself.
    pub(crate) fn ask(&self, login: &Login) -> Result<Server, Failure> {
        let address = &self.address;
        let host = address.rsplit_once(':').map_or("", |(host, _)| host);
        let mut found = address.to_socket_addrs().into_iter().flatten();
        let socket = found.find_map(|it| TcpStream::connect_timeout(&it, CONNECT_TIMEOUT).ok());
        let socket = socket.ok_or_else(|| ClientError::Unreachable(address.clone()))?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let asked = match login.encryption()? {
            Some(config) => {
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let name = name.map_err(|error| Failure::usage(format!("{host}: {error}")))?;
                let session = rustls::ClientConnection::new(config, name);
                let session = session.map_err(Failure::usage)?;
                ask_info(rustls::StreamOwned::new(session, socket), login)
            }
            None => ask_info(socket, login),
        };
        let told = asked.map_err(|error| ClientError::NoAnswer {
            addr: address.clone(),
            reason: mds_tls::explained(error).to_string(),
        })?;
        let (port, is_cluster_port) =
            told.map_err(|why| Failure::usage(format!("{address}: {why}")))?;
        Ok(Server {
            http_address: format!("{host}:{port}"),
            is_cluster_port,
        })
    }
}

/// Splits a list of addresses. A comma before the `@` of a URL belongs to its password.
pub(crate) fn split(addresses: &str) -> Vec<&str> {
    let is_one_url = addresses.matches("://").count() == 1 && addresses.contains('@');
    match is_one_url {
        true => vec![addresses],
        false => addresses.split(',').collect(),
    }
}

/// The list with each Redis URL replaced by its node's HTTP address. A node that does not answer is
/// left out, as long as another address remains.
pub(crate) fn http_addresses(addresses: &str, login: &Login) -> Result<String, Failure> {
    let (mut found, mut failure) = (Vec::new(), None);
    for text in split(addresses) {
        match RedisUrl::parse(text).map_err(Failure::usage)? {
            None => found.push(text.to_owned()),
            Some(url) => match url.ask(login) {
                Ok(server) => found.push(server.http_address),
                Err(error) => failure = Some(error),
            },
        }
    }
    match failure.filter(|_| found.is_empty()) {
        Some(failure) => Err(failure),
        None => Ok(found.join(",")),
    }
}

/// The HTTP port, and whether this is the Cluster port. The inner error is the server's.
fn ask_info(
    mut stream: impl Read + Write,
    login: &Login,
) -> std::io::Result<Result<(u16, bool), String>> {
    let auth = login.name_and_password();
    let auth = auth
        .iter()
        .map(|(name, password)| vec!["AUTH", name, password]);
    let mut request = String::new();
    for words in auth.chain([vec!["INFO", "server"], vec!["QUIT"]]) {
        request += &format!("*{}\r\n", words.len());
        for word in words {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
    }
    stream.write_all(request.as_bytes())?;
    let mut is_cluster_port = false;
    for line in BufReader::new(stream.take(REPLY_BYTES_MAX)).lines() {
        let line = line?;
        if let Some(error) = line.strip_prefix('-') {
            let advice = match error.split(' ').next() {
                Some("NOAUTH") => " Give the password in the URL or with --password-file",
                Some("NOPERM") => ". Give the node's HTTP address, or allow the user `+info`",
                _ if error.contains("TLS only") => ": use rediss://",
                _ => "",
            };
            return Ok(Err(format!("{error}{advice}")));
        }
        is_cluster_port |= line == "redis_mode:cluster";
        if let Some(Ok(port)) = line.strip_prefix("http_port:").map(str::parse) {
            return Ok(Ok((port, is_cluster_port)));
        }
    }
    let why =
        "this server does not report an HTTP port: give the HTTP address of a MyDataStore node";
    Ok(Err(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str) -> Result<String, String> {
        let url = RedisUrl::first_in(text)?.ok_or("no URL")?;
        let login = [url.user, url.password].map(Option::unwrap_or_default);
        let (tls, address, database) = (url.is_tls, url.address, url.database);
        Ok(format!("{tls} {} {address} {database:?}", login.join("|")))
    }

    #[test]
    fn urls_are_read_as_redis_clients_read_them() {
        for (text, expected) in [
            ("redis://", "false | 127.0.0.1:6379 None"),
            ("REDIS://db1/", "false | db1:6379 None"),
            ("redis://pw@[::1]", "false |pw [::1]:6379 None"),
            (
                "redis://:a,b/c@d:e@db1:1/3",
                "false |a,b/c@d:e db1:1 Some(3)",
            ),
            ("rediss://ann:%40+@db1:1/0?x=y", "true ann|@+ db1:1 Some(0)"),
            ("redis://db1/1?x=y&db=2", "false | db1:6379 Some(2)"),
            ("db1:8101,redis://db2", "false | db2:6379 None"),
        ] {
            assert_eq!(parts(text).unwrap(), expected);
        }
        assert_eq!(parts("http://db1:8101").unwrap_err(), "no URL");
        for wrong in [
            "redis://:secret@db1:x",
            "redis://:secret@db1/256",
            "redis://:secret",
        ] {
            let said = parts(wrong).unwrap_err();
            assert!(
                said.contains("is not valid") && !said.contains("secret"),
                "{said}"
            );
        }
    }
}
