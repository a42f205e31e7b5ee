//! One user or one actor takes only a share of the requests, the streams and the connections.

use std::future::pending;
use std::io::Write;
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use serde_json::json;
use statekeeper::app::HttpServer;
use statekeeper_harness::{WAIT_TIMEOUT, wait_until};

use super::*;
use crate::actors::gate::Gate;
use crate::actors::own_process::{Log, alone};

#[derive(Default, Serialize, Deserialize)]
struct Turnstile;

#[statekeeper::actor(name = "turnstile", services = Arc<Gate>)]
impl Turnstile {
    #[public]
    async fn pass(&self, gate: &Arc<Gate>) {
        gate.pass().await;
    }
}

#[test]
fn the_waiting_calls_of_one_user_or_for_one_actor_leave_requests_to_the_others() {
    for is_one_user in [true, false] {
        let gate = Arc::<Gate>::default();
        let api = everything().expose::<Turnstile>().authorize(any_user);
        let mut config = statekeeper::config::Config::from("solo");
        config.call_timeout = WAIT_TIMEOUT;
        let builder = Node::builder(config)
            .no_disk()
            .register(Turnstile::actor(Arc::clone(&gate)));
        let site = Site::with(builder, api.requests_max(8), |_, router| router);
        let (answered, statuses) = std::sync::mpsc::channel();
        for number in 0..10 {
            let call = match is_one_user {
                true => request(Some("bob"), &format!("GET /turnstile/{number}/pass")),
                false => request(Some(&number.to_string()), "GET /turnstile/a/pass"),
            };
            let answered = answered.clone();
            std::thread::spawn(move || {
                answered.send(call.send(site.addr).expect("a response").status)
            });
        }
        let next = || statuses.recv_timeout(WAIT_TIMEOUT).expect("a status");
        let admitted = if is_one_user { 4 } else { 6 };
        (admitted..10).for_each(|_| assert_eq!(next(), 503));
        assert_eq!(site.ask("GET /wallet/a/balance"), (200, json!(0)));
        if is_one_user {
            wait_until("lasting refusals raise the alarm", || {
                let refused = request(Some("bob"), "GET /wallet/a/balance").send(site.addr);
                assert_eq!(refused.expect("a response").status, 503);
                site.node
                    .alarms()
                    .iter()
                    .any(|alarm| alarm.text.contains("--http-requests"))
            });
        }
        gate.open();
        (0..admitted).for_each(|_| assert_eq!(next(), 200));
    }
}

#[test]
fn one_user_gets_half_of_the_streams_of_all_kinds() {
    let site = Site::start(everything().authorize(any_user).streams_max(6));
    let follow = |user, route| {
        let mut stream = open(
            &site,
            request(Some(user), &format!("GET /wallet/a/{route}")),
        );
        (next_event(&mut stream).1["code"] != "overloaded").then_some(stream)
    };
    let routes = ["balance", "-/changes", "-/events"];
    let streams = routes.map(|route| follow("ann", route).expect("a stream"));
    assert!(routes.iter().all(|route| follow("ann", route).is_none()));
    assert!(follow("bob", "balance").is_some());
    drop(streams);
    wait_until("her share is free again", || {
        follow("ann", "balance").is_some()
    });
}

/// A site with a limit on its connections. A request without a user is anonymous.
fn bounded_site(connections: usize, gate: &Arc<Gate>) -> Site {
    let mut config = statekeeper::config::Config::from("solo");
    config.call_timeout = WAIT_TIMEOUT;
    let builder = Node::builder(config)
        .no_disk()
        .register(Turnstile::actor(Arc::clone(gate)));
    let (runtime, node) = start_solo(register(builder).no_disk());
    let anybody = async |access: Access| Ok(user_of(&access).map_or(Grant::anonymous(), Grant::to));
    let api = everything()
        .expose::<Turnstile>()
        .authorize(anybody)
        .service(&node);
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let server = HttpServer::new(listener.expect("a port")).connections_max(connections);
    let addr = server.local_addr().expect("a port");
    runtime.spawn(server.serve(Router::new().nest_service("/actors", api), pending::<()>()));
    Site {
        addr,
        node,
        runtime,
    }
}

fn idle_connection(site: &Site, user: &str) -> TcpStream {
    let socket = TcpStream::connect(site.addr).expect("a connection");
    let response = request(Some(user), "GET /wallet/a/balance").send_on(&socket);
    response.expect("a response").json().expect("a body");
    socket
}

fn follow_balance(site: &Site, user: Option<&str>) -> Response {
    let mut stream = open(site, request(user, "GET /wallet/a/balance"));
    assert_eq!(next_event(&mut stream).1, json!(0));
    stream
}

