//! A method gets what `axum::Json` would give it, and its client gets what `axum::Json` would send.
//! Each test sends the same bodies to plain handlers, and to the actor of `table.rs`.

use axum::Json;
use axum::routing::post;
use serde_json::json;
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::rng::Rng;

use super::super::Api;
use super::table::{self, Mirror, MirrorActor, Reflection, Row, present, to_cents};
use super::*;
use crate::actors::{owner, steady};

/// Rows that axum accepts.
const ROWS: &[&str] = &[
    r#"{"patch":{"motto":"onward"}}"#,
    r#"{"patch":{"city":null}}"#,
    r#"{"skips":{"id":5,"pin":1234,"cache":3,"limit":null}}"#,
    r#"{"functions":{"price":5,"id":1,"serial":"18446744073709551615"}}"#,
    r#"{"converted":[40000,2]}"#,
    r#"{"renamed":{"surname":"Lee","in":1,"out":2}}"#,
    r#"{"flattened":{"z":[1.0],"id":1,"city":null,"a":{}}}"#,
    r#"{"internal":{"motto":"onward","type":"Edit"}}"#,
    r#"{"internal":{"type":"Later","since":3}}"#,
    r#"{"adjacent":{"content":3,"type":"Scale"}}"#,
    r#"{"untagged":10}"#,
    r#"{"untagged":10.0}"#,
    r#"{"untagged":"10"}"#,
    r#"{"transparent":"ä\n\u0085\u2028\u2029\ud83e\udd80"}"#,
    r#"{"closed":{"open":true,"host":"127.0.0.1"}}"#,
    r#""empty""#,
    r#"{"unit":null}"#,
    r#"{"tuple":[1,"a",[true,false]]}"#,
    r#"{"bytes":[0,196,16,255]}"#,
    r#"{"bytes":"text"}"#,
    r#"{"char":"ß"}"#,
    r#"{"floats":{"single":0.1,"double":-0.0}}"#,
    // This `f32` gets another value if it is first rounded to an `f64`.
    r#"{"floats":{"single":7.038531e-26,"double":5e-324}}"#,
    r#"{"long":{"unsigned":18446744073709551615,"signed":-9223372036854775808}}"#,
    r#"{"wide":{"unsigned":20000000000000000000,"signed":-20000000000000000001}}"#,
    r#"{"by_number":{"10":1,"-2":2,"9":3}}"#,
    r#"{"by_flag":{"true":1,"false":0}}"#,
    r#"{"by_color":{"Green":1,"Red":2}}"#,
    r#"{"any":{"value":{"$bytes":"AA==","list":[null,1,1.0,"1"]}}}"#,
    r#"{"tree":{"weight":1,"children":[{"weight":2,"children":[]}]}}"#,
];

#[derive(Deserialize)]
struct RowArguments {
    row: Row,
}

#[derive(Deserialize)]
struct SetArguments {
    value: Value,
    #[serde(default, deserialize_with = "present")]
    city: Option<Option<String>>,
    #[serde(default, deserialize_with = "to_cents")]
    price: u64,
    #[serde(default)]
    pin: Option<u16>,
}

/// A web server that has the methods of the mirror as plain handlers.
struct PlainAxum(SocketAddr);

impl PlainAxum {
    fn start(runtime: &Runtime) -> Self {
        async fn put(Json(body): Json<RowArguments>) -> Json<Reflection> {
            Json(Reflection::of(body.row))
        }
        async fn set(Json(body): Json<SetArguments>) -> Json<String> {
            Json(format!(
                "{:?}",
                (body.value, body.city, body.price, body.pin)
            ))
        }
        let router = Router::new().route("/put", post(put));
        Self(serve(runtime, router.route("/set", post(set))))
    }

