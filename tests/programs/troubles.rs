//! An application whose methods cause the troubles that an operator must find.

#![allow(missing_docs, missing_debug_implementations)]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};
use statekeeper::{BoxError, CallError, Context, JobContext, JobFailure};

const HOUR: Duration = Duration::from_secs(3_600);

/// An exposed type with events, a timer, jobs and sends.
#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    balance: u64,
    settled: u64,
}

#[statekeeper::actor(name = "account", event = String)]
impl Account {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    #[public]
    pub fn deposit(&mut self, cx: &Context<Self>, amount: u64) -> Result<u64, BoxError> {
        self.balance += amount;
        cx.emit(&format!("deposited {amount}"))?;
        Ok(self.balance)
    }

    #[public]
    pub fn balance(&self) -> u64 {
        self.balance
    }

    #[public]
    pub async fn report(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    #[public]
    pub fn verify(&mut self, error: String) -> Result<(), BoxError> {
        Err(error.into())
    }

    #[public]
    pub fn withdraw(&mut self, amount: u64) -> Result<u64, String> {
        self.balance = self.balance.checked_sub(amount).ok_or("too little money")?;
        Ok(self.balance)
    }

    #[public]
    pub fn whoami(&self, cx: &Context<Self>) -> Option<String> {
        cx.caller().map(str::to_owned)
    }

    #[public]
    pub fn remind(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        cx.timer("reminder").every(HOUR, cx.me().reset())
    }

    /// Starts a job whose first attempts fail.
    #[public]
    pub fn pay(
        &mut self,
        cx: &Context<Self>,
        error: String,
        failures: u32,
    ) -> Result<(), BoxError> {
        cx.job("payment").start(ChargeJob { error, failures })?;
        Ok(())
    }

    /// Starts a job that never ends.
    #[public]
    pub fn publish(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.job("statement").start(UploadJob {})?;
        Ok(())
    }

    /// Makes a send that never arrives.
    #[public]
    pub fn close(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.actor::<Archive>("closed").store().send(cx)?;
        Ok(())
    }

    /// Makes a send that becomes a dead letter.
    #[public]
    pub fn resume(&mut self, cx: &Context<Self>, session: String) -> Result<(), BoxError> {
        cx.actor::<Session>(&session).refuse().send(cx)?;
        Ok(())
    }

    pub fn settled(&self) -> u64 {
        self.settled
    }

    fn reset(&mut self) {
        self.balance = 0;
    }

    #[job(result = settle, attempts = 100, backoff = HOUR)]
    async fn charge(cx: &JobContext<Self>, error: String, failures: u32) -> Result<(), BoxError> {
        match cx.attempt() > failures {
            true => Ok(()),
            false => Err(error.into()),
        }
    }

    #[job(result = settle, stop_time = Duration::ZERO)]
    async fn upload() -> Result<(), BoxError> {
        std::future::pending().await
    }

    fn settle(&mut self, result: Result<(), JobFailure>) {
        self.settled += u64::from(result.is_ok());
    }
}

/// A type that no node registers.
#[derive(Default, Serialize, Deserialize)]
pub struct Archive(u64);

#[statekeeper::actor(name = "archive")]
impl Archive {
    fn store(&mut self) {
        self.0 += 1;
    }
}

/// A type that is not exposed.
#[derive(Default, Serialize, Deserialize)]
pub struct Ledger(Vec<String>);

#[statekeeper::actor(name = "ledger", event = String)]
impl Ledger {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    fn record(&mut self, cx: &Context<Self>, text: String) -> Result<(), BoxError> {
        cx.emit(&text)?;
        self.0.push(text);
        Ok(())
    }

    async fn report(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    fn close(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.actor::<Archive>("closed").store().send(cx)?;
        Ok(())
    }
}

/// An exposed type whose keys are secrets.
#[derive(Default, Serialize, Deserialize)]
pub struct Session(u64);

#[statekeeper::actor(name = "session")]
impl Session {
    const SECRET_KEYS: bool = true;

    #[public]
    pub fn touch(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    #[public]
    pub async fn report(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    #[public]
    pub fn verify(&mut self, error: String) -> Result<(), BoxError> {
        Err(error.into())
    }

    #[public]
    pub fn close(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.actor::<Archive>("closed").store().send(cx)?;
        Ok(())
    }

    fn refuse(&mut self, cx: &Context<Self>) -> Result<(), String> {
        Err(format!("{} has expired", cx.key()))
    }
}

/// An exposed type with a secret in its state.
#[derive(Default, Serialize, Deserialize)]
pub struct Profile {
    name: String,
    password: String,
}

#[statekeeper::actor(name = "profile")]
impl Profile {
    #[public]
    pub fn sign_up(&mut self, name: String, password: String) {
        *self = Self { name, password };
    }

    fn redact(state: Option<&mut Self>, call: &mut ProfileCall) {
        let ProfileCall::SignUp { password, .. } = call;
        *password = "(removed)".to_owned();
        if let Some(state) = state {
            state.password = "(removed)".to_owned();
        }
    }
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        let mut app = App::new(options);
        if std::env::var_os("TROUBLES_OWN_COMMAND").is_some() {
            app = app.command("node [WORD]", "repeats a word", async |_, words| {
                Ok(format!("own: {}", words.concat()))
            });
        }
        if std::env::var_os("TROUBLES_HIDE_SESSIONS").is_none() {
            app = app.expose::<Session>();
        }
        Ok(app
            .register(Account::actor())
            .register(Ledger::actor())
            .register(Session::actor())
            .register(Profile::actor())
            .expose::<Account>()
            .expose::<Profile>())
    })
}
