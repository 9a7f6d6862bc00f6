//! Certificates and private keys in PEM files. An error names the file, and says what to do.

use std::path::Path;

use encoding_rs::UTF_8;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore};

use crate::advice;
use crate::keyring::{TlsError, provider, shown};

/// A certificate with its intermediates, and its private key.
pub(crate) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|error| TlsError::File {
        path: shown(path),
        error,
    })
}

/// The certificates in a PEM file. There is at least one.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn certificates_in(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates(path, &read(path)?)
}

pub(crate) fn certificates(
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    // Some editors save text as UTF-16, with a mark that says so.
    let pem = UTF_8.decode(pem).0;
    let sections = sections(&pem).map_err(|why| TlsError::content(path, why))?;
    let sections = sections
        .iter()
        .filter(|section| section.label == "CERTIFICATE");
    let found = sections.map(|section| section.decode(path));
    let found = found.collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() {
        let reason = "the file contains no PEM certificate: name a file with a `BEGIN CERTIFICATE` \
            line. `openssl x509 -inform DER` converts DER, and `openssl pkcs12` converts PKCS#12";
        return Err(TlsError::content(path, reason));
    }
    Ok(found)
}

fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = UTF_8.decode(pem).0;
    let sections = sections(&pem).map_err(|why| TlsError::content(path, why))?;
    let labels = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
    let is_plain_key =
        |section: &&Section| labels.contains(&section.label) && !section.is_encrypted();
    if let Some(key) = sections.iter().find(is_plain_key) {
        return key.decode(path);
    }
    let reason = if sections.iter().any(Section::is_encrypted) {
        "the private key is encrypted with a passphrase: decrypt it with \
        `openssl pkey -in FILE -out NEW`"
    } else {
        "the file contains no PEM private key: name a file with a `BEGIN PRIVATE KEY` line. \
        `openssl pkey -inform DER` converts DER, and `openssl pkcs12` converts PKCS#12"
    };
    Err(TlsError::content(path, reason))
}

/// The part of a file from a `BEGIN` line to its `END` line.
struct Section<'a> {
    /// The number of the `BEGIN` line.
    line: usize,
    label: &'a str,
    /// The lines in between, each after its number.
    body: Vec<(usize, &'a str)>,
}

impl Section<'_> {
    /// PKCS#8 says so in its label, and the older formats in a header.
    fn is_encrypted(&self) -> bool {
        let is_header = |(_, line): &(usize, &str)| line.starts_with("Proc-Type: 4,ENCRYPTED");
        self.label == "ENCRYPTED PRIVATE KEY" || self.body.iter().any(is_header)
    }

    /// The library's own errors name no line, and may quote a key.
    fn decode<T: PemObject>(&self, path: &Path) -> Result<T, TlsError> {
        let label = self.label;
        let body: String = self.body.iter().map(|(_, line)| *line).collect();
        let pem = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        T::from_pem_slice(pem.as_bytes()).map_err(|_| {
            let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/= \t".contains(&byte);
            let damaged = self
                .body
                .iter()
                .find(|(_, line)| !line.bytes().all(is_base64));
            let reason = match damaged {
                Some((line, _)) => format!("line {line} has a character that is not Base64"),
                None => format!("the Base64 text after line {} is incomplete", self.line),
            };
            TlsError::content(path, format!("{reason}: copy the file again"))
        })
    }
}

/// The sections of a file. Other text may stand between them, but no misplaced `BEGIN` or `END`:
/// the library would skip that section, and a chain or a list of CAs would lack a certificate.
fn sections(text: &str) -> Result<Vec<Section<'_>>, String> {
    let unfinished = |section: Section| {
        let line = section.line;
        format!("the `BEGIN` in line {line} has no matching `END` line: copy the file again")
    };
    let mut sections = Vec::new();
    let mut open: Option<Section> = None;
    for (number, line) in crate::text::lines(text) {
        if let Some(label) = label_in(line, "-----BEGIN ") {
            let section = Section {
                line: number,
                label,
                body: Vec::new(),
            };
            if let Some(earlier) = open.replace(section) {
                return Err(unfinished(earlier));
            }
        } else if let Some(label) = label_in(line, "-----END ") {
            match open.take() {
                Some(section) if section.label == label => sections.push(section),
                Some(section) => return Err(unfinished(section)),
                None => return Err(format!("the `END` in line {number} has no `BEGIN` line")),
            }
        } else if let Some(fault) = fault_of_marker(line) {
            return Err(format!("line {number} {fault}"));
        } else if let Some(section) = &mut open {
            section.body.push((number, line));
        }
    }
    open.map_or(Ok(sections), |section| Err(unfinished(section)))
}

/// The label of a line that is nothing but a marker with this beginning.
fn label_in<'a>(line: &'a str, beginning: &str) -> Option<&'a str> {
    let label = line.strip_prefix(beginning)?.strip_suffix("-----")?;
    (!label.contains("--") && !label.ends_with('-')).then_some(label)
}

/// What is wrong with a line that is no marker, if it was meant as one.
fn fault_of_marker(line: &str) -> Option<&'static str> {
    let has = |word| {
        ["--", "–", "—"]
            .iter()
            .any(|dash| line.contains(&format!("{dash}{word} ")))
    };
    if !has("BEGIN") && !has("END") {
        return None;
    }
    Some(if line.contains("\\n") {
        "has `\\n` in the place of line breaks: replace them with real ones"
    } else if line.starts_with("-----END ") && has("BEGIN") {
        "joins two PEM sections: put a line break before `-----BEGIN`"
    } else if has("BEGIN") && has("END") {
        "has a whole PEM section: put `-----BEGIN` and `-----END` on lines of their own"
    } else if line.starts_with(char::is_whitespace) {
        "is indented: remove the spaces before `-----`"
    } else {
        "must have only its `BEGIN` or `END` marker, with five plain hyphens on each side"
    })
}

