//! The certificate and the key of an HTTP server. Both files are read again when they change, so a
//! renewal needs no restart.

use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use crate::http::log::log_reload;
use crate::http_stats::CertificateValidity;
use crate::util::blocking::spawn_blocking;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::Decode;

/// How often the files are compared with those in use.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The TLS configuration of a server.
pub(super) struct Tls {
    cert: PathBuf,
    key: PathBuf,
    current: Mutex<TlsIdentity>,
}

/// A certificate with its key.
struct TlsIdentity {
    acceptor: TlsAcceptor,
    /// None if the certificate has a form that rustls takes and the stricter parser does not.
    validity: Option<CertificateValidity>,
}

impl Tls {
    /// Reads two PEM files. An error names the file, and says what to do.
    pub(super) fn read(cert: &Path, key: &Path) -> Result<Self, String> {
        Ok(Self {
            current: Mutex::new(identity(cert, key)?),
            cert: cert.to_owned(),
            key: key.to_owned(),
        })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        self.current().acceptor.clone()
    }

    pub(super) fn validity(&self) -> Option<CertificateValidity> {
        self.current().validity.clone()
    }

    /// Follows the files until the future is dropped, and calls `polled` before each check. The
    /// contents are compared, because a renewal may replace a link or keep the modification time.
    pub(super) async fn follow(&self, polled: impl Fn()) -> Infallible {
        let what = format!("the certificate in {}", self.cert.display());
        let (mut seen, mut failure) = (None, None::<String>);
        loop {
            polled();
            let (cert, key, before) = (self.cert.clone(), self.key.clone(), seen.clone());
            let check = spawn_blocking(move || {
                let contents = Some([&cert, &key].map(|file| fs::read(file).ok()));
                (contents != before).then(|| (contents, identity(&cert, &key)))
            });
            match check.await {
                Ok(Some((contents, read))) => {
                    failure = read.as_ref().err().cloned();
                    if let Ok(identity) = read {
                        *self.current() = identity;
                        if seen.is_some() {
                            log_reload(&what, Ok(()));
                        }
                    }
                    seen = contents;
                }
                // The two files are not replaced at once, so only a failure that lasts is logged.
                Ok(None) | Err(_) => {
                    if let Some(why) = failure.take() {
                        log_reload(&what, Err(&why));
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Logs a warning if the certificate has expired, or soon will.
    pub(super) fn warn_of_expiry(&self) {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        if let Some(warning) = self.validity().and_then(|it| it.warning(now_s)) {
            tracing::warn!(target: "statekeeper::http", "{warning}");
        }
    }

    fn current(&self) -> MutexGuard<'_, TlsIdentity> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn identity(cert: &Path, key: &Path) -> Result<TlsIdentity, String> {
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
    let validity = chain.first().and_then(|own| validity(own, cert));
    #[expect(
        deprecated,
        reason = "the links need ring, and aws-lc would be a second C library"
    )]
    let provider = Arc::new(ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_no_client_auth()
        .with_single_cert(chain, secret)
        .map_err(|error| {
            format!(
                "certificate file {}: {error}; name a certificate and its own key: RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519",
                cert.display()
            )
        })?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    Ok(TlsIdentity { acceptor, validity })
}

fn validity(der: &[u8], file: &Path) -> Option<CertificateValidity> {
    let certificate = Certificate::from_der(der).ok()?;
    let validity = certificate.tbs_certificate().validity();
    Some(CertificateValidity {
        file: file.display().to_string(),
        not_before_s: validity.not_before.to_unix_duration().as_secs(),
        not_after_s: validity.not_after.to_unix_duration().as_secs(),
    })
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
