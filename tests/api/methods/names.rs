//! Names and attributes of the application that the macro could misread.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use statekeeper::http::TypedApi;
use statekeeper::{BoxError, CallError, Job, JobFailure, testing};

use crate::actors::Res;

mod telephony {
    #[derive(PartialEq, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub(super) enum CallError {
        Busy,
        NoLine,
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Phone(u8);

#[statekeeper::actor(name = "phone", openapi)]
impl Phone {
    #[public]
    fn dial(&mut self, is_free: bool) -> Result<&u8, telephony::CallError> {
        self.0 += 1;
        is_free.then_some(&self.0).ok_or(telephony::CallError::Busy)
    }

    #[public]
    fn forward(&self, is_free: bool) -> Result<u8, CallError> {
        is_free
            .then_some(self.0)
            .ok_or(CallError::Failed("busy".into()))
    }
}

#[derive(Serialize, Deserialize)]
struct Landline(u8);

#[statekeeper::actor(name = "landline", missing = telephony::CallError::NoLine)]
impl Landline {
    #[public]
    #[create(exists = telephony::CallError::Busy)]
    fn install(is_free: bool) -> Result<Self, CallError> {
        is_free
            .then_some(Self(0))
            .ok_or(CallError::Failed("busy".into()))
    }

    #[public]
    fn dial(&mut self) -> Result<(), telephony::CallError> {
        Err(telephony::CallError::Busy)
    }
}

#[tokio::test]
async fn an_own_call_error_refuses_and_that_of_the_library_fails() -> Res {
    use telephony::CallError::{Busy, NoLine};

    let builder = testing::solo().register(Phone::actor());
    let node = builder.register(Landline::actor()).start().await?;
    let phone = node.actor::<Phone>("a");
    assert_eq!(phone.dial(true).await?, Ok(1));
    assert_eq!(phone.dial(false).await?, Err(Busy));
    assert_eq!(phone.forward(true).await?, 1, "the refusal has rolled back");
    let failed = phone.forward(false).await;
    assert!(matches!(failed, Err(CallError::Failed(_))), "{failed:?}");

    let landline = node.actor::<Landline>("a");
    let failed = landline.install(false).await;
    assert!(matches!(failed, Err(CallError::Failed(_))), "{failed:?}");
    assert_eq!(landline.dial().await?, Err(NoLine));
    assert_eq!(landline.install(true).await?, Ok(()));
    assert_eq!(landline.dial().await?, Err(Busy));

    let document = TypedApi::new("").expose::<Phone>().openapi().to_string();
    assert!(document.contains("Busy"), "the typed API knows the refusal");
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Context(String);

#[derive(Default, Serialize, Deserialize)]
struct Chat(String);

#[statekeeper::actor(name = "chat", services = Context)]
impl Chat {
    const REVISION: u8 = 7;

    #[cfg_attr(test, public, serde(rename = "prompt"))]
    fn ask(&mut self, system: &Context, user: Context) -> Cow<'_, str> {
        self.0 = format!("{} {}", system.0, user.0);
        Cow::Borrowed(&self.0)
    }

    #[cfg_attr(not(test), public)]
    fn revision(&self, #[cfg(not(test))] of: NoSuchType, #[cfg(test)] plus: u8) -> u8 {
        Self::REVISION + plus
    }

    #[job(result = notified)]
    async fn notify() -> Result<(), BoxError> {
        Ok(())
    }

    fn notified(&mut self, _result: Result<(), JobFailure>) {}
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Pager(Option<JobFailure>);

#[statekeeper::actor(name = "pager", openapi)]
impl Pager {
    #[job(result = notified, type_name = PageJob)]
    async fn notify() -> Result<(), BoxError> {
        Ok(())
    }

    fn notified(&mut self, result: Result<(), JobFailure>) {
        self.0 = result.err();
    }
}

#[forbid(missing_docs)]
mod documented {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Leaflet;

    #[statekeeper::actor(name = "leaflet")]
    impl Leaflet {
        fn read(&self) {}
    }
}

#[tokio::test]
async fn an_own_context_and_conditional_attributes_mean_what_they_do_in_plain_rust() -> Res {
    let chat = Chat::actor(Context("be brief:".into()));
    let node = testing::solo().register(chat).start().await?;
    let chat = node.actor::<Chat>("a");
    assert_eq!(chat.ask(Context("why?".into())).await?, "be brief: why?");
    assert_eq!(chat.revision(1).await?, 8);
    let document = TypedApi::new("").expose::<Chat>().openapi().to_string();
    assert!(document.contains("/prompt") && !document.contains("/revision"));
    Ok(())
}

#[test]
fn the_type_name_of_a_job_is_not_its_stored_name() {
    assert_eq!([NotifyJob::NAME, PageJob::NAME], ["notify"; 2]);
}
