//! anyhow does not convert the error of a timer. Only the first method has that mistake.

use std::time::Duration;

use statekeeper::{BoxError, Context};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Shop;

#[statekeeper::actor(name = "a")]
impl Shop {
    fn open(&mut self, cx: &Context<Self>) -> anyhow::Result<()> {
        cx.timer("a").after(Duration::ZERO, cx.me().close())?;
        Ok(())
    }

    fn close(&mut self, cx: &Context<Self>) -> anyhow::Result<()> {
        let set = || -> Result<(), BoxError> {
            cx.timer("a").after(Duration::ZERO, cx.me().open())?;
            Ok(())
        };
        set().map_err(anyhow::Error::from_boxed)
    }
}

fn main() {}
