//! A node's certificate with its key, and the authority that others' certificates have to be of.
//!
//! **Invariants**
//!
//! 1. A node that speaks TLS with other nodes uses only a certificate that passes the checks which
//!    they apply to it, as a server and as a client, against its own CA file.
//! 2. A certificate outside its validity period, or not meant for servers, replaces none that is
//!    good. At the start it is used, with a warning: the clock may be what is wrong.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier as _};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore,
    ServerConfig, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage};

use crate::{advice, pem};

/// The name that a certificate has to bear for its holder to be a node.
pub const NODE_NAME: &str = "node.mydatastore";

/// Where they lie, as PEM.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Files {
    /// The certificate, and those between it and the authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authority's certificates: whoever has one of it may show it. Nodes need it among each
    /// other.
    pub authority: Option<PathBuf>,
    /// Whether clients with TLS 1.2 are refused.
    pub requires_tls_1_3: bool,
}

/// Why there is no TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{path}: {error}")]
    File {
        /// Which.
        path: String,
        /// Why.
        error: std::io::Error,
    },
    /// A file holds something else.
    #[error("{path}: {reason}")]
    Content {
        /// Which.
        path: String,
        /// What is wrong.
        reason: String,
    },
    /// They do not go together.
    #[error("{certificate} and {key} cannot be used together: {reason}")]
    Pair {
        /// The certificate's file.
        certificate: String,
        /// The key's.
        key: String,
        /// Why.
        reason: String,
    },
}

impl TlsError {
    pub(crate) fn content(path: &Path, reason: impl Into<String>) -> TlsError {
        TlsError::Content {
            path: shown(path),
            reason: reason.into(),
        }
    }
}

/// What the files came to.
#[derive(Debug)]
struct Loaded {
    /// The files' bytes, to see when they change.
    bytes: Vec<Vec<u8>>,
    /// The certificate and its intermediates; never empty.
    chain: Vec<CertificateDer<'static>>,
    roots: Option<Arc<RootCertStore>>,
    for_clients: Arc<ServerConfig>,
    for_certified_clients: Option<Arc<ServerConfig>>,
    among_nodes: Option<AmongNodes>,
}

/// How nodes speak to each other.
#[derive(Clone, Debug)]
pub struct AmongNodes {
    /// For connections from other nodes.
    pub accepting: Arc<ServerConfig>,
    /// For connections to other nodes.
    pub dialling: Arc<ClientConfig>,
}

impl AmongNodes {
    pub(crate) fn new(
        roots: Arc<RootCertStore>,
        verifier: Arc<dyn ClientCertVerifier>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<AmongNodes, rustls::Error> {
        let accepting = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())?;
        let dialling = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        Ok(AmongNodes {
            accepting: Arc::new(accepting),
            dialling: Arc::new(dialling),
        })
    }
}

/// The certificate, key and authority in use. Connections that are open keep what they began with.
#[derive(Debug)]
pub struct Keyring {
    files: Files,
    /// Whether other nodes have to accept the certificate.
    is_for_nodes: bool,
    loaded: RwLock<Arc<Loaded>>,
}

