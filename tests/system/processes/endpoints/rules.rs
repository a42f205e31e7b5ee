//! The table of rules against interfaces: each rule for requests holds by default, through each way
//! to call an actor. `tests/programs/rules.rs` is the application.

use std::cell::RefCell;

use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::erlang::{Epmd, Shell, write_cookie};
use statekeeper_harness::http::{Request, http_addr, with_http};
use statekeeper_harness::programs::rules;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_for;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Interface {
    Rust,
    OwnRoute,
    HttpApi,
    TypedApi,
    Shell,
    Erlang,
}

use Interface::{Erlang, HttpApi, OwnRoute, Rust, TypedApi};

const ALL: &[Interface] = &[Rust, OwnRoute, HttpApi, TypedApi, Interface::Shell, Erlang];
/// In the others, the compiler or the program's own code decides about the arguments.
const UNTYPED: &[Interface] = &[HttpApi, TypedApi, Interface::Shell, Erlang];
const OF_CLIENTS: &[Interface] = &[HttpApi, TypedApi, Erlang];

type Rule = (&'static [Interface], fn(&Till<'_>));

const RULES: &[Rule] = &[
    (ALL, a_retry_gets_the_first_reply_in_any_order_of_a_list),
    (ALL, a_reused_id_is_refused),
    (ALL, a_retry_does_not_run_after_many_other_ids),
    (UNTYPED, an_argument_of_one_try_is_not_compared),
    (UNTYPED, an_unknown_argument_is_refused),
    (UNTYPED, a_number_is_no_string),
    (OF_CLIENTS, a_private_method_is_refused),
    (ALL, a_read_stores_no_actor),
    (ALL, the_log_has_no_key),
];

/// One actor, through one interface of the node `a`.
struct Till<'a> {
    cluster: &'a Cluster,
    erlang: &'a RefCell<Shell>,
    interface: Interface,
    key: String,
}

impl Till<'_> {
    /// The reply, or the text of the error.
    fn call(&self, id: Option<u32>, method: &str, arguments: Value) -> Result<u64, String> {
        let key = &self.key;
        let call = json!({ method: arguments });
        let text = match self.interface {
            Rust => {
                let id = id.map_or("none".to_owned(), |id| id.to_string());
                let result = self.post(&format!("/rust/{key}/{id}"), None, &call);
                return serde_json::from_str(&result).expect("a result");
            }
            OwnRoute => self.post(&format!("/own/{key}"), id, &call),
            HttpApi => self.post(&format!("/servers/till/{key}"), id, &call),
            TypedApi => self.post(&format!("/actors/till/{key}/{method}"), id, &arguments),
            Interface::Shell => {
                let id = id.map_or(String::new(), |id| format!(" --id {id}"));
                self.command(&format!("actor call till {key} {call}{id}"))
            }
            Erlang => {
                let id = id.map_or("nil".to_owned(), |id| id.to_string());
                let request = format!("{{<<{key:?}>>, {{{method}, {}}}, {id}}}", term(&arguments));
                self.erlang
                    .borrow_mut()
                    .ask(&format!("catch gen_server:call({{till, N}}, {request})"))
            }
        };
        text.trim().parse().map_err(|_| text)
    }

    fn deposit(&self, id: u32, amount: u64) -> Result<u64, String> {
        self.call(Some(id), "deposit", json!({ "amount": amount }))
    }

    fn balance(&self) -> Result<u64, String> {
        self.call(None, "balance", json!({}))
    }

    fn post(&self, path: &str, id: Option<u32>, body: &Value) -> String {
        let mut request = Request::new(&format!("POST {path}")).json(&body.to_string());
        if let Some(id) = id {
            request = request.header("idempotency-key", &id.to_string());
        }
        let response = request.send(http_addr(&self.cluster.sandbox, "a"));
        response
            .and_then(|mut response| response.text())
            .expect("a response")
    }

    fn command(&self, line: &str) -> String {
        self.cluster.node("a").lines(line).join("\n")
    }

    fn exists(&self) -> bool {
        self.command(&format!("actor list till {}", self.key)) == self.key
    }
}

/// The Erlang form of a JSON value.
fn term(value: &Value) -> String {
    let list = |items: Vec<String>| items.join(", ");
    match value {
        Value::String(text) => format!("<<{text:?}>>"),
        Value::Array(items) => format!("[{}]", list(items.iter().map(term).collect())),
        Value::Object(entries) => {
            let entries = entries
                .iter()
                .map(|(name, value)| format!("'{name}' => {}", term(value)));
            format!("#{{{}}}", list(entries.collect()))
        }
        scalar => scalar.to_string(),
    }
}

#[track_caller]
fn assert_error(result: Result<u64, String>, wanted: &str) {
    assert!(
        result.as_ref().is_err_and(|text| text.contains(wanted)),
        "{result:?} lacks {wanted}"
    );
}

