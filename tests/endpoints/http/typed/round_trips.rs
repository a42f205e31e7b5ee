//! Values that are serialized again or read by other code: in a crash file, by a newer release, in
//! a state, and on the paths whose round trip a debug build checks.

use std::fs;
use std::time::Duration;

use serde_json::json;
use statekeeper::{Answer, CallError, CallFilter, GenServer, ReplyTo};

use super::table::present;
use super::*;
use crate::actors::{Res, number_of, owner, steady};

const WARNING: &str = "is read back as another value";

#[derive(Default, Serialize, Deserialize)]
struct Profile(Option<String>);

#[derive(Serialize, Deserialize)]
struct LossyReply(#[serde(deserialize_with = "present")] Option<Option<String>>);

#[derive(Serialize, Deserialize)]
struct LossyEvent(#[serde(deserialize_with = "present")] Option<Option<String>>);

#[statekeeper::actor(name = "profile", event = LossyEvent)]
impl Profile {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    /// `None` is read back as `Some(None)`.
    #[public]
    fn edit(
        &mut self,
        #[serde(default, deserialize_with = "present")] city: Option<Option<String>>,
    ) {
        self.0 = city.unwrap_or(self.0.take());
    }

    #[public]
    fn age(&self, years: Option<u8>) -> LossyReply {
        LossyReply(years.map(|years| Some(years.to_string())))
    }

    fn announce(&mut self, cx: &Context<Self>, years: Option<u8>) -> Result<(), BoxError> {
        cx.emit(&LossyEvent(years.map(|years| Some(years.to_string()))))?;
        Ok(())
    }

    fn edit_later(&mut self, cx: &Context<Self>, city: Option<String>) -> Result<(), CallError> {
        let edit = cx.me().edit(city.map(Some));
        cx.timer("edit").after(Duration::from_secs(3_600), edit)
    }

    #[public]
    fn sign_in(&mut self, password: String) {
        assert!(password.is_empty(), "on purpose");
    }

    fn redact(_: Option<&mut Self>, call: &mut ProfileCall) {
        if let ProfileCall::SignIn { password } = call {
            *password = "(removed)".to_owned();
        }
    }
}

fn profiles(builder: NodeBuilder) -> Site {
    let api = TypedApi::new("/actors")
        .expose::<Profile>()
        .lenient()
        .allow_all();
    Site::with(builder.register(Profile::actor()), api, |_, router| router)
}

/// Checks that only a value that changes causes a warning, and only once. `call` gets whether its
/// value shall survive, and returns whether it has succeeded.
#[track_caller]
fn warns_once(log: &Log, type_name: &str, call: impl AsyncFn(ProfileClient, bool) -> bool) {
    let site = profiles(Node::builder("solo").no_disk());
    for (key, survives, count) in [("a", true, 0), ("a", false, 1), ("b", false, 1)] {
        assert!(
            site.runtime
                .block_on(call(site.node.actor::<Profile>(key), survives))
        );
        let lines = log.lines_with(WARNING);
        assert_eq!(lines.len(), count, "{lines:?}");
        assert!(
            lines.iter().all(|line| line.contains(type_name)),
            "{lines:?}"
        );
    }
}

#[test]
fn a_debug_build_warns_once_of_a_call_from_rust_that_changes() {
    with_warnings(|log| {
        warns_once(log, "ProfileCall", async |profile, survives| {
            profile.edit(survives.then_some(None)).await.is_ok()
        });
    });
}

#[test]
fn a_debug_build_warns_once_of_a_reply_that_changes() {
    with_warnings(|log| {
        warns_once(log, "LossyReply", async |profile, survives| {
            profile.age(survives.then_some(1)).await.is_ok()
        });
    });
}

#[test]
fn a_debug_build_refuses_an_event_that_changes() {
    let site = profiles(Node::builder("solo").no_disk());
    let profile = site.node.actor::<Profile>("a");
    let announce = |age| site.runtime.block_on(profile.announce(age).into_future());
    assert!(announce(Some(1)).is_ok());
    let error = announce(None).expect_err("the event would change");
    assert!(
        error.to_string().contains("is read back as another value"),
        "{error}"
    );
}

#[test]
fn a_debug_build_warns_once_of_the_call_of_a_timer_that_changes() {
    with_warnings(|log| {
        warns_once(log, "ProfileCall", async |profile, survives| {
            profile.edit_later(survives.then(String::new)).await.is_ok()
        });
    });
}

#[test]
fn a_typed_http_call_makes_no_round_trip_and_causes_no_warning() {
    with_warnings(|log| {
        let site = profiles(Node::builder("solo").no_disk());
        for line in ["POST /profile/a/edit {}", "POST /profile/a/age {}"] {
            assert_eq!(site.ask(line), (200, json!(null)));
            let with_key = request(None, line).header("idempotency-key", line);
            assert_eq!(site.answer(&with_key), (200, json!(null)));
        }
        let mut stream = open(&site, request(None, "GET /profile/a/age"));
        assert_eq!(next_event(&mut stream).0, "reply");
        assert_eq!(log.lines_with(WARNING), [""; 0]);
    });
}

#[test]
fn redact_removes_the_secret_of_an_http_call_from_its_crash_file() -> Res {
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data");
    let mut config = Config::new("solo");
    config.data = Some(data.clone());
    config.crash_files = true;
    let site = profiles(Node::builder(config).disk());
    // `redact` cannot see the unknown argument, so the file must not have it either.
    let line = r#"POST /profile/a/sign_in {"password":"swordfish","again":"swordfish"}"#;
    problem(site.ask(line), (500, "crashed", "not_done"));
    let text = wait_for("the crash file is written", || {
        let file = fs::read_dir(data.join("crashes")).ok()?.next()?.ok()?;
        let bytes = fs::read(file.path()).ok()?;
        (!bytes.is_empty()).then(|| String::from_utf8_lossy(&bytes).into_owned())
    });
    assert!(
        text.contains("(removed)") && !text.contains("swordfish"),
        "{text}"
    );
    Ok(())
}

struct OldTill;

#[derive(Serialize, Deserialize)]
enum OldTillCall {
    Pay { cents: u64, to: ReplyTo<u64> },
}

impl GenServer for OldTill {
    const NAME: &'static str = "till";
    type State = u64;
    type Call = OldTillCall;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: OldTillCall,
        sum: &mut u64,
    ) -> Res<Answer> {
        let OldTillCall::Pay { cents, to } = call;
        *sum += cents;
        to.reply(sum)
    }
}

impl HasInterface for OldTill {
    fn interface() -> Interface {
        Interface::new("").method(PublicMethod::<u64>::write("pay"))
    }
}

/// The next release has one more argument, and only its small values are public.
struct NewTill;

#[derive(Serialize, Deserialize)]
enum NewTillCall {
    Pay {
        cents: u64,
        bonus: Option<u64>,
        to: ReplyTo<u64>,
    },
}

impl GenServer for NewTill {
    const NAME: &'static str = "till";
    const PUBLIC_CALLS: CallFilter<NewTillCall> =
        CallFilter::only(|NewTillCall::Pay { bonus, .. }| *bonus <= Some(10));
    type State = u64;
    type Call = NewTillCall;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: NewTillCall,
        sum: &mut u64,
    ) -> Res<Answer> {
        let NewTillCall::Pay { cents, bonus, to } = call;
        *sum += cents + bonus.unwrap_or(0);
        to.reply(sum)
    }
}