impl Keyring {
    /// Reads the files of a node that speaks TLS with clients only. Their CA need not be that of
    /// its own certificate.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub fn open(files: Files) -> Result<Keyring, TlsError> {
        Keyring::open_as(files, false)
    }

    /// Reads the files of a node that speaks TLS with other nodes.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it; also if other nodes would reject the certificate.
    pub fn open_for_nodes(files: Files) -> Result<Keyring, TlsError> {
        Keyring::open_as(files, true)
    }

    fn open_as(files: Files, is_for_nodes: bool) -> Result<Keyring, TlsError> {
        let loaded = load(&files, read(&files)?, is_for_nodes)?;
        Ok(Keyring {
            files,
            is_for_nodes,
            loaded: RwLock::new(Arc::new(loaded)),
        })
    }

    /// Why nobody will take the certificate in use after this time, if it is so.
    pub fn doubt(&self, after: Duration) -> Option<String> {
        let reason = self.loaded().doubt(after)?;
        Some(format!("{}: {reason}", shown(&self.files.certificate)))
    }

    /// The Unix time at which the certificate in use, or one of its intermediates, expires.
    pub fn expiry_seconds(&self) -> Option<u64> {
        // webpki tells the end of the validity only in the error for a later time.
        let never = UnixTime::since_unix_epoch(Duration::MAX);
        let expiry = |der| {
            let certificate = EndEntityCert::try_from(der).ok()?;
            let usage = KeyUsage::server_auth();
            match certificate.verify_for_usage(&[], &[], &[], never, usage, None, None) {
                Err(webpki::Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
                _ => None,
            }
        };
        let loaded = self.loaded();
        loaded.chain.iter().filter_map(expiry).min()
    }

    /// Reads the files again, if they have changed. Whether they had.
    ///
    /// # Errors
    /// What is wrong with them now; the old ones stay in use. So they do if nobody would take the
    /// new certificate at this time, as long as theirs is taken.
    pub fn refresh(&self) -> Result<bool, TlsError> {
        let bytes = read(&self.files)?;
        if bytes == self.loaded().bytes {
            return Ok(false);
        }
        let loaded = Arc::new(load(&self.files, bytes, self.is_for_nodes)?);
        if let Some(reason) = loaded.doubt(Duration::ZERO)
            && self.doubt(Duration::ZERO).is_none()
        {
            return Err(TlsError::content(&self.files.certificate, reason));
        }
        *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = loaded;
        Ok(true)
    }

    fn loaded(&self) -> Arc<Loaded> {
        let loaded = self.loaded.read();
        loaded.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// How clients are served.
    pub fn for_clients(&self) -> Arc<ServerConfig> {
        self.loaded().for_clients.clone()
    }

    /// How clients are served if they must have a certificate; none without a CA.
    pub fn for_certified_clients(&self) -> Option<Arc<ServerConfig>> {
        self.loaded().for_certified_clients.clone()
    }

    /// How other nodes are let in; none without an authority.
    pub fn for_nodes(&self) -> Option<Arc<ServerConfig>> {
        Some(self.loaded().among_nodes.as_ref()?.accepting.clone())
    }

    /// How other nodes are dialled; none without an authority.
    pub fn to_nodes(&self) -> Option<Arc<ClientConfig>> {
        Some(self.loaded().among_nodes.as_ref()?.dialling.clone())
    }
}

impl Loaded {
    /// Why the certificate is worth nothing after this time, if it is so.
    fn doubt(&self, after: Duration) -> Option<String> {
        let now = Duration::from_secs(UnixTime::now().as_secs());
        let at = UnixTime::since_unix_epoch(now + after);
        let certificate = EndEntityCert::try_from(&self.chain[0]).ok()?;
        let judge = |roots, intermediates| {
            let (algorithms, usage) = (webpki::ALL_VERIFICATION_ALGS, KeyUsage::server_auth());
            let path = certificate.verify_for_usage(
                algorithms,
                roots,
                intermediates,
                at,
                usage,
                None,
                None,
            );
            path.err()
        };
        let days = |seconds: u64| match seconds / (24 * 60 * 60) {
            1 => "1 day".to_owned(),
            many => format!("{many} days"),
        };
        let describe = |subject: &str, error| match error {
            webpki::Error::CertExpired { not_after, .. } => {
                let (end, now) = (not_after.as_secs(), now.as_secs());
                Some(match end.checked_sub(now) {
                    Some(left) => format!("{subject} expires in {}: renew it", days(left)),
                    None => format!("{subject} expired {} ago: renew it", days(now - end)),
                })
            }
            webpki::Error::CertNotValidYet { .. } => Some(format!(
                "{subject} is not valid yet: check this machine's clock"
            )),
            webpki::Error::RequiredEkuNotFoundContext(_) => Some(format!(
                "{subject} is not valid for servers: reissue it with the extended key usage \
                 serverAuth"
            )),
            _ => None,
        };
        // Without any CA, its own period and usage are checked all the same.
        let own = judge(&[], &[]).and_then(|error| describe("it", error));
        own.or_else(|| {
            let error = judge(&self.roots.as_ref()?.roots, &self.chain[1..])?;
            describe("an intermediate certificate", error)
        })
    }
}

/// Checks a chain as other nodes do, except for its validity period.
fn check_as_node(
    chain: &[CertificateDer<'_>],
    roots: &Arc<RootCertStore>,
    accepting: &dyn ClientCertVerifier,
) -> Result<(), rustls::Error> {
    let general = |error: &dyn std::error::Error| rustls::Error::General(error.to_string());
    let dialling = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider()).build();
    let dialling = dialling.map_err(|error| general(&error))?;
    let name = ServerName::try_from(NODE_NAME).map_err(|error| general(&error))?;
    let (own, others) = (&chain[0], &chain[1..]);
    let mut at = UnixTime::now();
    // Each certificate may move the time into its own period, and one more try is left.
    let mut moves = chain.len();
    loop {
        let as_client = accepting.verify_client_cert(own, others, at);
        let checked =
            as_client.and_then(|_| dialling.verify_server_cert(own, others, &name, &[], at));
        at = match checked {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: at, .. }
                | CertificateError::NotValidYetContext { not_before: at, .. },
            )) if moves > 0 => at,
            checked => return checked.map(drop),
        };
        moves -= 1;
    }
}

