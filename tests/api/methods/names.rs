//! Names and attributes of the application that the macro could misread.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use statekeeper::http::TypedApi;
use statekeeper::{CallError, testing};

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
        is_free.then_some(self.0).ok_or(CallError::Overloaded)
    }
}

#[derive(Serialize, Deserialize)]
struct Landline;

#[statekeeper::actor(name = "landline", missing = telephony::CallError::NoLine)]
impl Landline {
    #[public]
    #[create(exists = telephony::CallError::Busy)]
    fn install(is_free: bool) -> Result<Self, CallError> {
        is_free.then_some(Self).ok_or(CallError::Overloaded)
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
