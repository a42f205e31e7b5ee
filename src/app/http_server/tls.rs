//! Reads the certificate and the key of an HTTP server.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Reads two PEM files. An error names the file, and says what to do.
pub(crate) fn acceptor(cert: &Path, key: &Path) -> Result<TlsAcceptor, String> {
    let chain =
        CertificateDer::pem_file_iter(cert).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let chain = chain.map_err(|error| {
        format!(
            "certificate file {}: {}; name a PEM file with certificates",
            cert.display(),
            describe_pem_error(&error)
        )
    })?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| {
        format!(
            "key file {}: {}; name a PEM file with a private key that has no password",
            key.display(),
            describe_pem_error(&error)
        )
    })?;
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_no_client_auth()
        .with_single_cert(chain, secret)
        .map_err(|error| {
            format!(
                "certificate file {}: {error}; name a certificate and its own key",
                cert.display()
            )
        })?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Describes a PEM error. The default text of these variants would print lines of the file as
/// numbers.
fn describe_pem_error(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } | pem::Error::IllegalSectionStart { .. } => {
            "it is truncated or damaged".to_owned()
        }
        other => other.to_string(),
    }
}