fn read(files: &Files) -> Result<Vec<Vec<u8>>, TlsError> {
    let paths = [&files.certificate, &files.key].into_iter();
    let paths = paths.chain(&files.authority);
    paths.map(|path| pem::read(path)).collect()
}

pub(crate) fn shown(path: &Path) -> String {
    path.display().to_string()
}

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it is the library of all our cryptography"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn load(files: &Files, bytes: Vec<Vec<u8>>, is_for_nodes: bool) -> Result<Loaded, TlsError> {
    let (chain, key) = pem::identity((&files.certificate, &bytes[0]), (&files.key, &bytes[1]))?;
    let pair = |error| TlsError::Pair {
        certificate: shown(&files.certificate),
        key: shown(&files.key),
        reason: advice::of(&error),
    };
    let verifiers = match (&files.authority, bytes.get(2)) {
        (Some(path), Some(pem)) => Some(verifiers(path, pem)?),
        _ => None,
    };
    if let Some((roots, _, nodes)) = verifiers.as_ref().filter(|_| is_for_nodes) {
        check_as_node(&chain, roots, &**nodes).map_err(|error| {
            let reason = format!("other nodes would reject it: {}", advice::of(&error));
            TlsError::content(&files.certificate, reason)
        })?;
    }
    let serving = |verifier: Option<Arc<dyn ClientCertVerifier>>| {
        let builder = ServerConfig::builder_with_provider(provider());
        let versions = if files.requires_tls_1_3 {
            &[&rustls::version::TLS13][..]
        } else {
            rustls::DEFAULT_VERSIONS
        };
        let builder = builder.with_protocol_versions(versions).map_err(pair)?;
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let config = builder.with_single_cert(chain.clone(), key.clone_key());
        config.map(Arc::new).map_err(pair)
    };
    let among_nodes = match &verifiers {
        Some((roots, _, nodes)) => {
            let both =
                AmongNodes::new(roots.clone(), nodes.clone(), chain.clone(), key.clone_key());
            Some(both.map_err(pair)?)
        }
        None => None,
    };
    Ok(Loaded {
        roots: verifiers.as_ref().map(|(roots, ..)| roots.clone()),
        for_clients: serving(verifiers.as_ref().map(|(_, [any, _], _)| any.clone()))?,
        for_certified_clients: verifiers
            .map(|(_, [_, certified], _)| serving(Some(certified)))
            .transpose()?,
        among_nodes,
        chain,
        bytes,
    })
}

type Verifiers = (
    Arc<RootCertStore>,
    [Arc<dyn ClientCertVerifier>; 2],
    Arc<dyn ClientCertVerifier>,
);

/// The CA; the verifiers of optional and of required client certificates; the verifier of nodes.
fn verifiers(path: &Path, pem: &[u8]) -> Result<Verifiers, TlsError> {
    let wrong = |error: VerifierBuilderError| TlsError::content(path, error.to_string());
    let roots = Arc::new(pem::roots(path, pem)?);
    let builder = || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
    let any = builder().allow_unauthenticated().build().map_err(wrong)?;
    let certified = builder().build().map_err(wrong)?;
    let nodes = node_verifier(&roots).map_err(wrong)?;
    let authorities = pem::certificates(path, pem)?;
    let clients = [any, certified].map(|inner| -> Arc<dyn ClientCertVerifier> {
        Arc::new(Verifier(inner, Holder::Client(authorities.clone())))
    });
    Ok((roots, clients, nodes))
}

/// Accepts node certificates of these CAs.
pub(crate) fn node_verifier(
    roots: &Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
    Ok(Arc::new(Verifier(builder.build()?, Holder::Node)))
}

