//! Authentication and limits of the Erlang listener. The tests with our own fake peer need no
//! Erlang.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

use statekeeper::erlang::{Door, Exception};
use statekeeper_harness::erlang::write_cookie;
use statekeeper_harness::{WAIT_TIMEOUT, wait_for};

use super::{COOKIE, Cart, Scene, with_shell};

/// The first packet of a node called `a@b`.
const HELLO: &[u8] = b"N\0\0\0\x0d\x07\xdf\x7f\xbd\0\0\0\x09\0\x03a@b";
const TICK: [u8; 4] = [0; 4];

/// Creates a scene whose epmd is a port at which nobody answers.
fn without_epmd() -> (Scene, TcpListener) {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = silent.local_addr().expect("a port").port();
    (Scene::open(port), silent)
}

struct Peer(TcpStream);

impl Peer {
    fn connect(scene: &Scene) -> Self {
        let addr = scene
            .listener
            .as_ref()
            .map(Door::addr)
            .expect("an Erlang listener");
        let stream = TcpStream::connect(addr).expect("the listener accepts");
        stream
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("a timeout");
        Self(stream)
    }

    /// Runs the handshake. None if the listener does not prove the cookie in turn.
    fn admitted(scene: &Scene, cookie: &str) -> Option<Self> {
        let mut peer = Self::connect(scene);
        peer.send(HELLO);
        assert_eq!(peer.receive()?, b"sok");
        let challenge = peer.receive()?;
        peer.prove(cookie, &challenge);
        assert_eq!(peer.receive()?[1..], md5::compute(format!("{cookie}7")).0);
        Some(peer)
    }

    /// Answers the listener's challenge, and sends 7 as our own.
    fn prove(&mut self, cookie: &str, challenge: &[u8]) {
        let number = u32::from_be_bytes(challenge[9..13].try_into().expect("a number"));
        let proof = md5::compute(format!("{cookie}{number}")).0;
        self.send(&[&b"r\0\0\0\x07"[..], &proof].concat());
    }

    fn send(&mut self, packet: &[u8]) {
        self.write(&[&(packet.len() as u16).to_be_bytes(), packet].concat());
    }

    fn write(&mut self, bytes: &[u8]) {
        // The listener may have closed the connection.
        let _ = self.0.write_all(bytes);
    }

    fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 2];
        self.0.read_exact(&mut length).ok()?;
        let mut packet = vec![0; u16::from_be_bytes(length).into()];
        self.0.read_exact(&mut packet).ok().map(|()| packet)
    }

    fn is_served(&mut self) -> bool {
        self.write(&TICK);
        let mut answer = [1; 4];
        self.0.read_exact(&mut answer).is_ok() && answer == TICK
    }

    /// Whether the listener has closed the connection without sending more.
    fn is_closed(&mut self) -> bool {
        match self.0.read(&mut [0]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

#[test]
fn only_the_cookie_that_the_file_has_now_gets_a_proof() {
    let (scene, _silent) = without_epmd();
    assert!(Peer::admitted(&scene, "another").is_none());
    let mut early = Peer::admitted(&scene, COOKIE).expect("it has the cookie");
    let file = scene.sandbox.path("home/.erlang.cookie");
    write_cookie(&file, "another\n");
    assert!(Peer::admitted(&scene, COOKIE).is_none());
    assert!(Peer::admitted(&scene, "another").is_some());
    fs::remove_file(&file).expect("it is there");
    assert!(Peer::admitted(&scene, "").is_none());
    assert!(early.is_served());
}

#[test]
fn a_shell_with_another_cookie_is_told_at_once() {
    with_shell(|epmd, scene, _| {
        scene
            .shell(epmd, "other", &["-setcookie", "another"])
            .check(&[
                (
                    "{net_kernel:connect_node(N), net_adm:ping(N)}",
                    "{false,pang}",
                ),
                ("rpc:call(N, lab, echo, [1])", "{badrpc,nodedown}"),
            ]);
    });
}

#[test]
fn a_listener_does_not_open_with_a_bad_cookie_file_or_a_name_that_is_taken() {
    let (scene, _silent) = without_epmd();
    let refusal = |listener: statekeeper::erlang::Erlang| {
        let opened = scene.runtime.block_on(listener.open());
        opened.expect_err("it is refused").to_string()
    };
    let file = scene.sandbox.path("cookie");
    let with_file = || refusal(scene.builder(0).cookie_file(&file));
    assert!(with_file().contains("cannot be read"));
    write_cookie(&file, "");
    assert!(with_file().contains("one line"));
    write_cookie(&file, COOKIE);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).expect("it is ours");
    assert!(with_file().contains("chmod"));
    assert!(refusal(scene.builder(0).cookie_file("/dev/zero")).contains("not a file"));
    for name in ["cart", "net_kernel", &"a".repeat(256)] {
        let listener = scene.builder(0).expose::<Cart>();
        let listener = listener.module(name, async |_, _, _| Err(Exception::undefined()));
        assert!(refusal(listener).contains(name));
    }
}

#[test]
fn silent_connections_push_out_each_other_and_nobody_else() {
    let (scene, _silent) = without_epmd();
    let mut early = Peer::admitted(&scene, COOKIE).expect("it has the cookie");
    // This peer stops in the middle of its handshake, so only the connection limit can end it
    // before the timeout.
    let mut first = Peer::connect(&scene);
    first.send(HELLO);
    let challenge = [first.receive(), first.receive()][1]
        .clone()
        .expect("a challenge");
    let _crowd = Vec::from_iter((0..200).map(|_| Peer::connect(&scene)));
    let mut late = Peer::admitted(&scene, COOKIE).expect("it has the cookie");
    first.prove(COOKIE, &challenge);
    assert!(first.is_closed());
    assert!(early.is_served() && late.is_served());
}

#[test]
fn a_peer_beyond_the_limit_is_refused_until_another_one_goes() {
    let (scene, _silent) = without_epmd();
    let admit = || Peer::admitted(&scene, COOKIE);
    let mut peers = Vec::from_iter((0..64).map(|_| admit().expect("there is room")));
    assert!(admit().is_none());
    peers.pop();
    assert!(wait_for("there is room again", admit).is_served());
}

#[test]
fn bytes_that_no_erlang_node_sends_end_their_own_connection_and_no_other() {
    let (scene, _silent) = without_epmd();
    let mut honest = Peer::admitted(&scene, COOKIE).expect("it has the cookie");
    let before: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\0\0",
        b"\xff\xff",
        b"\0\x08n\0\x05\0\0\0\0a",
        b"\0\x0fN\0\0\0\0\0\0\0\0\0\0\0\0\xff\xff",
    ];
    for bytes in before {
        let mut peer = Peer::connect(&scene);
        peer.write(bytes);
        assert!(peer.is_closed(), "{bytes:?}");
    }
    let nested = [&b"p\x83"[..], &b"h\x01".repeat(500_000)].concat();
    let after: [&[u8]; 6] = [
        b"p",
        b"p\x83l\xff\xff\xff\xff",
        b"p\x83h\0",
        b"\x83D\0",
        b"p\x83P\xff\xff\xff\xffx",
        &nested,
    ];
    for frame in after {
        let mut peer = Peer::admitted(&scene, COOKIE).expect("it has the cookie");
        peer.write(&[&(frame.len() as u32).to_be_bytes(), frame].concat());
        assert!(peer.is_closed(), "{:?}", &frame[..frame.len().min(9)]);
    }
    assert!(honest.is_served());
}
