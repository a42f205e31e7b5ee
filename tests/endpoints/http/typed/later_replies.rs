//! A method that replies later has the route, the statuses and the schemas of any other.

use serde_json::json;

use super::*;
use crate::actors::auction::{Auction, Purse};
use crate::actors::steady;

fn api() -> TypedApi {
    TypedApi::new("/actors").expose::<Auction>()
}

#[test]
fn a_later_refusal_has_its_status_and_does_not_claim_that_nothing_was_done() {
    let hosting = |config| {
        steady(config)
            .register(Auction::actor())
            .register(Purse::actor())
    };
    let sites = ThreeSites::start(hosting, |_| api());
    let bid = |node, cents| {
        let body = json!({"bidder": "ann", "cents": cents});
        sites.ask(node, &format!("POST /auction/lamp/bid {body}"))
    };
    assert_eq!(bid(0, 60), (200, json!(60)));
    for (cents, refusal, outcome) in [(0, "Zero", "not_done"), (60, "TooPoor", "done")] {
        let (status, problem) = bid(1, cents);
        let found = [&problem["refusal"], &problem["outcome"]];
        assert_eq!((status, found), (402, [&json!(refusal), &json!(outcome)]));
    }
    let (status, problem) = sites.ask(2, r#"POST /auction/lamp/winner {"within_ms": 20}"#);
    let found = [&problem["code"], &problem["outcome"]];
    assert_eq!(
        (status, found),
        (500, [&json!("abandoned"), &json!("unknown")])
    );
}

#[test]
fn the_document_has_the_type_of_the_reply() {
    let document = api().openapi();
    let paths = document["paths"].as_object().expect("the paths");
    let responses = |method| {
        let (_, path) = paths
            .iter()
            .find(|(path, _)| path.ends_with(method))
            .expect(method);
        &path["post"]["responses"]
    };
    assert_eq!(responses("/bid")["200"], responses("/bid_now")["200"]);
    assert!(responses("/bid")["200"].to_string().contains("integer"));
}

#[test]
fn waiting_callers_leave_space_for_the_request_that_answers_them() {
    let builder = Node::builder("solo").no_disk().register(Auction::actor());
    let site = Site::with(builder, api().allow_all().requests_max(2), |_, it| it);
    let auction = site.node.actor::<Auction>("lamp");
    let runs = || {
        let state = site.runtime.block_on(auction.state());
        state.ok().flatten().map_or(0, |auction| auction.runs)
    };
    std::thread::scope(|scope| {
        let wait = || {
            let line = r#"POST /auction/lamp/winner {"within_ms": 600000}"#;
            let request = request(None, line);
            let request = request.header("idempotency-key", &rand::random::<u64>().to_string());
            let site = &site;
            scope.spawn(move || {
                wait_for("the caller has its reply", || {
                    Some(site.answer(&request)).filter(|(status, _)| *status == 200)
                })
            })
        };
        let waiters = [(); 5].map(|()| wait());
        statekeeper_harness::wait_until("all callers wait", || runs() == 5);
        let close = r#"POST /auction/lamp/close {"name": "ann"}"#;
        assert_eq!(site.ask(close).0, 200);
        for waiter in waiters {
            assert_eq!(waiter.join().expect("it ends").1, json!("ann"));
        }
    });
}
