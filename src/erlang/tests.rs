//! Tests of a session, with frames captured from real Erlang nodes and with synthetic ones. They
//! need no Erlang installation.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures_util::FutureExt;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::runtime::Runtime;

use super::codec::{self, TermReader};
use super::handshake::{Flags, Identity};
use super::names::{Named, RegisteredNames};
use super::session::{FRAME_MAX, Session};
use super::{Exception, Term, connection, signal};
use crate::node::Node;

/// Captures of a real node: its flags and then its frames, each as a line of hex digits. The node
/// ran this:
///
/// ```text
/// net_adm:ping(N),
/// rpc:call(N, interface, reward_player, [<<"ann">>, 5]),
/// gen_server:call({interface, N}, {reward_player, <<"ann">>, 2}),
/// catch gen_server:call({interface, N}, nope),
/// gen_server:cast({interface, N}, {reward_player, <<"ann">>, 1}),
/// catch gen_server:call({shelf, N}, a).
/// ```
const OTP_25: &str = include_str!("tests/otp25.txt");
const OTP_29: &str = include_str!("tests/otp29.txt");

fn captured(text: &str) -> (Flags, Vec<Vec<u8>>) {
    let mut lines = text.lines();
    let flags = u64::from_str_radix(lines.next().unwrap(), 16).unwrap();
    let bytes = |line: &str| {
        let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).unwrap();
        Vec::from_iter((0..line.len()).step_by(2).map(byte))
    };
    (Flags(flags), lines.map(bytes).collect())
}

/// Registers the module `interface`, where `reward_player` returns its amount and `hang` never
/// returns. Also returns a counter of started functions.
async fn names() -> (Arc<RegisteredNames>, Arc<AtomicUsize>) {
    let node = Node::builder("a").no_disk().solo().start().await.unwrap();
    let begun = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&begun);
    let interface = move |_, function: String, mut arguments: Vec<Term>| {
        count.fetch_add(1, Relaxed);
        let answer = arguments.pop().filter(|_| function == "reward_player");
        match function.as_str() {
            "hang" => std::future::pending().boxed(),
            _ => std::future::ready(answer.ok_or_else(Exception::undefined)).boxed(),
        }
    };
    let us = Identity {
        name: "a@b".to_owned(),
        creation: 7,
    };
    let list = vec![("interface".to_owned(), Named::Module(Arc::new(interface)))];
    (Arc::new(RegisteredNames::new(node, us, list)), begun)
}

/// Feeds a frame to the session, and returns the terms of each frame that it sends in response.
async fn answers(session: &mut Session, frame: &[u8]) -> Option<Vec<Vec<Term>>> {
    session.receive(signal::read(frame)?, frame.len());
    while session.finish_one().await.is_some() {}
    let bytes = session.outgoing.take();
    let mut frames = TermReader(&bytes);
    let terms = |frame: &[u8]| {
        let mut terms = TermReader(frame.get(1..).unwrap_or_default());
        std::iter::from_fn(|| terms.whole()).collect()
    };
    Some(std::iter::from_fn(|| frames.sized(4)).map(terms).collect())
}

#[tokio::test]
async fn the_frames_of_real_nodes_get_their_answers() {
    for (text, to_alias) in [(OTP_25, "{33,P,R}"), (OTP_29, "{37,4,P,R}")] {
        let ((flags, frames), (names, begun)) = (captured(text), names().await);
        let (mut session, mut said) = (Session::new(names, flags), Vec::new());
        for frame in frames {
            for terms in answers(&mut session, &frame).await.unwrap() {
                let text = Vec::from_iter(terms.iter().map(Term::to_string)).join(" ");
                let text = text.replace("#Pid<>", "P").replace("#Reference<>", "R");
                said.push(text.replace("#ImproperList<>", "Tag"));
            }
        }
        let wanted = [
            &format!("{to_alias} {{Tag,yes}}"),
            "{31,R,P,2,P}",
            "{21,P,P,R,{R,return,5}}",
            &format!("{to_alias} {{Tag,2}}"),
            "{21,interface,P,R,{undef,[{interface,nope,[],[]}]}}",
            "{21,shelf,P,R,noproc}",
        ];
        assert_eq!(said, wanted);
        assert_eq!(begun.load(Relaxed), 4, "the cast is among them");
    }
}

#[test]
fn no_damaged_frame_hurts_a_session() {
    let runtime = Runtime::new().unwrap();
    let (names, _) = runtime.block_on(names());
    let ((flags, frames), (_, more)) = (captured(OTP_29), captured(OTP_25));
    let frames = [frames, more].concat();
    let damage = vec(
        (
            any::<Index>(),
            prop_oneof![any::<u8>(), 0..40_u8, 97..121_u8],
        ),
        0..4,
    );
    proptest!(|(picks in vec((any::<Index>(), damage, prop::option::weighted(0.2, any::<Index>())), 1..40))| {
        let mut session = Session::new(Arc::clone(&names), flags);
        for (pick, damage, truncate_at) in picks {
            let mut frame = pick.get(&frames).clone();
            damage.into_iter().for_each(|(at, byte)| *at.get_mut(&mut frame) = byte);
            frame.truncate(truncate_at.map_or(usize::MAX, |truncate_at| truncate_at.index(frame.len())));
            let said = runtime.block_on(answers(&mut session, &frame));
            prop_assert!(said.unwrap_or_default().len() <= 3 && session.has_capacity());
        }
    });
}

/// Builds the length-prefixed frame of `gen_server:cast({interface, N}, {hang, Load})` from that
/// sender.
fn cast(sender: u32, load: usize) -> Vec<u8> {
    let from = codec::pid("c@d", [sender, 0, 9]);
    let control = [
        Term::Integer(6),
        from,
        Term::atom(""),
        Term::atom("interface"),
    ];
    let request = Term::tuple([Term::atom("hang"), Term::Binary(vec![0; load])]);
    let mut frame = vec![b'p'];
    codec::write_whole(&Term::tuple(control), &mut frame);
    codec::write_whole(&Term::tuple([Term::atom("$gen_cast"), request]), &mut frame);
    [&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()
}

#[tokio::test]
async fn a_flood_is_not_read_beyond_the_limits_and_the_peer_gets_ticks_meanwhile() {
    for (load, taken) in [(0, 1_024), (FRAME_MAX / 2, 4)] {
        let (names, begun) = names().await;
        let (ours, theirs) = duplex(64);
        let (mut from, mut to) = tokio::io::split(theirs);
        let mut session = Session::new(names, Flags(0));
        let flood = async {
            for sender in 0..2 * taken {
                to.write_all(&cast(sender, load)).await.unwrap();
            }
        };
        tokio::select! {
            _ = connection::serve(ours, &mut session, std::future::pending::<()>()) => panic!("the connection stays"),
            () = flood => panic!("all of it was read"),
            tick = from.read_u32() => assert_eq!(tick.unwrap(), 0),
        }
        assert_eq!(begun.load(Relaxed), taken as usize);
    }
}
