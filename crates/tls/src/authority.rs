//! An authority of a cluster, and the certificates that it signs, for those who have no tool for
//! it.
//!
//! Time is an argument, as seconds since 1970, so that what holds when can be tested. Whoever has
//! an authority's key can make nodes and clients; the cluster itself does not need it.
//!
//! **Invariants**
//!
//! 1. Certificates name the key that signed them (Authority Key Identifier), as RFC 5280 demands
//!    and Python checks since 3.13.
//! 2. Each new authority has a name of its own. OpenSSL looks for an issuer by name, and for a
//!    certificate without that identifier it tries only the first one that it finds.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _, date_time_ymd,
};
use ring::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use webpki::EndEntityCert;

use crate::keyring::NODE_NAME;
use crate::subject;

/// What the names of our authorities begin with. For some it is the whole name.
const NAME: &str = "MyDataStore authority";

/// Clocks may be so far apart when a certificate is new.
const EARLIER: Duration = Duration::from_secs(24 * 60 * 60);

/// The bytes before the seed in an Ed25519 private key of PKCS#8 (RFC 8410).
const ED25519_PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    /// A key or a name cannot be used, or there is no randomness.
    #[error("cannot create the certificate: {0}")]
    Making(#[from] rcgen::Error),
    /// The authority's certificate is not one of ours.
    #[error(
        "this CA was created by another tool: sign with that tool, and add the DNS name \
         {NODE_NAME} to each node certificate"
    )]
    Foreign,
    /// The authority's two files do not belong together.
    #[error("ca.key is not the key of a certificate in ca.crt: use the two files of the same CA")]
    OtherKey,
}

/// When a certificate is made, since 1970, and how long it holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term {
    /// Now.
    pub from: Duration,
    /// How long from then on.
    pub holds: Duration,
}

/// A certificate with its private key, as PEM.
#[derive(Clone)]
pub struct Signed {
    /// The certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
}