    /// The reply, with the line breaks that the typed API escapes. None if axum refuses the body.
    fn reply(&self, method: &str, body: &str) -> Option<String> {
        let request = Request::new(&format!("POST /{method}")).json(body);
        let (status, text) = exchange(self.0, &request);
        assert!(matches!(status, 200 | 400 | 422), "{status}: {text}");
        let text = text
            .replace('\u{85}', r"\u0085")
            .replace('\u{2028}', r"\u2028");
        (status == 200).then(|| text.replace('\u{2029}', r"\u2029"))
    }

    #[track_caller]
    fn reflection(&self, row: &str) -> String {
        self.reply("put", &body_of(row)).expect(row)
    }
}

fn start() -> (ThreeSites, PlainAxum) {
    let sites = ThreeSites::start(
        |config| steady(config).register(Mirror::actor()),
        // axum ignores unknown fields too.
        |_| table::api().lenient(),
    );
    let plain = PlainAxum::start(&sites.runtime);
    (sites, plain)
}

fn body_of(row: &str) -> String {
    format!(r#"{{"row":{row}}}"#)
}

fn exchange(addr: SocketAddr, request: &Request) -> (u16, String) {
    let mut response = request.send(addr).expect("a response");
    (response.status, response.text().expect("a body"))
}

/// Checks the bytes of a reply or a refusal. Without `wanted`, the body must not be accepted.
#[track_caller]
fn check(addr: SocketAddr, line: &str, id: Option<&str>, wanted: Option<&str>) {
    let mut request = request(None, line);
    if let Some(id) = id {
        request = request.header("idempotency-key", id);
    }
    let (status, text) = exchange(addr, &request);
    let is_right = match wanted {
        Some(json) if request.target.ends_with("/reject") => {
            status == 409 && text.contains(&format!(r#""refusal":{json}"#))
        }
        Some(json) => status == 200 && text == format!("{json}\n"),
        None => matches!(status, 400 | 422) && text.contains(r#""outcome":"not_done""#),
    };
    let wanted = wanted.unwrap_or("400 or 422");
    assert!(is_right, "{line}\nwanted {wanted}\ngot {status} {text}");
}

/// Sends a row to a write, a read and a refusal, through each node.
#[track_caller]
fn check_everywhere(sites: &ThreeSites, row: &str, wanted: Option<&str>) {
    for addr in sites.addrs {
        for method in ["put", "show", "reject"] {
            let line = format!("POST /mirror/a/{method} {}", body_of(row));
            check(addr, &line, None, wanted);
        }
    }
}

#[test]
fn arguments_replies_and_refusals_are_those_of_axum_through_each_node() {
    let (sites, plain) = start();
    for row in ROWS {
        check_everywhere(&sites, row, Some(&plain.reflection(row)));
    }
}

#[test]
fn the_attributes_of_an_argument_apply_once_and_a_missing_one_is_not_null() {
    let (sites, plain) = start();
    for (body, seen) in [
        (r#"{"value":null}"#, Some("(Null, None, 0, None)")),
        (
            r#"{"value":null,"city":null,"price":5,"pin":7}"#,
            Some("(Null, Some(None), 500, Some(7))"),
        ),
        (r#"{"Value":1}"#, None),
        (r#"{"value":1,"value":2}"#, None),
        ("{}", None),
    ] {
        let wanted = plain.reply("set", body);
        assert_eq!(wanted, seen.map(|text| json!(text).to_string()));
        for addr in sites.addrs {
            check(
                addr,
                &format!("POST /mirror/a/set {body}"),
                None,
                wanted.as_deref(),
            );
        }
    }
}

#[test]
fn a_value_that_axum_refuses_and_that_converts_to_nothing_is_refused() {
    let (sites, plain) = start();
    for row in [
        r#"{"any":{}}"#,
        r#"{"converted":[1,3]}"#,
        r#"{"converted":[65536,2]}"#,
        r#"{"renamed":{"lastName":"a","surname":"b"}}"#,
        r#"{"closed":{"open":true,"ajar":true}}"#,
        r#"{"tuple":[1,"a"]}"#,
        r#"{"char":"ab"}"#,
        r#"{"long":{"unsigned":18446744073709551616,"signed":0}}"#,
        r#"{"long":{"unsigned":9007199254740993.5,"signed":0}}"#,
        r#"{"wide":{"unsigned":-1,"signed":0}}"#,
        r#"{"by_color":{"Blue":1}}"#,
        r#"{"internal":{"type":"Scores","by_year":{"soon":1}}}"#,
        r#"{"floats":{"single":1e39,"double":0}}"#,
        r#"{"floats":{"single":"1e39","double":0}}"#,
        // A body cannot end its own call, and begin another.
        r#""empty"},"set":{"value":1"#,
    ] {
        assert_eq!(plain.reply("put", &body_of(row)), None, "{row}");
        check_everywhere(&sites, row, None);
    }
}

#[test]
fn an_exact_conversion_gives_what_axum_gives_for_the_converted_value() {
    let (sites, plain) = start();
    for (row, converted) in [
        (
            r#"{"functions":{"price":"5","id":1.0,"serial":7}}"#,
            r#"{"functions":{"price":5,"id":1,"serial":"7"}}"#,
        ),
        (r#"{"patch":{"motto":7}}"#, r#"{"patch":{"motto":"7"}}"#),
        (r#"{"skips":{"pin":"12"}}"#, r#"{"skips":{"pin":12}}"#),
        (r#"["Converted","3",2e0]"#, r#"{"converted":[3,2]}"#),
        (
            r#"{"closed":{"open":"True"}}"#,
            r#"{"closed":{"open":true}}"#,
        ),
        (
            r#"{"adjacent":{"content":3.0,"type":"Scale"}}"#,
            r#"{"adjacent":{"content":3,"type":"Scale"}}"#,
        ),
        (
            r#"{"floats":{"single":"0.1","double":"0.1"}}"#,
            r#"{"floats":{"single":0.1,"double":0.1}}"#,
        ),
        (
            r#"{"wide":{"unsigned":"20000000000000000001","signed":-1}}"#,
            r#"{"wide":{"unsigned":20000000000000000001,"signed":-1}}"#,
        ),
    ] {
        assert_eq!(plain.reply("put", &body_of(row)), None, "{row}");
        check_everywhere(&sites, row, Some(&plain.reflection(converted)));
    }
}

#[test]
fn a_client_can_send_back_the_integer_keys_of_a_tagged_enum() {
    let (sites, _) = start();
    let row = r#"{"internal":{"type":"Scores","by_year":{"2030":1}}}"#;
    let seen = "Internal(Scores { by_year: {2030: 1} })";
    check_everywhere(
        &sites,
        row,
        Some(&format!(r#"{{"seen":"{seen}","row":{row}}}"#)),
    );
}

#[test]
fn a_repeated_reply_has_the_same_bytes_also_after_the_loss_of_the_owner() {
    let (sites, plain) = start();
    let send_all = |node: usize| {
        for (key, row) in ROWS.iter().enumerate() {
            let wanted = plain.reflection(row);
            for method in ["put", "reject"] {
                let line = format!("POST /mirror/{key}/{method} {}", body_of(row));
                check(sites.addrs[node], &line, Some(method), Some(&wanted));
            }
            let mirror = sites.cluster.node(node).actor::<Mirror>(&key.to_string());
            let state = sites.runtime.block_on(mirror.state()).expect("a state");
            assert_eq!(state.map(|mirror| mirror.0), Some(1), "{row}");
        }
    };
    [2, 2, 1, 0].into_iter().for_each(send_all);
    let first_owner = owner::<MirrorActor>(&sites.cluster, "0");
    assert_eq!(sites.runtime.block_on(first_owner), Some(2));
    sites.lose(2);
    [0, 1].into_iter().for_each(send_all);
}

#[test]
fn each_reply_of_a_followed_read_is_that_of_axum() {
    let (sites, plain) = start();
    for (key, row) in ROWS.iter().enumerate() {
        let json = String::from_iter(row.bytes().map(|byte| format!("%{byte:02X}")));
        let follow = request(
            None,
            &format!("GET /mirror/{key}/parse?price=5&json={json}"),
        );
        let follow = follow.header("accept", "text/event-stream");
        let mut streams = sites.addrs.map(|addr| follow.send(addr).expect("a stream"));
        for writes in 0..2 {
            let wanted = format!("[{writes},500,{}]", plain.reflection(row));
            for stream in &mut streams {
                assert_eq!(next_event_text(stream), ("reply".into(), wanted.clone()));
            }
            let write = format!(r#"POST /mirror/{key}/put {{"row":"empty"}}"#);
            assert_eq!(sites.ask(0, &write).0, 200);
        }
    }
}

#[test]
fn a_call_with_the_token_arrives_exactly_and_its_retry_from_rust_gets_the_reply() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Mirror::actor()));
    let api = Api::open(&runtime, &node, |http| http.expose::<Mirror>());
    let mirror = node.actor::<Mirror>("a");
    let over_http = |id| {
        let call = r#"{"set":{"value":null,"price":5,"pin":7}}"#;
        let request = Request::new("POST /servers/mirror/a").json(call);
        api.answer(&request.header("idempotency-key", id))
    };
    let from_rust = |id| {
        let call = mirror.set(json!(null), None, 5, Some(7)).with_id(id);
        (
            200,
            json!(runtime.block_on(call.into_future()).expect("a reply")),
        )
    };
    let first = over_http("first");
    assert_eq!(first, (200, json!("(Null, None, 500, Some(7))")));
    assert_eq!(from_rust("first"), first);
    let second = from_rust("second");
    assert_ne!(second, first);
    assert_eq!(over_http("second"), second);

    let incomplete = Request::new("POST /servers/mirror/a").json(r#"{"set":{}}"#);
    problem(api.answer(&incomplete), (422, "bad_call", "not_done"));
}

/// The forms of the random rows. A string that begins with `$` stands for a random value.
const TEMPLATES: &[(&str, &str)] = &[
    ("patch", r#"{"city":"$text","motto":null}"#),
    (
        "skips",
        r#"{"id":"$u64","pin":"$small","cache":"$any","limit":"$small"}"#,
    ),
    (
        "functions",
        r#"{"price":"$small","id":"$u64","serial":"12"}"#,
    ),
    ("converted", r#"["$small","$small"]"#),
    (
        "renamed",
        r#"{"surname":"$text","in":"$small","out":"$any"}"#,
    ),
    (
        "flattened",
        r#"{"id":"$small","city":"$text","$text":"$any"}"#,
    ),
    ("internal", r#"{"type":"Edit","city":"$text","motto":null}"#),
    (
        "adjacent",
        r#"{"type":"Move","content":["$small","$small"]}"#,
    ),
    ("untagged", r#""$any""#),
    ("transparent", r#""$text""#),
    ("closed", r#"{"open":"$bool","host":"127.0.0.1"}"#),
    ("tuple", r#"["$small","$text",["$bool","$bool"]]"#),
    ("bytes", r#"["$small",255,"$small"]"#),
    ("char", r#""$text""#),
    ("floats", r#"{"single":"$float","double":"$float"}"#),
    ("long", r#"{"unsigned":"$u64","signed":"$i64"}"#),
    ("wide", r#"{"unsigned":"$u128","signed":"$i128"}"#),
    ("by_number", r#"{"-1":"$small","10":"$small","9":0}"#),
    ("by_flag", r#"{"true":"$small","false":"$small"}"#),
    ("by_color", r#"{"Red":"$small","Green":"$small"}"#),
    ("any", r#"{"value":"$any"}"#),
    (
        "tree",
        r#"{"weight":"$small","children":[{"weight":"$small","children":[]}]}"#,
    ),
];

/// Values that no exact conversion turns into another type.
const INCONVERTIBLE: [&str; 6] = ["null", "true", "1.5", r#""x""#, "[]", "{}"];

/// Fills a template. Fields are reordered, and some are omitted, repeated, unknown or mistyped.
fn random_json(rng: &mut Rng, template: &Value) -> String {
    match template {
        Value::String(text) if text.starts_with('$') && rng.percent(8) => {
            one_of(rng, &INCONVERTIBLE)
        }
        Value::String(text) => random_value(rng, text),
        Value::Array(items) => {
            let items = Vec::from_iter(items.iter().map(|item| random_json(rng, item)));
            format!("[{}]", items.join(" ,"))
        }
        Value::Object(templates) => {
            let mut fields = Vec::from_iter(rng.percent(10).then(|| r#""extra":1"#.to_owned()));
            for (name, value) in templates {
                for _ in 0..u8::from(rng.percent(90)) + u8::from(rng.percent(3)) {
                    let field = format!("{}: {}", random_value(rng, name), random_json(rng, value));
                    fields.insert(rng.between(0, fields.len() as u64 + 1) as usize, field);
                }
            }
            format!("{{{}}}", fields.join(",\n"))
        }
        constant => constant.to_string(),
    }
}

fn random_value(rng: &mut Rng, kind: &str) -> String {
    let bits = (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64());
    let shift = rng.between(0, 4) * 20;
    match kind {
        "$bool" => rng.percent(50).to_string(),
        "$small" => rng.between(0, 140).to_string(),
        "$u64" => (bits as u64 >> shift).to_string(),
        "$i64" => (bits as i64 >> shift).to_string(),
        "$u128" => (bits >> shift).to_string(),
        "$i128" => (bits as i128 >> shift).to_string(),
        "$float" => format!("{}e-{}", bits as i64 >> shift, rng.between(0, 60)),
        "$text" => {
            let pieces = [
                "a", "ä", "🦀", "\u{2028}", r"\u0000", r"\\", r#"\""#, "}", "$bytes",
            ];
            let pieces = (0..rng.between(0, 3)).map(|_| one_of(rng, &pieces));
            format!(r#""{}""#, String::from_iter(pieces))
        }
        "$any" if rng.percent(25) => random_json(rng, &json!({ "$text": ["$any", "$any"] })),
        "$any" => {
            let kind = one_of(rng, &["$bool", "$u64", "$i64", "$u128", "$float", "$text"]);
            random_value(rng, &kind)
        }
        constant => json!(constant).to_string(),
    }
}

fn one_of(rng: &mut Rng, texts: &[&str]) -> String {
    rng.pick(texts).expect("a text").to_owned()
}

#[test]
fn random_bodies_are_accepted_answered_and_refused_as_axum_does() {
    let (sites, plain) = start();
    let mut accepted = 0;
    let mut refused = 0;
    for seed in seeds_at_depth(10, 50, 200) {
        let mut rng = Rng::new(seed);
        for (name, template) in TEMPLATES {
            let content = random_json(&mut rng, &template.parse().expect("JSON"));
            let body = body_of(&format!(r#"{{"{name}":{content}}}"#));
            let wanted = plain.reply("put", &body);
            let method = one_of(&mut rng, &["put", "show", "reject"]);
            let line = format!("POST /mirror/seed-{seed}/{method} {body}");
            let id = rng.percent(50).then_some(*name);
            for addr in sites.addrs {
                check(addr, &line, id, wanted.as_deref());
            }
            accepted += u32::from(wanted.is_some());
            refused += u32::from(wanted.is_none());
        }
    }
    assert!(
        accepted > refused && refused > 10,
        "{accepted} to {refused}"
    );
}