#[test]
fn a_lenient_api_passes_an_unknown_argument_to_the_filter_of_the_owner() {
    let sites = ThreeSites::start(
        |config| match number_of(&config.name) {
            0 => steady(config).register(OldTill),
            _ => steady(config).register(NewTill),
        },
        |node| match node {
            0 => TypedApi::new("/actors").expose::<OldTill>().lenient(),
            _ => TypedApi::new("/actors"),
        },
    );
    // The first call makes a new node the owner. The filter does not apply to calls from Rust.
    let till = sites.cluster.node(1).actor::<NewTill>("a");
    let first = till.call(|to| NewTillCall::Pay {
        cents: 0,
        bonus: Some(100),
        to,
    });
    assert_eq!(sites.runtime.block_on(first), Ok(100));

    let pay = |bonus: u64| {
        sites.ask(
            0,
            &format!(r#"POST /till/a/pay {{"cents":1,"bonus":{bonus}}}"#),
        )
    };
    assert_eq!(pay(10), (200, json!(111)));
    let (_, refused) = pay(11);
    assert_eq!(refused["outcome"], "not_done", "{refused}");
    assert_eq!(pay(2), (200, json!(114)));
}

/// A free seat is serialized as null.
#[derive(Serialize, Deserialize)]
struct Seat(Option<String>);

#[derive(Serialize, Deserialize)]
enum SeatError {
    Missing,
    Exists,
}

#[statekeeper::actor(name = "seat", missing = SeatError::Missing)]
impl Seat {
    #[public]
    #[create(exists = SeatError::Exists)]
    fn install(guest: Option<String>) -> Self {
        Self(guest)
    }

    #[public]
    fn vacate(&mut self) {
        self.0 = None;
    }

    #[public]
    fn is_free(&self) -> bool {
        self.0.is_none()
    }
}

#[test]
fn a_created_state_that_is_serialized_as_null_exists_also_after_a_failover() {
    let sites = ThreeSites::start(
        |config| steady(config).register(Seat::actor()),
        |_| TypedApi::new("/actors").expose::<Seat>(),
    );
    for line in [
        "POST /seat/new/install {}",
        r#"POST /seat/used/install {"guest":"ann"}"#,
        "POST /seat/used/vacate {}",
    ] {
        assert_eq!(sites.ask(2, line), (200, json!(null)), "{line}");
    }
    // An actor may remember a refusal under its key, which must not create the seat.
    let refused = request(None, "POST /seat/none/vacate {}").header("idempotency-key", "7");
    assert_eq!(
        refused.send(sites.addrs[2]).expect("a response").status,
        409
    );
    let check = || {
        for key in ["new", "used"] {
            assert_eq!(
                sites.ask(0, &format!("GET /seat/{key}/is_free")),
                (200, json!(true))
            );
            let (_, again) = sites.ask(1, &format!("POST /seat/{key}/install {{}}"));
            assert_eq!(again["refusal"], "Exists");
        }
        assert_eq!(
            sites.ask(0, "GET /seat/none/is_free").1["refusal"],
            "Missing"
        );
    };
    check();
    let first_owner = owner::<SeatActor>(&sites.cluster, "new");
    assert_eq!(sites.runtime.block_on(first_owner), Some(2));
    sites.lose(2);
    check();
}