fn assert_open(site: &Site, streams: &mut [Response]) {
    site.ask(r#"POST /wallet/a/deposit {"cents":1}"#);
    for stream in streams {
        assert_eq!(next_event(stream).1, json!(1));
    }
}

#[test]
fn the_first_request_of_a_connection_outlives_the_idle_connections_of_another_user() {
    let gate = Arc::<Gate>::default();
    let site = bounded_site(32, &gate);
    let call = request(Some("dan"), "GET /turnstile/a/pass");
    let status = std::thread::spawn(move || call.send(site.addr).expect("a response").status);
    wait_until("the handler runs", || gate.arrivals() == 1);
    let _idle = Vec::from_iter((0..64).map(|_| idle_connection(&site, "ann")));
    gate.open();
    assert_eq!(status.join().expect("a status"), 200);
}

#[test]
fn streams_outlive_the_idle_connections_of_named_users() {
    let site = bounded_site(16, &Arc::default());
    let _idle = Vec::from_iter((0..20).map(|user| idle_connection(&site, &user.to_string())));
    let users = [Some("bob"), Some("cat"), None, None, None, None];
    assert_open(&site, &mut users.map(|user| follow_balance(&site, user)));
}

#[test]
fn the_flood_of_a_named_user_closes_no_anonymous_stream() {
    let site = bounded_site(16, &Arc::default());
    let mut streams = [(); 6].map(|()| follow_balance(&site, None));
    let _idle = [(); 20].map(|()| idle_connection(&site, "ann"));
    let _streams = [(); 20].map(|()| follow_balance(&site, Some("ann")));
    assert_open(&site, &mut streams);
}

#[test]
fn a_flood_of_anonymous_streams_closes_no_request_or_stream_of_a_named_user() {
    let gate = Arc::<Gate>::default();
    let site = bounded_site(16, &gate);
    let mut busy = idle_connection(&site, "ann");
    let call = request(Some("ann"), "GET /turnstile/a/pass").head();
    busy.write_all(call.as_bytes()).expect("a request");
    wait_until("the call runs", || gate.arrivals() == 1);
    let stream = follow_balance(&site, Some("bob"));
    let _idle = [(); 4].map(|()| idle_connection(&site, "cat"));
    let _flood = [(); 20].map(|()| follow_balance(&site, None));
    gate.open();
    assert_eq!(Response::on(&busy).expect("a response").status, 200);
    assert_open(&site, &mut [stream]);
}

#[test]
fn the_connections_of_one_user_evict_none_of_another() {
    let site = bounded_site(8, &Arc::default());
    let ask = |user, socket: &TcpStream| {
        let response = request(Some(user), "GET /wallet/a/balance").send_on(socket);
        response.and_then(|mut response| response.json()).is_ok()
    };
    // A load balancer uses one connection for several users.
    let connect = |users: &[&'static str]| {
        let socket = TcpStream::connect(site.addr).expect("a connection");
        assert!(users.iter().all(|user| ask(*user, &socket)));
        socket
    };
    let earlier = [(); 10].map(|()| connect(&["cat", "ann"]));
    let of_bob = connect(&["bob"]);
    let _later = [(); 10].map(|()| connect(&["ann"]));
    assert!(ask("bob", &of_bob));
    let open = earlier.iter().filter(|socket| ask("ann", socket));
    assert_eq!(open.count(), 4);
}

#[test]
fn the_log_names_each_limit_that_refuses_once() {
    // A site has a runtime of its own.
    alone(async { std::thread::spawn(exceed_limits).join().expect("it passes") });
}

fn exceed_limits() {
    let log = Log::default();
    let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(log.clone()));
    subscriber.with_ansi(false).init();
    let read = request(None, "GET /wallet/a/balance");

    let site = Site::start(everything().allow_all().streams_max(1));
    let _streams = [(); 3].map(|()| open(&site, read.clone()));
    assert_eq!(log.lines_with("--http-streams").len(), 1);

    let site = Site::start(everything().allow_all().rate_max(1));
    wait_until("the rate is exceeded", || site.send(&read).status == 429);
    assert_eq!(log.lines_with("--http-rate").len(), 1);

    let site = Site::start(everything().authorize(|_| pending()).requests_max(1));
    let _waiting = [(); 2].map(|()| {
        let mut socket = TcpStream::connect(site.addr).expect("a connection");
        socket.write_all(read.head().as_bytes()).expect("a request");
        socket
    });
    wait_until("the limit is logged", || {
        log.lines_with("too many authorizations").len() == 1
    });
}
