//! The TypeScript client: deno checks its types, and runs the tests of `typescript_test.ts`.

use std::fs;
use std::time::Duration;

use statekeeper_harness::has;
use statekeeper_harness::sandbox::{Sandbox, run};

use super::table::Mirror;
use super::*;

/// The strictest options that projects commonly have, and the libraries of a browser.
const CONFIG: &str = r#"{"compilerOptions": {
    "lib": ["es2022", "dom", "dom.iterable", "deno.ns"],
    "exactOptionalPropertyTypes": true, "noUncheckedIndexedAccess": true, "noUnusedLocals": true,
    "noUnusedParameters": true, "noImplicitReturns": true, "erasableSyntaxOnly": true
}}"#;

/// Ends a comment: */ and goes on.
///
/// It has `backticks`, ${dollars}, a "quote" and a \ too.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "string")]
struct Odd {
    /// A glob: **/*.rs
    #[serde(rename = "a \"b\"\n\\")]
    quoted: u8,
    #[serde(rename = "__proto__")]
    proto: Option<Box<Odd>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "1 größe/~")]
enum Size {
    #[serde(rename = "it's \"big\"")]
    Big,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "1 grüße/~")]
struct Greeting(Vec<Greeting>);

/// Has the name of a global type.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Promise {
    size: Size,
    greeting: Option<Greeting>,
}

/// Its methods have the names of keywords */ and of members of all objects.
#[statekeeper::actor(name = "odd-one", openapi)]
impl Odd {
    #[public]
    fn constructor(&self, r#in: Promise) -> Promise {
        r#in
    }

    /// */
    #[public]
    fn r#typeof(&mut self, größe: u8) -> u8 {
        self.quoted = größe;
        größe
    }

    #[public]
    fn r#try(&self, key: String) -> String {
        key
    }
}

async fn authorize(access: Access) -> Result<Grant, Denial> {
    let grant = Grant::to(user_of(&access)?);
    match access.key() {
        Some("secret") => Err(Denial::Forbidden),
        Some("brief") => Ok(grant.expires_in(Duration::from_millis(200))),
        _ => Ok(grant),
    }
}

#[test]
#[ignore = "slow"]
fn the_client_passes_the_type_checker_and_its_tests() {
    if !has("deno") {
        return;
    }
    let api = everything().expose::<Mirror>().expose::<Odd>();
    let api = api.expose_state::<Odd>().authorize(authorize);
    let sandbox = Sandbox::new();
    for (name, text) in [
        ("api.ts", &*api.typescript()),
        ("deno.json", CONFIG),
        ("client_test.ts", include_str!("typescript_test.ts")),
    ] {
        fs::write(sandbox.path(name), text).expect("a file");
    }
    let builder = Node::builder("solo").no_disk().register(Mirror::actor());
    let site = Site::with(builder.register(Odd::actor()), api, |_, router| router);
    let mut command = sandbox.command("deno");
    command.args(["test", &format!("--allow-net={}", site.addr)]);
    command.args([
        "client_test.ts",
        "--",
        &format!("http://{}/actors", site.addr),
    ]);
    command
        .env("DENO_NO_UPDATE_CHECK", "1")
        .env("NO_COLOR", "1");
    command.current_dir(sandbox.path(""));
    let ended = run(command, "");
    assert_eq!(ended.code, Some(0), "{}\n{}", ended.stdout, ended.stderr);
}
