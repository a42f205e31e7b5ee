//! Bugs that runs have found, each as a scene of its own: any change of the simulation deals other runs to the seeds.

use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::engine::Ran;
use statekeeper::protocol::part::{Cast, Effect, Input, Leased, Part, Settings, requests};
use statekeeper::protocol::types::{ClusterId, Member, NodeId};
use statekeeper::protocol::view::View;

use super::calls::key;

/// The only other member begins to leave while a handler runs. The owner has a lease, and nobody to keep the change.
#[test]
fn a_cast_waits_while_its_server_has_no_keeper() {
    let [owner, leaver] = ["a@h", "b@h"].map(|name| Member::new(NodeId::new(name, 1), "h:1"));
    let mut both = View::alone(ClusterId(1), owner.clone());
    both.members.push(leaver.clone());
    let (gen_, view) = (both.epoch, both.next(&[], None, &[leaver.id]));
    let lease = Leased::of(&view, true);
    let mut part = Part::new(owner.id, both, Settings::default());
    let key = (0..100)
        .map(key)
        .find(|key| part.engine().has_authority(key));
    let key = key.expect("it is the home of half of all keys");
    let request = requests::plain(Blob::EMPTY);
    let ran = Ran::Done {
        reply: Blob::EMPTY,
        data: Some(Blob::from(b"state")),
    };
    let casts = vec![Cast {
        key: key.clone(),
        request: request.clone(),
    }];
    for input in [
        Input::Call {
            token: 0,
            key: key.clone(),
            request,
            is_inside: false,
        },
        Input::Install {
            view,
            left: Vec::new(),
        },
        Input::Ran {
            key: key.clone(),
            gen_,
            ran,
            direct: None,
        },
        Input::Casts {
            key,
            gen_,
            ver: 1,
            casts,
        },
    ] {
        part.handle(lease, input);
        while let Some(effect) = part.next_effect() {
            assert!(
                !matches!(effect, Effect::Cast(_)),
                "the change has no backup"
            );
        }
    }
}
