//! `cert`: an authority and its certificates, for those who have no tool for it.
//!
//! What they hold is said in [`mds_tls::authority`]; here are their files.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use mds_disk::atomic_file::sync_parent;
use mds_disk::directories;
use mds_runtime::random_bytes;
use mds_tls::authority::{Authority, Signed, SigningError, Term};
use mds_tls::seal;

use crate::client::read_text;
use crate::output::{self, Failure};

const AUTHORITY_FILE: &str = "ca.crt";
const AUTHORITY_KEY_FILE: &str = "ca.key";
const GOSSIP_FILE: &str = "gossip.key";

/// Arguments of `cert`.
#[derive(Args, Debug)]
pub struct CertArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Create a certificate authority (CA) and a gossip key for one cluster
    Authority(Place),
    /// Create a node certificate
    Node {
        /// Node name, used as the name of the files
        name: String,
        /// Host names and IP addresses that clients and tools use to reach the node
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        place: Place,
    },
    /// Create a client certificate, which authenticates a user without a password
    Client {
        /// User name
        user: String,
        #[command(flatten)]
        place: Place,
    },
}

#[derive(Args, Debug)]
struct Place {
    /// Directory that holds the CA and receives the new files
    #[arg(long, value_name = "PATH", default_value = "certs")]
    dir: PathBuf,
    /// Validity period in days
    #[arg(
        long,
        value_name = "DAYS",
        default_value = "1095",
        value_parser = clap::value_parser!(u16).range(1..=36_500)
    )]
    days: u16,
}

/// Runs `cert`.
pub fn cert(args: &CertArgs) -> Result<(), Failure> {
    let made = match &args.what {
        What::Authority(place) => authority(place)?,
        What::Node { name, hosts, place } => {
            let own = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
            let hosts = hosts.iter().cloned().chain(own).collect();
            sign(place, name, |authority| {
                authority.node(name, hosts, place.term())
            })?
        }
        What::Client { user, place } => sign(place, user, |authority| {
            authority.client(user, place.term())
        })?,
    };
    for path in made {
        output::line(path.display())?;
    }
    Ok(())
}

impl Place {
    fn term(&self) -> Term {
        Term {
            from: Duration::from_micros(mds_runtime::now().wall_us),
            holds: Duration::from_secs(24 * 60 * 60) * u32::from(self.days),
        }
    }
}

impl From<SigningError> for Failure {
    fn from(error: SigningError) -> Failure {
        Failure::usage(error.to_string())
    }
}

fn authority(place: &Place) -> Result<Vec<PathBuf>, Failure> {
    directories::create(&place.dir, directories::USUAL)?;
    let (_, own) = Authority::new(place.term())?;
    let files = [
        (AUTHORITY_KEY_FILE, own.key),
        (AUTHORITY_FILE, own.certificate),
        (GOSSIP_FILE, seal::key_line(random_bytes()?)),
    ];
    let files = files.map(|(name, text)| (place.dir.join(name), text));
    write_all(files.into())
}

fn sign(
    place: &Place,
    name: &str,
    sign: impl FnOnce(&Authority) -> Result<Signed, SigningError>,
) -> Result<Vec<PathBuf>, Failure> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) {
        return Err(Failure::usage(format!(
            "`{}` is not a valid file name",
            name.escape_default()
        )));
    }
    let signed = sign(&authority_in(&place.dir)?)?;
    let file = |kind: &str| place.dir.join(format!("{name}.{kind}"));
    write_all(vec![
        (file("key"), signed.key),
        (file("crt"), signed.certificate),
    ])
}

/// The authority in a folder.
fn authority_in(dir: &Path) -> Result<Authority, Failure> {
    let read = |name: &str| {
        let path = dir.join(name);
        std::fs::metadata(&path).map_err(|error| {
            Failure::usage(format!(
                "{}: {error}. Run `mydatastore cert authority` once per cluster to create the CA",
                path.display()
            ))
        })?;
        read_text(&path)
    };
    let certificates = read(AUTHORITY_FILE)?;
    // It names the line of any damage, where `open` would call the CA foreign.
    mds_tls::certificates_in(&dir.join(AUTHORITY_FILE)).map_err(Failure::usage)?;
    let opened = Authority::open(&certificates, &read(AUTHORITY_KEY_FILE)?);
    opened.map_err(|error| Failure::usage(format!("{}: {error}", dir.display())))
}

/// Writes files, and replaces none. Only its owner may read a key; certificates are public.
fn write_all(files: Vec<(PathBuf, String)>) -> Result<Vec<PathBuf>, Failure> {
    if let Some((path, _)) = files.iter().find(|(path, _)| path.exists()) {
        return Err(Failure::usage(format!(
            "{} already exists: delete it, or choose another --dir",
            path.display()
        )));
    }
    let mut written = Vec::with_capacity(files.len());
    for (path, text) in files {
        let is_public = path.extension().is_some_and(|extension| extension == "crt");
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(if is_public { 0o644 } else { 0o600 })
            .open(&path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        sync_parent(&path)?;
        written.push(path);
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use mds_tls::{Files, Keyring};

    use super::*;

    fn run(words: &str, dir: &Path) -> Result<(), Failure> {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            args: CertArgs,
        }
        let dir = dir.to_str().unwrap();
        let words = ["cert"]
            .into_iter()
            .chain(words.split(' '))
            .chain(["--dir", dir]);
        let line: Line = clap::Parser::try_parse_from(words).unwrap();
        cert(&line.args)
    }

    #[test]
    fn what_is_made_goes_together() {
        let dir = tempfile::tempdir().unwrap();
        assert!(run("node a", dir.path()).is_err(), "no authority yet");
        run("authority", dir.path()).unwrap();
        run("node a db.example.org 192.0.2.1", dir.path()).unwrap();
        run("client alice", dir.path()).unwrap();
        for name in ["a", "alice"] {
            let keyring = Keyring::open(Files {
                requires_tls_1_3: false,
                certificate: dir.path().join(format!("{name}.crt")),
                key: dir.path().join(format!("{name}.key")),
                authority: Some(dir.path().join("ca.crt")),
            });
            assert!(keyring.unwrap().to_nodes().is_some());
        }
        let again = run("node a", dir.path()).unwrap_err().to_string();
        assert!(again.contains("a.key already exists"), "{again}");
        assert!(run("authority", dir.path()).is_err(), "it is not replaced");
        assert!(run("client ../alice", dir.path()).is_err());
    }
}
