//! Signs users in with `axum-login`. Accounts and sessions are actors, so every node knows them.

use std::time::Duration;

use axum::Form;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Redirect, Response, Result};
use axum_login::tower_sessions::session::{Id, Record};
use axum_login::tower_sessions::{SessionManagerLayer, SessionStore, session_store};
use axum_login::{AuthManagerLayer, AuthManagerLayerBuilder, AuthUser, AuthnBackend};
use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, Node};
use tokio::sync::Semaphore;

/// How long a request waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Hashing a password takes 19 MiB and a core.
static HASHERS: Semaphore = Semaphore::const_new(2);

pub(crate) type AuthSession = axum_login::AuthSession<Backend>;

/// The hash of a user's password.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Account(Option<String>);

#[statekeeper::actor(name = "account")]
impl Account {
    /// Returns the stored hash. The first to sign in under a name gets its account.
    fn claim(&mut self, hash: String) -> &str {
        self.0.get_or_insert(hash)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Session(Option<Record>);

#[statekeeper::actor(name = "session")]
impl Session {
    fn save(&mut self, cx: &Context<Self>, record: Record) -> Result<(), BoxError> {
        cx.timer("end")
            .at(record.expiry_date.into(), cx.me().end())?;
        self.0 = Some(record);
        Ok(())
    }

    fn end(&mut self, cx: &Context<Self>) {
        cx.delete();
    }
}

#[derive(Clone)]
pub(crate) struct User {
    pub(crate) name: String,
    hash: String,
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

impl AuthUser for User {
    type Id = String;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn session_auth_hash(&self) -> &[u8] {
        self.hash.as_bytes()
    }
}

#[derive(Deserialize)]
pub(crate) struct Credentials {
    name: String,
    password: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Backend(Node);

impl Backend {
    fn account(&self, name: &str) -> AccountClient {
        self.0.actor::<Account>(name).retry_for(TIMEOUT)
    }

    fn session(&self, id: &Id) -> SessionClient {
        self.0.actor::<Session>(&id.to_string()).retry_for(TIMEOUT)
    }
}

impl AuthnBackend for Backend {
    type User = User;
    type Credentials = Credentials;
    type Error = CallError;

    async fn authenticate(&self, given: Credentials) -> Result<Option<User>, CallError> {
        let Credentials { name, password } = given;
        let first = password.clone();
        let hash = hashing(|| password_auth::generate_hash(first)).await?;
        let hash = self.account(&name).claim(hash).await?;
        let user = User { name, hash };
        let verified = move || password_auth::verify_password(password, &user.hash).map(|()| user);
        Ok(hashing(verified).await?.ok())
    }

    async fn get_user(&self, name: &String) -> Result<Option<User>, CallError> {
        let hash = self.account(name).state().await?.and_then(|it| it.0);
        let name = name.clone();
        Ok(hash.map(|hash| User { name, hash }))
    }
}

async fn hashing<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CallError> {
    let permit = tokio::time::timeout(TIMEOUT, HASHERS.acquire()).await;
    let permit = permit.map_err(|_| CallError::Overloaded)?;
    let hashed = tokio::task::spawn_blocking(move || (work(), permit).0);
    Ok(hashed.await.expect("hashing does not panic"))
}

#[async_trait::async_trait]
impl SessionStore for Backend {
    async fn create(&self, record: &mut Record) -> session_store::Result<()> {
        // Random ids of 128 bits do not collide.
        self.save(record).await
    }

    async fn save(&self, record: &Record) -> session_store::Result<()> {
        let saved = self.session(&record.id).save(record.clone()).await;
        saved.map_err(unavailable)
    }

    async fn load(&self, id: &Id) -> session_store::Result<Option<Record>> {
        let session = self.session(id).state().await.map_err(unavailable)?;
        Ok(session.and_then(|it| it.0))
    }

    async fn delete(&self, id: &Id) -> session_store::Result<()> {
        self.session(id).end().await.map_err(unavailable)
    }
}

fn unavailable(error: CallError) -> session_store::Error {
    session_store::Error::Backend(error.to_string())
}

/// The layer that gives each request its [`AuthSession`]. Its cookie is `SameSite=Strict` and
/// `Secure`, so it needs HTTPS or a loopback address.
pub(crate) fn layer(node: Node) -> AuthManagerLayer<Backend, Backend> {
    let sessions = SessionManagerLayer::new(Backend(node.clone()));
    AuthManagerLayerBuilder::new(Backend(node), sessions).build()
}

/// That layer responds with an empty 500 if the cluster does not answer. A client should try again.
pub(crate) async fn explain_failure(response: Response) -> Response {
    match response.status() == 500 && !response.headers().contains_key(CONTENT_TYPE) {
        true => CallError::Overloaded.into_response(),
        false => response,
    }
}

pub(crate) async fn sign_in(auth: AuthSession, Form(given): Form<Credentials>) -> Result<Redirect> {
    let user = auth.backend().authenticate(given).await?;
    let user = user.ok_or((StatusCode::UNAUTHORIZED, "the password is wrong\n"))?;
    let signed_in = auth.login(&user).await;
    signed_in.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Redirect::to("/"))
}

pub(crate) async fn sign_out(auth: AuthSession) -> Result<Redirect> {
    let signed_out = auth.logout().await;
    signed_out.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Redirect::to("/"))
}

/// The name of the user. It is empty if nobody is signed in.
pub(crate) async fn me(auth: AuthSession) -> String {
    auth.user().await.map(|it| it.name).unwrap_or_default()
}
