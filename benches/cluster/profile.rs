//! An actor type with a state of a usual size: a player's profile, which serializes to 550 bytes.

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer};
use statekeeper_harness::bench::player::Call;

pub(crate) struct Profiles;

#[derive(Serialize, Deserialize)]
pub(crate) struct Profile {
    name: String,
    points: i64,
    items: Vec<Item>,
}

#[derive(Serialize, Deserialize)]
struct Item {
    name: String,
    count: u32,
    is_equipped: bool,
}

impl GenServer for Profiles {
    const NAME: &'static str = "profile";
    type State = Profile;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Profile, BoxError> {
        let item = |count| Item {
            name: format!("an item with number {count:04}"),
            count,
            is_equipped: false,
        };
        Ok(Profile {
            name: "a player's name".to_owned(),
            points: 0,
            items: (0..10).map(item).collect(),
        })
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        profile: &mut Profile,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Reward(amount, to) => {
                profile.points += amount;
                to.reply(&profile.points)
            }
            Call::Points(to) => to.reply(&profile.points),
        }
    }
}
