//! The manual's recipe for who is online.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use statekeeper::CallError;
use statekeeper::http::Action;
use statekeeper_harness::wait_until;

use super::*;

/// The user of each open stream.
#[derive(Default, Serialize, Deserialize)]
struct Lobby(BTreeMap<u64, String>);

#[statekeeper::actor(name = "lobby")]
impl Lobby {
    const ON_DISK: bool = false;

    #[public]
    fn online(&self) -> BTreeSet<String> {
        self.0.values().cloned().collect()
    }

    /// Lists the user of a stream for so many more seconds.
    fn keep(
        &mut self,
        cx: &Context<Self>,
        stream: u64,
        user: String,
        seconds: u64,
    ) -> Result<(), CallError> {
        self.0.insert(stream, user);
        let timer = cx.timer(stream.to_string());
        timer.after(Duration::from_secs(seconds), cx.me().expire(stream))
    }

    fn expire(&mut self, stream: u64) {
        self.0.remove(&stream);
    }
}

/// An open stream.
struct Visit {
    lobby: LobbyClient,
    stream: u64,
    user: String,
}

impl Visit {
    /// A lost cast does no harm: the next one or the timer takes its place.
    fn keep(&self, seconds: u64) {
        _ = self
            .lobby
            .keep(self.stream, self.user.clone(), seconds)
            .cast();
    }
}

impl Drop for Visit {
    /// Leaves a browser the time to reconnect.
    fn drop(&mut self) {
        self.keep(2);
    }
}

async fn with_presence(access: Access) -> Result<Grant, Denial> {
    let user = user_of(&access)?;
    let (Lobby::NAME, Some(key), Action::Read(_)) =
        (access.actor_type(), access.key(), access.action())
    else {
        return Err(Denial::Forbidden);
    };
    let lobby = access.node().actor::<Lobby>(key);
    Ok(Grant::to(&user).while_open(async move {
        let stream = rand::random();
        let visit = Visit {
            lobby,
            stream,
            user,
        };
        loop {
            visit.keep(30);
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }))
}

#[test]
fn a_user_is_online_until_their_last_stream_closes() {
    let api = TypedApi::new("/actors")
        .expose::<Lobby>()
        .authorize(with_presence);
    let site = Site::with(
        Node::builder("solo").no_disk().register(Lobby::actor()),
        api,
        |_, router| router,
    );
    let online = |user| request(Some(user), "GET /lobby/a/online");
    let streams = || {
        let state = site.runtime.block_on(site.node.actor::<Lobby>("a").state());
        state.expect("a state").map_or(0, |lobby| lobby.0.len())
    };
    assert_eq!(site.answer(&online("eve")), (200, json!([])));
    let [mut ann, first, second] = ["ann", "bob", "bob"].map(|user| open(&site, online(user)));
    wait_until("Ann sees Bob", || {
        next_event(&mut ann).1 == json!(["ann", "bob"])
    });
    wait_until("all streams are listed", || streams() == 3);
    drop(first);
    wait_until("one stream has expired", || streams() == 2);
    assert_eq!(site.answer(&online("eve")), (200, json!(["ann", "bob"])));
    drop(second);
    assert_eq!(next_event(&mut ann).1, json!(["ann"]));
}
