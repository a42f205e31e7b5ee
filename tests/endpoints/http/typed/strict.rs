//! Unknown arguments, with the path of a bad one, and the rules that strict mode adds.

use std::time::Duration;

use serde_json::json;
use statekeeper::{Answer, GenServer, ReplyTo};
use statekeeper_harness::wait_until;

use super::queries::Shop;
use super::table::{self, Mirror};
use super::*;

/// Counts its cards. Its timer leaves a trace in the wallet with the same key.
#[derive(Serialize, Deserialize)]
struct Deck(usize);

#[derive(Serialize, Deserialize)]
struct Card {
    due_ms: u64,
    #[serde(skip_deserializing)]
    id: u64,
}

#[statekeeper::actor(name = "deck")]
impl Deck {
    fn init(cx: &Context<Self>) -> Result<Self, BoxError> {
        cx.timer("tick").after(Duration::ZERO, cx.me().tick())?;
        Ok(Self(3))
    }

    async fn tick(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        Ok(cx.actor::<Wallet>(cx.key()).mint().await?)
    }

    #[public]
    fn add(&mut self, cards: Vec<Card>) -> usize {
        self.0 += cards.len();
        self.0
    }

    #[public]
    fn size(&self) -> usize {
        self.0
    }

    #[public]
    async fn size_of(&self, cx: &Context<Self>, other: String) -> Result<usize, BoxError> {
        Ok(cx.actor::<Self>(&other).size().await?)
    }

    #[public]
    async fn remind(&self, cx: &Context<Self>) -> Result<(), BoxError> {
        Ok(cx.actor::<Reminder>(cx.key()).call(|to| to).await?)
    }
}

/// Sets a timer, and leaves its state unchanged.
struct Reminder;

impl GenServer for Reminder {
    const NAME: &'static str = "reminder";
    type State = ();
    type Call = ReplyTo<()>;

    async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        to: ReplyTo<()>,
        _: &mut (),
    ) -> Result<Answer, BoxError> {
        cx.timer("later").after(Duration::from_secs(3_600), to)?;
        Ok(to.reply(&())?.unchanged())
    }
}

fn start(mode: fn(TypedApi) -> TypedApi) -> Site {
    let api = table::api().expose::<Shop>().expose::<Deck>();
    let api = api.expose_keys::<Deck>().expose_deletion::<Deck>();
    let builder = Node::builder("solo")
        .no_disk()
        .register(Mirror::actor())
        .register(Reminder);
    let builder = builder.register(Shop::actor()).register(Deck::actor());
    Site::with(builder, mode(api.authorize(any_user)), |_, router| router)
}

fn with_key(line: &str) -> Request {
    request(Some("ann"), line).header("idempotency-key", "7")
}

#[test]
fn an_unknown_argument_is_refused_wherever_it_stands_unless_the_api_is_lenient() {
    let strict = start(|api| api);
    let lenient = start(TypedApi::lenient);
    for line in [
        r#"POST /deck/a/add {"cards":[],"typo":1}"#,
        r#"POST /deck/a/add {"cards":[],"typo":null}"#,
        r#"POST /deck/a/add {"cards":[{"due_ms":1,"typo":1}]}"#,
        r#"POST /deck/a/add {"cards":[{"due_ms":"1","typo":1}]}"#,
        r#"POST /deck/a/add?typo=1 {"cards":[]}"#,
        r#"POST /deck/a/size {"typo":1}"#,
        "GET /deck/a/size?typo=1",
        "GET /deck/a/size?typo=",
        "GET /shop/a/page?limit=1&typo=1",
        r#"POST /shop/a/page {"limit":1,"typo":1}"#,
        r#"POST /shop/a/list {"limit":1,"typo":1}"#,
        r#"POST /mirror/a/put {"row":{"internal":{"type":"Edit","typo":1}}}"#,
        r#"POST /mirror/a/put {"row":{"adjacent":{"type":"Stop","typo":1}}}"#,
        r#"POST /mirror/a/put {"row":{"untagged":{"x":1,"typo":1}}}"#,
    ] {
        let answer = strict.ask(line);
        assert_eq!(answer.0, 422, "{line}: {}", answer.1);
        let detail = problem(answer, (422, "bad_call", "not_done"));
        assert!(detail.contains("typo"), "{line}: {detail}");
        assert_eq!(lenient.ask(line).0, 200, "{line}");
    }
    let follow = request(Some("ann"), "GET /deck/a/size?typo=1");
    assert_eq!(open(&strict, follow).status, 422);
    assert_eq!(strict.ask("DELETE /deck/a?typo=1").0, 400);
    assert_eq!(decks(&strict), json!([]));
}

