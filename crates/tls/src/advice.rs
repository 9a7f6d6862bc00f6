//! Why a certificate is rejected, and what to do about it.

use std::io;

use rustls::{AlertDescription, CertificateError};

use crate::keyring::NODE_NAME;

const UNTRUSTED: &str = "the certificate is not signed by a trusted CA: add its CA to the CA file, \
    and put intermediate certificates after it in the certificate file";

/// Whether an [`explained`] error says that the other side has another CA or join token.
pub fn is_untrusted(error: &io::Error) -> bool {
    error.to_string() == UNTRUSTED
}

/// An error of TLS in words. Those about certificates end with the remedy.
pub(crate) fn of(error: &rustls::Error) -> String {
    use AlertDescription as Alert;
    match error {
        rustls::Error::InvalidCertificate(error) => of_certificate(error),
        rustls::Error::NoCertificatesPresented => {
            "the other side sent no certificate: give it one from this cluster's CA".into()
        }
        rustls::Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::CertificateUnknown
            | Alert::DecryptError
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate),
        ) => format!(
            "the other side rejected this side's certificate (TLS alert {alert:?}): check that \
            both trust the same CA, and see its log for the reason"
        ),
        other => other.to_string(),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    use CertificateError as Error;
    let inner = match error {
        Error::Other(other) => other.0.downcast_ref::<webpki::Error>(),
        _ => None,
    };
    match (error, inner) {
        (Error::UnknownIssuer | Error::BadSignature, _) => UNTRUSTED.into(),
        (Error::InvalidPurpose | Error::InvalidPurposeContext { .. }, _) => format!(
            "{error}. Reissue it: a node's certificate needs the extended key usages serverAuth \
            and clientAuth (cert-manager: `server auth`, `client auth`), a client's clientAuth"
        ),
        (Error::NotValidForName, _) => format!(
            "the certificate is not a node certificate: reissue it with {NODE_NAME} among its DNS \
             names (subjectAltName), as `mydatastore cert node` does"
        ),
        (Error::NotValidForNameContext { .. }, _) => {
            format!("{error}. Reissue it with that name (subjectAltName), or use one of its names")
        }
        (Error::ExpiredContext { .. } | Error::NotValidYetContext { .. }, _) => {
            format!("{error}. Renew it, or correct this machine's clock")
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "the certificate is X.509 version 1, and version 3 is required: reissue it with \
            extensions (`openssl x509 -req -extfile FILE`, with a subjectAltName)"
                .into()
        }
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            "the certificate is a CA certificate (basicConstraints CA:TRUE): use a certificate \
             that this CA has signed"
                .into()
        }
        _ => format!(
            "the certificate cannot be used ({error}): inspect it with `openssl x509 -text`, or \
             create a new one with `mydatastore cert`"
        ),
    }
}

/// Adds advice to an I/O error that is a failure of TLS.
pub fn explained(error: io::Error) -> io::Error {
    let inner = error.get_ref();
    match inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => io::Error::new(error.kind(), of(inner)),
        None => error,
    }
}
