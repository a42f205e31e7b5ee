//! The OpenAPI document of a typed API. `tests/system/processes/endpoints/notes.rs` gives one to a
//! client generator and to a fuzzer.

use std::fs;

use serde_json::json;
use statekeeper_harness::has;
use statekeeper_harness::sandbox::{Sandbox, run};

use super::*;
use crate::actors::own_process::{Log, alone};

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Order {
    #[serde(default)]
    items: u32,
    #[serde(skip_deserializing)]
    size: usize,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Stage {
    Open,
    #[serde(skip_deserializing)]
    Paid,
}

/// Its name ends with a number, but does not clash.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Order2 {
    Split {
        rest: Vec<Order2>,
        prices: BTreeMap<String, u8>,
    },
    Edited {
        #[serde(flatten)]
        edit: Option<table::Internal>,
        by: String,
    },
    Whole {
        #[serde(default = "no_prices")]
        prices: Option<BTreeMap<String, u8>>,
    },
}

fn no_prices() -> Option<BTreeMap<String, u8>> {
    Some(BTreeMap::new())
}

#[statekeeper::actor(name = "order", openapi)]
impl Order {
    #[public]
    fn item_count(&mut self, stage: Option<Stage>) -> Stage {
        stage.unwrap_or(Stage::Paid)
    }

    #[public]
    fn item_count_2(&mut self, order: Order2) -> Order2 {
        order
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tree")]
struct OrderItem(u8);

#[statekeeper::actor(name = "order_item", openapi)]
impl OrderItem {
    #[public]
    fn count(&mut self) {}
}

/// The document of the table of serde's attributes, of a type without schemas, and of types whose
/// names clash.
fn varied_document() -> Value {
    let api = table::api().expose::<Door>().expose_state::<Door>();
    let api = api.expose::<Order>().expose_state::<Order>();
    api.expose::<OrderItem>()
        .expose_state::<OrderItem>()
        .openapi()
}

/// The schema that a reference names.
fn resolved<'a>(document: &'a Value, schema: &Value) -> &'a Value {
    let reference = schema["$ref"].as_str().expect("a reference");
    document.pointer(&reference[1..]).expect("a named schema")
}

#[test]
fn it_has_the_exposed_operations_and_no_others() {
    let document = everything().openapi();
    let paths = document["paths"].as_object().expect("paths");
    let operations = paths.iter().flat_map(|(path, item)| {
        let operations = item.as_object().into_iter().flatten();
        operations.map(move |(verb, it)| format!("{verb} {path} {}", it["operationId"]))
    });
    let expected = r#"
        post /actors/account/{key}/take "account_take"
        post /actors/door/{key}/build "door_build"
        get /actors/door/{key}/fits "query_door_fits"
        post /actors/door/{key}/fits "door_fits"
        get /actors/wallet "list_wallet"
        delete /actors/wallet/{key} "delete_wallet"
        get /actors/wallet/{key} "get_wallet"
        get /actors/wallet/{key}/-/changes "follow_wallet"
        get /actors/wallet/{key}/-/events "events_of_wallet"
        get /actors/wallet/{key}/-/history "history_of_wallet"
        get /actors/wallet/{key}/balance "query_wallet_balance"
        post /actors/wallet/{key}/balance "wallet_balance"
        get /actors/wallet/{key}/caller "query_wallet_caller"
        post /actors/wallet/{key}/caller "wallet_caller"
        post /actors/wallet/{key}/deposit "wallet_deposit"
        post /actors/wallet/{key}/echo "wallet_echo"
        get /actors/wallet/{key}/events "query_wallet_events"
        post /actors/wallet/{key}/events "wallet_events"
        post /actors/wallet/{key}/fail "wallet_fail"
        post /actors/wallet/{key}/withdraw "wallet_withdraw""#;
    assert_eq!(
        Vec::from_iter(operations),
        Vec::from_iter(expected.lines().skip(1).map(str::trim))
    );
    let text = document.to_string().to_lowercase();
    for word in ["player", "reward", "mint", "token", "servers"] {
        assert!(!text.contains(word), "{word}");
    }
    let only_methods = TypedApi::new("").expose::<Wallet>().openapi().to_string();
    assert!(!only_methods.contains("by_year") && !only_methods.contains("Deposited"));
}