/// Signs certificates.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new one, and its own certificate with its key.
    ///
    /// # Errors
    /// If there is no randomness.
    pub fn new(term: Term) -> Result<(Authority, Signed), SigningError> {
        let key = KeyPair::generate()?;
        let name = name_of(&key);
        let signed = Signed {
            certificate: held(params(&name), term).self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        let issuer = Issuer::new(params(&name), key);
        Ok((Authority { issuer }, signed))
    }

    /// The CA whose Ed25519 key has this seed, and its certificate.
    pub(crate) fn from_seed(
        seed: [u8; 32],
        term: Term,
    ) -> Result<(Authority, CertificateDer<'static>), SigningError> {
        let document = [&ED25519_PKCS8_PREFIX[..], &seed].concat();
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&document.into(), &rcgen::PKCS_ED25519)?;
        let name = name_of(&key);
        let certificate = held(params(&name), term).self_signed(&key)?;
        let issuer = Issuer::new(params(&name), key);
        Ok((Authority { issuer }, certificate.into()))
    }

    /// The one with this key, whose certificate is among these; both as PEM.
    ///
    /// # Errors
    /// If it was not made here, or the key is not its own.
    pub fn open(certificates: &str, key: &str) -> Result<Authority, SigningError> {
        let certificates = CertificateDer::pem_slice_iter(certificates.as_bytes()).flatten();
        let ours = certificates.filter_map(|certificate| {
            let name = subject::common_name(&certificate).filter(|name| name.starts_with(NAME))?;
            let public = EndEntityCert::try_from(&certificate)
                .ok()?
                .subject_public_key_info();
            Some((name, public))
        });
        let ours: Vec<_> = ours.collect();
        if ours.is_empty() {
            return Err(SigningError::Foreign);
        }
        let key = KeyPair::from_pem(key)?;
        let public = key.subject_public_key_info();
        let own = ours.iter().find(|(_, its)| **its == *public);
        let (name, _) = own.ok_or(SigningError::OtherKey)?;
        Ok(Authority {
            issuer: Issuer::new(params(name), key),
        })
    }

    /// A certificate for a node, or for several that share it, with the names and addresses that
    /// clients reach it by.
    ///
    /// # Errors
    /// If one of them is no name.
    pub fn node(
        &self,
        holder: &str,
        mut hosts: Vec<String>,
        term: Term,
    ) -> Result<Signed, SigningError> {
        hosts.push(NODE_NAME.to_owned());
        let mut params = CertificateParams::new(hosts)?;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.sign(params, holder, term)
    }

    /// A certificate that says which user a client is.
    ///
    /// # Errors
    /// If there is no randomness.
    pub fn client(&self, user: &str, term: Term) -> Result<Signed, SigningError> {
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, user, term)
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        holder: &str,
        term: Term,
    ) -> Result<Signed, SigningError> {
        params.distinguished_name = named(holder);
        params.use_authority_key_identifier_extension = true;
        // This also gives it a Subject Key Identifier.
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let key = KeyPair::generate()?;
        let certificate = held(params, term).signed_by(&key, &self.issuer)?;
        Ok(Signed {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn name_of(key: &KeyPair) -> String {
    let hash = digest(&SHA256, &key.subject_public_key_info());
    let digits = hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}"));
    format!("{NAME} {}", digits.collect::<String>())
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name = named(name);
    params
}

fn named(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn held(mut params: CertificateParams, Term { from, holds }: Term) -> CertificateParams {
    let now = date_time_ymd(1970, 1, 1) + from;
    params.not_before = now - EARLIER;
    params.not_after = now + holds;
    params
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::SystemTime;

    use super::*;

    fn term() -> Term {
        Term {
            from: SystemTime::UNIX_EPOCH.elapsed().unwrap(),
            holds: EARLIER,
        }
    }

    /// An authority and a node's certificate as the first releases made them.
    fn released() -> (Signed, String) {
        let key = KeyPair::generate().unwrap();
        let own = Signed {
            certificate: params(NAME).self_signed(&key).unwrap().pem(),
            key: key.serialize_pem(),
        };
        let node = CertificateParams::new([NODE_NAME.to_owned()]).unwrap();
        let node = node.signed_by(
            &KeyPair::generate().unwrap(),
            &Issuer::new(params(NAME), key),
        );
        (own, node.unwrap().pem())
    }

    fn verify_by_openssl(authorities: &str, certificate: &str, options: &[&str]) {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("ca.crt"), authorities).unwrap();
        std::fs::write(directory.path().join("own.crt"), certificate).unwrap();
        let mut openssl = Command::new("openssl");
        openssl.current_dir(&directory).arg("verify").args(options);
        let verified = openssl.args(["-CAfile", "ca.crt", "own.crt"]).output();
        let verified = verified.expect("this test needs the program openssl");
        assert!(verified.status.success(), "{verified:?}");
    }

    #[test]
    #[ignore = "needs the program openssl; .ci/run runs it"]
    fn openssl_accepts_all_certificates_while_the_authority_is_rotated() {
        let ((old, old_node), (_, new)) = (released(), Authority::new(term()).unwrap());
        for [first, second] in [[&old, &new], [&new, &old]] {
            let both = format!("{}{}", first.certificate, second.certificate);
            verify_by_openssl(&both, &old_node, &[]);
            for key in [&old.key, &new.key] {
                let authority = Authority::open(&both, key).unwrap();
                for (signed, purpose) in [
                    (authority.node("a", Vec::new(), term()), "sslserver"),
                    (authority.client("alice", term()), "sslclient"),
                ] {
                    // Python 3.13 checks so.
                    let strict = ["-x509_strict", "-purpose", purpose];
                    verify_by_openssl(&both, &signed.unwrap().certificate, &strict);
                }
            }
        }
    }

    #[test]
    fn only_the_key_of_one_of_our_authorities_signs() {
        let ((old, node), (_, new)) = (released(), Authority::new(term()).unwrap());
        let opened = Authority::open(&old.certificate, &new.key);
        assert!(matches!(opened, Err(SigningError::OtherKey)));
        let opened = Authority::open(&node, &new.key);
        assert!(matches!(opened, Err(SigningError::Foreign)));
    }
}