fn a_retry_gets_the_first_reply_in_any_order_of_a_list(till: &Till<'_>) {
    for tags in [["a", "b"], ["b", "a"]] {
        assert_eq!(
            till.call(Some(1), "deposit", json!({ "amount": 5, "tags": tags })),
            Ok(7)
        );
    }
}

fn a_reused_id_is_refused(till: &Till<'_>) {
    assert_eq!(till.deposit(1, 5), Ok(5));
    assert_error(till.deposit(1, 500), "was applied");
    assert_error(till.call(Some(1), "balance", json!({})), "was applied");
    assert_eq!((till.deposit(1, 5), till.balance()), (Ok(5), Ok(5)));
}

fn a_retry_does_not_run_after_many_other_ids(till: &Till<'_>) {
    for id in 0..200 {
        assert_eq!(till.deposit(id, 1), Ok(u64::from(id) + 1));
    }
    assert_error(till.deposit(0, 1), " lost");
    assert_eq!(till.balance(), Ok(200));
}

fn an_argument_of_one_try_is_not_compared(till: &Till<'_>) {
    let retry = |amount: u64| {
        till.call(
            Some(1),
            "deposit",
            json!({ "amount": amount, "tags": ["a"] }),
        )
    };
    assert_eq!((till.deposit(1, 5), retry(5)), (Ok(5), Ok(5)));
    assert_error(retry(500), "was applied");
}

fn an_unknown_argument_is_refused(till: &Till<'_>) {
    assert_error(
        till.call(None, "deposit", json!({ "amount": 5, "dryRun": true })),
        "dryRun",
    );
    assert!(!till.exists());
}

fn a_number_is_no_string(till: &Till<'_>) {
    let arguments = json!({ "amount": 5, "tags": [7] });
    assert_error(till.call(None, "deposit", arguments), "expected a string");
}

fn a_private_method_is_refused(till: &Till<'_>) {
    assert_eq!(till.deposit(1, 5), Ok(5));
    assert!(till.call(None, "refund", json!({})).is_err());
    assert_eq!(till.balance(), Ok(5));
}

fn a_read_stores_no_actor(till: &Till<'_>) {
    assert_eq!(till.deposit(1, 5), Ok(5));
    assert!(till.exists());
    assert_eq!(
        till.command(&format!("actor delete till {}", till.key)),
        "deleted"
    );
    assert_eq!(
        (till.balance(), till.call(Some(2), "balance", json!({}))),
        (Ok(0), Ok(0))
    );
    assert!(!till.exists());
}

/// The test searches the logs at its end.
fn the_log_has_no_key(till: &Till<'_>) {
    assert_eq!(till.deposit(1, 5), Ok(5));
    for panics in [false, true] {
        assert!(
            till.call(None, "fail", json!({ "panics": panics }))
                .is_err()
        );
    }
}

#[test]
#[ignore = "slow"]
fn each_rule_holds_by_default_for_each_interface() {
    let Some(epmd) = Epmd::start() else { return };
    let sandbox = Sandbox::new();
    write_cookie(&sandbox.path("home/.erlang.cookie"), "A COOKIE OF ERLANG");
    let cluster = Cluster::start_in(sandbox, 2, |sandbox, spec| {
        let spec = with_http(sandbox, spec.program(rules())).flag("--erlang");
        spec.env("ERL_EPMD_PORT", &epmd.port.to_string())
    });
    let mut erlang = epmd.shell(&cluster.sandbox, "shell", &[]);
    let node = r#"[_, Host] = string:split(atom_to_list(node()), "@"), N = list_to_atom("a@" ++ Host), ok"#;
    assert_eq!(erlang.ask(node), "ok");
    let erlang = RefCell::new(erlang);
    for (number, (interfaces, rule)) in RULES.iter().enumerate() {
        for &interface in *interfaces {
            let key = format!("personal-{number}-{interface:?}");
            println!("{key}");
            rule(&Till {
                cluster: &cluster,
                erlang: &erlang,
                interface,
                key,
            });
        }
    }

    let hash = wait_for("a failure is logged", || {
        let log = cluster.sandbox.log("a");
        let (before, _) = log.split_once(" has no card")?;
        Some(before.rsplit_once(' ')?.1.to_owned())
    });
    for (name, log) in cluster.sandbox.logs() {
        assert!(!log.contains("personal-"), "{name}: {log}");
    }
    let found = cluster
        .node("b")
        .ask(&format!("actor list till --hash {hash}"));
    assert_eq!(found, "personal-8-Rust");
    let target = format!("GET /servers/till?hash={hash}");
    let mut response = Request::new(&target)
        .send(http_addr(&cluster.sandbox, "b"))
        .expect("a response");
    assert_eq!(response.json().expect("a body")["keys"], json!([found]));
}