#[test]
fn it_has_the_schemas_and_the_comments_of_the_types() {
    let title = |it: &mut Value| it["info"]["title"] = "Bank".into();
    let document = &everything().amend_openapi(title).openapi();
    assert_eq!(document["info"]["title"], "Bank");
    assert_eq!(
        document["tags"][2],
        json!({ "name": "wallet", "description": "Holds money." })
    );
    let operation = |path: &str, verb| &document["paths"][format!("/actors/{path}")][verb];
    let schema = |of: &Value| {
        let content = of["content"].as_object().expect("a content");
        content.values().next().expect("a type")["schema"].clone()
    };

    let deposit = operation("wallet/{key}/deposit", "post");
    assert_eq!(deposit["summary"], "Adds money.");
    assert_eq!(deposit["description"], "It returns the balance.");
    assert_eq!(schema(&deposit["responses"]["200"])["format"], "int64");
    let arguments = resolved(document, &schema(&deposit["requestBody"]));
    assert_eq!(arguments["required"], json!(["cents"]));
    assert_eq!(
        arguments["properties"]["cents"]["description"],
        "The amount."
    );
    assert_eq!(arguments["properties"]["in_year"]["maximum"], 3000);

    let withdraw = operation("wallet/{key}/withdraw", "post");
    let arguments = resolved(document, &schema(&withdraw["requestBody"]));
    assert!(
        arguments["properties"]["withStatus"].is_object(),
        "{arguments}"
    );
    let fields = &resolved(document, &schema(&withdraw["responses"]["4XX"]))["properties"];
    let refusal = resolved(document, &fields["refusal"]["anyOf"][0]);
    assert_eq!(refusal["description"], "Why a wallet refuses.");
    let variant = "#/components/schemas/WalletErrorTooPoor";
    assert_eq!(refusal["oneOf"][0]["$ref"], variant);
    assert!(fields["outcome"].is_object());

    let state = resolved(
        document,
        &schema(&operation("wallet/{key}", "get")["responses"]["200"]),
    );
    assert_eq!(state["properties"]["cents"]["description"], "The balance.");
    let page = schema(&operation("wallet/{key}/-/history", "get")["responses"]["200"]);
    let entry = resolved(
        document,
        &resolved(document, &page)["properties"]["events"]["items"],
    );
    assert!(resolved(document, &entry["properties"]["event"])["properties"]["by"].is_object());

    let parameters = operation("wallet/{key}/balance", "get")["parameters"].as_array();
    let names = parameters.expect("a list").iter().map(|it| &it["name"]);
    assert_eq!(Vec::from_iter(names), ["key", "unit", "years"]);

    let take = operation("account/{key}/take", "post");
    assert_eq!(
        resolved(document, &schema(&take["requestBody"]))["required"],
        json!(["amount"])
    );
    let build = operation("door/{key}/build", "post");
    assert_eq!(schema(&build["requestBody"]), json!({ "type": "object" }));
}

#[test]
fn integers_have_a_format_that_keeps_their_bits() {
    let schemas = &varied_document()["components"]["schemas"];
    let fields = &schemas["Order"]["properties"];
    assert_eq!(fields["items"]["format"], "int64");
    assert_eq!(fields["items"]["maximum"], u32::MAX);
    assert_eq!(fields["size"]["format"], "int64");
    assert!(!schemas.to_string().contains("uint64"));
}

#[test]
fn a_response_has_what_its_type_serializes() {
    let schemas = &varied_document()["components"]["schemas"];
    assert_eq!(schemas["Order"]["required"], json!(["items", "size"]));
    let always = json!(["title", "status", "code", "detail", "outcome"]);
    assert_eq!(schemas["ReflectionProblem"]["required"], always);
}

#[test]
fn a_type_of_requests_and_responses_has_one_schema_for_both() {
    let schemas = &varied_document()["components"]["schemas"];
    assert_eq!(schemas["Skips"]["properties"]["id"]["readOnly"], true);
    assert_eq!(schemas["Skips"]["properties"]["pin"]["writeOnly"], true);
    assert_eq!(schemas["Renamed"]["required"], json!(["lastName"]));
    assert_eq!(schemas["Stage"]["enum"], json!(["Open", "Paid"]));
    assert_eq!(schemas["Doubled"]["anyOf"][1]["maximum"], u32::MAX);
}

#[test]
fn a_repeated_operation_id_gets_a_number_that_is_free() {
    let paths = &varied_document()["paths"];
    let id = |path| &paths[format!("/actors/{path}")]["post"]["operationId"];
    assert_eq!(id("order/{key}/item_count"), "order_item_count");
    assert_eq!(id("order/{key}/item_count_2"), "order_item_count_2");
    assert_eq!(id("order_item/{key}/count"), "order_item_count_3");
}

#[test]
fn a_method_keeps_its_arguments_if_their_schema_name_is_taken() {
    let post = &varied_document()["paths"]["/actors/order_item/{key}/count"]["post"];
    let body = &post["requestBody"]["content"]["application/json"];
    assert_eq!(body["schema"], json!({ "type": "object" }));
}

#[test]
fn each_clash_of_names_is_reported() {
    alone(async {
        let log = Log::default();
        let writer = log.clone();
        tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .init();
        varied_document();
        let warnings = log.lines_with("WARN");
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings[0].contains("`order_item.count`"), "{warnings:?}");
        assert!(warnings[1].contains("`order_item_count_3`"), "{warnings:?}");
        assert!(warnings[2].contains("`Tree2`"), "{warnings:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_generated_client_has_every_type_and_keeps_its_values() {
    if !has("openapi-python-client") {
        return;
    }
    let sandbox = Sandbox::new();
    for (name, text) in [
        ("openapi.json", &*varied_document().to_string()),
        ("config.json", r#"{"post_hooks": []}"#),
        ("client.py", include_str!("table_client.py")),
    ] {
        fs::write(sandbox.path(name), text).expect("a file");
    }
    // The generator warns of each model or endpoint that it drops. Its Python has the dependencies
    // of the client.
    let script = r#"
        openapi-python-client generate --path openapi.json --config config.json --meta none \
            --output-path table_api --fail-on-warning
        "$(dirname "$(realpath "$(command -v openapi-python-client)")")/python3" client.py"#;
    let mut command = sandbox.command("sh");
    command.args(["-ec", script]).current_dir(sandbox.path(""));
    let ended = run(command, "");
    assert_eq!(ended.code, Some(0), "{}\n{}", ended.stdout, ended.stderr);
}
