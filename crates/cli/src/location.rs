//! Opening the location of backups, as the node and the commands do.

use std::path::Path;

use mds_backup::format::SecretKey;
use mds_backup::{Access, Location, Reads};
use mds_transfer::{Error, Result};
use ureq::tls::TlsConfig;

use crate::client::{environment, read_text, system_authorities, tls_trusting};
use crate::output::Failure;

/// A longer file is no key, and is not read.
const KEY_FILE_BYTES_MAX: u64 = 1024;

/// Opens a directory or a bucket. It sends no request.
pub fn open_location(
    name: &str,
    key_file: Option<&Path>,
    asks_metadata: bool,
    reads: Reads,
) -> Result<Location, Failure> {
    let access = Access {
        key: key_file.map(read_key).transpose()?,
        asks_metadata,
        authorities,
    };
    Ok(Location::open(name, access, reads)?)
}

fn read_key(path: &Path) -> Result<SecretKey, Failure> {
    let wrong = || {
        Failure::usage(format!(
            "{}: a key file must contain 64 hexadecimal digits; `openssl rand -hex 32` prints a \
             new key",
            path.display()
        ))
    };
    if std::fs::metadata(path).is_ok_and(|file| file.len() > KEY_FILE_BYTES_MAX) {
        return Err(wrong());
    }
    SecretKey::parse(&read_text(&path.to_owned())?).ok_or_else(wrong)
}

/// The CAs that verify a bucket.
fn authorities() -> Result<Option<TlsConfig>> {
    let named = environment("AWS_CA_BUNDLE").or(environment("SSL_CERT_FILE"));
    let file = named.or_else(|| system_authorities().map(str::to_owned));
    let tls = file.map(|file| tls_trusting(Path::new(&file))).transpose();
    tls.map_err(|failure| Error::Refused(failure.to_string()))
}