#[test]
fn a_field_that_is_only_serialized_is_unknown() {
    let (_, problem) = start(|api| api).ask(r#"POST /deck/a/add {"cards":[{"due_ms":1,"id":7}]}"#);
    assert_eq!(problem["field"], "cards[0].id");
}

#[test]
fn a_handler_that_a_read_calls_keeps_its_effects() {
    let site = start(TypedApi::strict);
    assert_eq!(site.ask("POST /deck/a/remind {}").0, 200);
    let timers = site
        .runtime
        .block_on(site.node.actor::<Reminder>("a").timers());
    assert_eq!(timers.map(|timers| timers.len()), Ok(1));
}

#[test]
fn aliases_fields_that_are_not_serialized_and_the_keys_of_maps_are_known() {
    let strict = start(|api| api);
    let lenient = start(TypedApi::lenient);
    for line in [
        r#"POST /mirror/a/set {"value":{"any":1},"price":5,"pin":7}"#,
        r#"POST /mirror/a/set {"value":null,"price":"5"}"#,
        r#"POST /mirror/a/put {"row":{"renamed":{"surname":"Lee","in":1}}}"#,
        r#"POST /mirror/a/put {"row":{"skips":{"pin":7,"limit":null}}}"#,
        r#"POST /mirror/a/put {"row":{"by_number":{"1":1}}}"#,
        r#"POST /mirror/a/put {"row":{"flattened":{"id":1,"any":{"more":1}}}}"#,
        r#"POST /mirror/a/put {"row":{"internal":{"type":"Edit","city":null}}}"#,
        r#"POST /shop/a/search {"filter":{"any":1}}"#,
        r#"POST /shop/a/page {"size":1,"cursor":"a","name":null}"#,
        r#"POST /shop/a/list {"size":1,"cursor":"a"}"#,
        "POST /shop/-/search?key=a {}",
        "GET /shop/-/search?key=a&max_price=&tags[]=a",
        "GET /shop/a/page?size=1&cursor=a",
    ] {
        assert_eq!(strict.ask(line), (200, lenient.ask(line).1), "{line}");
    }
}

#[test]
fn a_problem_has_the_path_of_the_bad_argument() {
    let strict = start(|api| api);
    let lenient = start(TypedApi::lenient);
    let check = |site: &Site, line, field: &str| {
        let answer = site.ask(line);
        assert_eq!(answer.1["field"], field, "{line}: {}", answer.1);
        problem(answer, (422, "bad_call", "not_done"));
    };
    for (line, field) in [
        (
            r#"POST /deck/a/add {"cards":[{"due_ms":1},{"due_ms":-1}]}"#,
            "cards[1].due_ms",
        ),
        (
            r#"POST /deck/a/add {"cards":[{"due_ms":"1"},{}]}"#,
            "cards[1].due_ms",
        ),
        (r#"POST /deck/a/add {"cards":true}"#, "cards"),
        ("POST /deck/a/add {}", "cards"),
        ("GET /deck/a/size_of", "other"),
        ("GET /shop/a/search?max_price=low", "max_price"),
    ] {
        check(&strict, line, field);
        check(&lenient, line, field);
    }
    for (line, field) in [
        (
            r#"POST /deck/a/add {"cards":[{"due_ms":1,"typo":1}]}"#,
            "cards[0].typo",
        ),
        (r#"POST /deck/a/size {"typo":1}"#, "typo"),
        ("GET /deck/a/size?typo=1", "typo"),
    ] {
        check(&strict, line, field);
    }
    assert_eq!(strict.ask("GET /deck/a/none").1.get("field"), None);
}

#[test]
fn only_strict_mode_refuses_a_key_for_a_request_with_a_further_argument() {
    let strict = start(TypedApi::strict);
    let lenient = start(|api| api);
    let set = |body: &str| with_key(&format!("POST /mirror/a/set {body}"));
    let first = set(r#"{"value":{"a":1,"b":2},"pin":7}"#);
    let reply = (200, lenient.answer(&first).1);
    assert_eq!(strict.answer(&first), reply);
    for body in [
        r#"{"value":{"a":2,"b":1},"pin":7}"#,
        r#"{"value":{"a":1,"b":2},"pin":8}"#,
        r#"{"value":{"a":1,"b":2},"pin":7,"city":null}"#,
    ] {
        let answer = strict.answer(&set(body));
        assert_eq!(answer.0, 422, "{body}");
        problem(answer, (422, "key_reused", "not_done"));
        assert_eq!(
            lenient.answer(&set(body)) == reply,
            body.contains("city"),
            "{body}"
        );
    }
    for site in [&strict, &lenient] {
        let retry = set(r#"{ "pin": 7, "value": { "b": 2, "a": 1 } }"#);
        assert_eq!(site.answer(&retry), reply);
        let state = site
            .runtime
            .block_on(site.node.actor::<Mirror>("a").state());
        assert_eq!(state.expect("a state").map(|mirror| mirror.0), Some(1));
    }

    // These methods have the same arguments, and the same type of reply.
    let call = |method| with_key(&format!(r#"POST /mirror/b/{method} {{"row":"empty"}}"#));
    assert_eq!(strict.answer(&call("put")).0, 200);
    problem(
        strict.answer(&call("show")),
        (422, "key_reused", "not_done"),
    );
}

fn decks(site: &Site) -> Value {
    site.ask("GET /deck").1["keys"].take()
}

/// Creates a deck by a write, and waits for its timer.
fn create(site: &Site, key: &str) {
    let line = format!(r#"POST /deck/{key}/add {{"cards":[{{"due_ms":1}}]}}"#);
    assert_eq!(site.ask(&line), (200, json!(4)));
    wait_until("the timer has fired", || site.cents(key).is_some());
}

/// Reads the decks `a` to `h`, each in another way. The last one is followed.
fn read_absent_decks(site: &Site) -> Response {
    for read in [
        request(Some("ann"), "GET /deck/a/size"),
        request(Some("ann"), "POST /deck/b/size {}"),
        with_key("POST /deck/c/size {}"),
        request(Some("ann"), "GET /deck/d/size_of?other=e"),
        request(Some("ann"), r#"POST /deck/f/size_of {"other":"g"}"#),
    ] {
        assert_eq!(site.answer(&read), (200, json!(3)), "{}", read.target);
    }
    let mut stream = open(site, request(Some("ann"), "GET /deck/h/size"));
    assert_eq!(next_event(&mut stream), ("reply".into(), json!(3)));
    stream
}

const READ_KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

#[test]
fn a_strict_read_of_an_absent_actor_stores_nothing_and_starts_no_timer() {
    let site = start(TypedApi::strict);
    let mut stream = read_absent_decks(&site);
    // A timer of a read would be due before this one.
    create(&site, "later");
    assert_eq!(decks(&site), json!(["later"]));
    assert_eq!(site.wallets(), ["later"]);

    // A write runs `init` again, and the follower sees that write.
    create(&site, "h");
    assert_eq!(next_event(&mut stream), ("reply".into(), json!(4)));
    assert_eq!(site.ask("GET /deck/a/size_of?other=h"), (200, json!(4)));
}

#[test]
fn a_strict_read_does_not_bring_a_deleted_actor_back() {
    let site = start(TypedApi::strict);
    for key in READ_KEYS {
        create(&site, key);
        assert_eq!(site.ask(&format!("DELETE /deck/{key}")).0, 204);
    }
    let _stream = read_absent_decks(&site);
    create(&site, "later");
    assert_eq!(decks(&site), json!(["later"]));
    assert_eq!(READ_KEYS.map(|key| site.cents(key)), [Some(1_000); 8]);
}

#[test]
fn without_strict_mode_a_read_creates_its_actor_and_starts_its_timer() {
    let site = start(|api| api);
    read_absent_decks(&site);
    assert_eq!(decks(&site), json!(READ_KEYS));
    wait_until("each timer has fired", || site.wallets() == READ_KEYS);
}