/// The CA certificates in a file.
pub(crate) fn roots(path: &Path, pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, pem)? {
        let added = roots.add(certificate);
        added.map_err(|error| TlsError::content(path, advice::of(&error)))?;
    }
    Ok(roots)
}

/// Reads a certificate file and a key file, and checks that they belong together.
pub(crate) fn identity(
    (chain_path, chain): (&Path, &[u8]),
    (key_path, key): (&Path, &[u8]),
) -> Result<Identity, TlsError> {
    let chain = certificates(chain_path, chain)?;
    let key = private_key(key_path, key)?;
    let signer = provider().key_provider.load_private_key(key.clone_key());
    let signer = signer.map_err(|_| {
        let reason = "the private key is of an unsupported type, or damaged: use ECDSA P-256 or \
            P-384, Ed25519, or RSA with 2048 to 4096 bits";
        TlsError::content(key_path, reason)
    })?;
    let matches = |certificate: &CertificateDer<'static>| {
        CertifiedKey::new(vec![certificate.clone()], signer.clone()).keys_match()
    };
    // The file has at least one certificate.
    match matches(&chain[0]) {
        Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => {
            Ok((chain, key))
        }
        Err(_) if chain.iter().any(|other| matches(other).is_ok()) => Err(TlsError::content(
            chain_path,
            "the certificates are in the wrong order: put the one for the private key first, \
            then the intermediates",
        )),
        Err(rustls::Error::InconsistentKeys(_)) => Err(TlsError::Pair {
            certificate: shown(chain_path),
            key: shown(key_path),
            reason: "the key does not match the certificate: use the key that the certificate was \
                 issued for"
                .into(),
        }),
        Err(error) => Err(TlsError::content(chain_path, advice::of(&error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyring::tests::Authority;

    #[test]
    fn errors_say_what_to_do() {
        let files = Authority::new();
        let own = files.sign("one", &["localhost"]);
        let text = |path: &Path| std::fs::read_to_string(path).unwrap();
        let (certificate, key) = (text(&own.certificate), text(&own.key));
        let reversed = text(&own.authority.unwrap()) + &certificate;
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        let header = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
        let legacy = key.replacen("-----\n", &format!("-----\n{header}"), 1);
        let unsupported = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n";
        let other = rcgen::KeyPair::generate().unwrap().serialize_pem();
        for (certificate, key, expected) in [
            (
                &*certificate,
                &*encrypted,
                "key: the private key is encrypted",
            ),
            (&certificate, &legacy, "key: the private key is encrypted"),
            (&certificate, unsupported, "use ECDSA P-256"),
            (&certificate, &other, "does not match the certificate"),
            (
                &reversed,
                &key,
                "crt: the certificates are in the wrong order",
            ),
            (
                include_str!("../testdata/version-1.crt"),
                &key,
                "crt: the certificate is X.509 version 1",
            ),
        ] {
            let certificate = (Path::new("crt"), certificate.as_bytes());
            let error = identity(certificate, (Path::new("key"), key.as_bytes())).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn every_certificate_of_a_bundle_is_read_or_its_line_is_named() {
        let files = Authority::new();
        let own = files.sign("one", &["localhost"]);
        let one = std::fs::read_to_string(&own.certificate).unwrap();
        let read = |text: &str| certificates(Path::new("crt"), text.as_bytes());
        let expected = read(&one.repeat(2)).unwrap();
        assert_eq!(expected.len(), 2);
        let disabled = one.replace('\n', "\n# ");
        for text in [
            format!("\u{feff}{one}\u{feff}{one}"),
            one.repeat(2).replace('\n', "\r"),
            one.repeat(2).replace('\n', " \r\n\r\n"),
            format!("subject=CN = one\n{one}# {disabled}\n```\n{one}```"),
        ] {
            assert_eq!(read(&text).unwrap(), expected, "{text}");
        }

        let next = one.lines().count() + 1;
        let glued = read(&format!("{}{one}", one.trim_end())).unwrap_err();
        assert!(
            glued
                .to_string()
                .contains(&format!("line {} joins two", next - 1))
        );
        for (second, line, cause) in [
            (
                format!("  {}", one.replace('\n', "\n  ")),
                next,
                "is indented",
            ),
            (one.replace('\n', "\\n"), next, "has `\\n`"),
            (one.replace('\n', " "), next, "has a whole PEM section"),
            (one.replace("-----", "—–"), next, "must have only"),
            (one[..100].to_owned(), next, "has no matching `END`"),
            (one.replacen("\nM", "\n*", 1), next + 1, "has a character"),
        ] {
            let said = read(&format!("{one}{second}")).unwrap_err().to_string();
            assert!(said.contains(&format!("line {line} {cause}")), "{said}");
        }
    }

    #[test]
    fn a_damaged_key_is_not_called_missing() {
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let read = |text: &str| private_key(Path::new("key"), text.as_bytes());
        let parameters =
            "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
        assert!(read(&format!("{parameters}{key}")).is_ok());
        let said = read(&key.replacen("\nM", "\n*", 1))
            .unwrap_err()
            .to_string();
        assert!(
            said.contains("line 2 has a character that is not Base64"),
            "{said}"
        );
    }
}