/// The usual verification, adapted to who presents the certificate.
#[derive(Debug)]
struct Verifier(Arc<dyn ClientCertVerifier>, Holder);

#[derive(Debug)]
enum Holder {
    /// Its certificate must have [`NODE_NAME`].
    Node,
    /// It may also present one of these certificates of the CA file, as OpenSSL allows.
    Client(Vec<CertificateDer<'static>>),
}

/// Whether a certificate was rejected for being a CA's. Its validity period is checked before that.
fn is_rejected_as_ca(error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(other))
        if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)))
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.0.verify_client_cert(end_entity, intermediates, now);
        let verified = match (&self.1, verified) {
            (Holder::Client(authorities), Err(error))
                if is_rejected_as_ca(&error) && authorities.contains(end_entity) =>
            {
                return Ok(ClientCertVerified::assertion());
            }
            (Holder::Client(_), verified) => return verified,
            (Holder::Node, verified) => verified?,
        };
        let is_node = EndEntityCert::try_from(end_entity).is_ok_and(|certificate| {
            let name = ServerName::try_from(NODE_NAME);
            name.is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
        });
        match is_node {
            true => Ok(verified),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    };
    use tempfile::TempDir;

    use super::*;

    /// An authority, and files that it has signed.
    pub(crate) struct Authority {
        pub(crate) directory: TempDir,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Authority {
        pub(crate) fn new() -> Authority {
            let directory = tempfile::tempdir().unwrap();
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap();
            std::fs::write(directory.path().join("ca.crt"), certificate.pem()).unwrap();
            Authority {
                directory,
                issuer: Issuer::new(params, key),
            }
        }

        /// Files of a certificate made out to these names, whose holder is called so.
        pub(crate) fn sign(&self, holder: &str, names: &[&str]) -> Files {
            self.sign_for(holder, names, (1975, 4096))
        }

        /// Files of a certificate that is good from the first to the second year.
        pub(crate) fn sign_for(&self, holder: &str, names: &[&str], years: (i32, i32)) -> Files {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let mut params = CertificateParams::new(names).unwrap();
            params.distinguished_name.push(DnType::CommonName, holder);
            params.not_before = rcgen::date_time_ymd(years.0, 1, 1);
            params.not_after = rcgen::date_time_ymd(years.1, 1, 1);
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &self.issuer).unwrap();
            let path = |kind: &str| self.directory.path().join(format!("{holder}.{kind}"));
            std::fs::write(path("crt"), certificate.pem()).unwrap();
            std::fs::write(path("key"), key.serialize_pem()).unwrap();
            Files {
                requires_tls_1_3: false,
                certificate: path("crt"),
                key: path("key"),
                authority: Some(self.directory.path().join("ca.crt")),
            }
        }
    }

    #[test]
    fn new_files_are_taken_and_broken_ones_are_not() {
        let authority = Authority::new();
        let files = authority.sign("one", &["localhost", NODE_NAME]);
        let keyring = Keyring::open(files.clone()).unwrap();
        let first = keyring.for_clients();
        assert!(!keyring.refresh().unwrap());
        let other = authority.sign("other", &["localhost"]);
        std::fs::copy(&other.certificate, &files.certificate).unwrap();
        let error = keyring.refresh().unwrap_err().to_string();
        assert!(error.contains("cannot be used together"), "{error}");
        assert!(Arc::ptr_eq(&first, &keyring.for_clients()));
        std::fs::copy(&other.key, &files.key).unwrap();
        assert!(keyring.refresh().unwrap());
        assert!(!Arc::ptr_eq(&first, &keyring.for_clients()));
    }

    #[test]
    fn a_certificate_that_nobody_takes_replaces_none_that_is_good() {
        let authority = Authority::new();
        let files = authority.sign("one", &[NODE_NAME]);
        let keyring = Keyring::open(files.clone()).unwrap();
        assert_eq!(keyring.doubt(Duration::from_secs(1 << 30)), None);
        for (years, why) in [((1975, 2000), "expired"), ((4000, 4096), "not valid yet")] {
            let other = authority.sign_for("other", &[NODE_NAME], years);
            std::fs::copy(&other.certificate, &files.certificate).unwrap();
            std::fs::copy(&other.key, &files.key).unwrap();
            let error = keyring.refresh().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
            let only = Keyring::open(files.clone()).unwrap();
            assert!(only.doubt(Duration::ZERO).unwrap().contains(why));
        }
        // Where there is nothing better it is taken.
        let old = Keyring::open(files.clone()).unwrap();
        let older = authority.sign_for("other", &[NODE_NAME], (1975, 1990));
        std::fs::copy(&older.certificate, &files.certificate).unwrap();
        std::fs::copy(&older.key, &files.key).unwrap();
        assert!(old.refresh().unwrap());
    }

    #[test]
    fn what_is_wrong_with_a_file_is_said_with_its_name() {
        let authority = Authority::new();
        let good = authority.sign("one", &[NODE_NAME]);
        let with = |change: fn(&mut Files)| {
            let mut files = good.clone();
            change(&mut files);
            Keyring::open(files).unwrap_err().to_string()
        };
        let missing = with(|files| files.key = "nowhere".into());
        assert!(missing.starts_with("nowhere: No such file"), "{missing}");
        let swapped = with(|files| files.certificate = files.key.clone());
        assert!(
            swapped.contains("one.key: the file contains no PEM certificate"),
            "{swapped}"
        );
        let swapped = with(|files| files.key = files.certificate.clone());
        assert!(
            swapped.contains("one.crt: the file contains no PEM private key"),
            "{swapped}"
        );
    }

    /// Writes a certificate with these names and usages into `files`, signed by `issuer`.
    fn reissue(
        files: &Files,
        issuer: &Issuer<'_, KeyPair>,
        name: &str,
        usages: &[ExtendedKeyUsagePurpose],
    ) {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "one");
        params.extended_key_usages = usages.to_vec();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, issuer).unwrap();
        std::fs::write(&files.certificate, certificate.pem()).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
    }

    #[test]
    fn a_certificate_that_other_nodes_would_reject_is_never_used_among_nodes() {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let (ours, foreign) = (Authority::new(), Authority::new());
        let files = ours.sign("one", &[NODE_NAME]);
        let keyring = Keyring::open_for_nodes(files.clone()).unwrap();
        let first = keyring.for_clients();
        for (authority, name, usages, advice) in [
            (&ours, NODE_NAME, &[ServerAuth][..], "clientAuth"),
            (&ours, NODE_NAME, &[ClientAuth], "serverAuth"),
            (&ours, "localhost", &[], "with node.mydatastore among"),
            (&foreign, NODE_NAME, &[], "add its CA to the CA file"),
        ] {
            reissue(&files, &authority.issuer, name, usages);
            let at_reload = keyring.refresh().unwrap_err().to_string();
            assert!(at_reload.contains("one.crt: other nodes would reject it"));
            assert!(at_reload.contains(advice), "{at_reload}");
            assert!(Arc::ptr_eq(&first, &keyring.for_clients()));
            let at_start = Keyring::open_for_nodes(files.clone()).unwrap_err();
            assert_eq!(at_start.to_string(), at_reload);
            // For clients alone, any certificate of a server is good.
            let doubt = Keyring::open(files.clone()).unwrap().doubt(Duration::ZERO);
            assert_eq!(doubt.is_some(), usages == [ClientAuth], "{doubt:?}");
        }
        // An expired one is warned of at the start, unless it has another fault too.
        let expired = |name| Keyring::open_for_nodes(ours.sign_for("old", &[name], (1975, 2000)));
        assert!(expired(NODE_NAME).unwrap().doubt(Duration::ZERO).is_some());
        assert!(expired("localhost").is_err());
    }

    #[test]
    fn an_expired_intermediate_replaces_no_good_chain() {
        let authority = Authority::new();
        let files = authority.sign("one", &[NODE_NAME]);
        let keyring = Keyring::open_for_nodes(files.clone()).unwrap();
        for (year, is_good) in [(2000, false), (4000, true)] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "middle");
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let key = KeyPair::generate().unwrap();
            let middle = params.signed_by(&key, &authority.issuer).unwrap().pem();
            reissue(&files, &Issuer::new(params, key), NODE_NAME, &[]);
            let own = std::fs::read_to_string(&files.certificate).unwrap();
            std::fs::write(&files.certificate, own + &middle).unwrap();
            let refreshed = keyring.refresh();
            assert_eq!(refreshed.is_ok(), is_good, "{refreshed:?}");
            let end = rcgen::date_time_ymd(if is_good { year } else { 4096 }, 1, 1);
            assert_eq!(keyring.expiry_seconds(), Some(end.unix_timestamp() as u64));
        }
    }
}
