//! How clients speak TLS with nodes: programs that are no node themselves.

use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;

use crate::keyring::{TlsError, provider};
use crate::{advice, pem};

/// Trusts servers of the authority in this file, and shows this certificate with its key, if any.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn client_config(
    authority: &Path,
    own: Option<(&Path, &Path)>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = pem::roots(authority, &pem::read(authority)?)?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError::content(authority, error.to_string()))?
        .with_root_certificates(roots);
    let Some((certificate, key)) = own else {
        return Ok(Arc::new(builder.with_no_client_auth()));
    };
    let (chain, key) = pem::identity(
        (certificate, &pem::read(certificate)?),
        (key, &pem::read(key)?),
    )?;
    let config = builder.with_client_auth_cert(chain, key);
    let config = config.map_err(|error| TlsError::content(certificate, advice::of(&error)))?;
    Ok(Arc::new(config))
}
