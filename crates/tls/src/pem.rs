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

pub(crate) fn certificates(
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    // Some editors save text as UTF-16, with a mark that says so.
    let pem = UTF_8.decode(pem).0;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let reason = match read {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => {
            "the file contains no PEM certificate: name a file with a `BEGIN CERTIFICATE` line. \
             `openssl x509 -inform DER` converts DER, and `openssl pkcs12` converts PKCS#12"
                .to_owned()
        }
        Err(error) => format!("the PEM text is damaged ({error}): copy the file again"),
    };
    Err(TlsError::content(path, reason))
}

fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = UTF_8.decode(pem).0;
    // The label of PKCS#8, and the header of the older formats.
    let marks = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| {
        let reason = match marks.iter().any(|mark| pem.contains(mark)) {
            true => {
                "the private key is encrypted with a passphrase: decrypt it with \
                `openssl pkey -in FILE -out NEW`"
            }
            false => {
                "the file contains no PEM private key: name a file with a `BEGIN PRIVATE KEY` \
                 line. `openssl pkey -inform DER` converts DER, and `openssl pkcs12` converts \
                 PKCS#12"
            }
        };
        TlsError::content(path, reason)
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
}
