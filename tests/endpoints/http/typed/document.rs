//! The OpenAPI document of a typed API. `tests/system/processes/endpoints/notes.rs` gives one to a
//! client generator and to a fuzzer.

use serde_json::json;

use super::*;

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
    assert_eq!(schema(&deposit["responses"]["200"])["format"], "uint64");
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

    // A query cannot have the list `years`.
    let parameters = operation("wallet/{key}/balance", "get")["parameters"].as_array();
    let names = parameters.expect("a list").iter().map(|it| &it["name"]);
    assert_eq!(Vec::from_iter(names), ["key", "unit"]);

    let take = operation("account/{key}/take", "post");
    assert_eq!(
        resolved(document, &schema(&take["requestBody"]))["required"],
        json!(["amount"])
    );
    let build = operation("door/{key}/build", "post");
    assert_eq!(schema(&build["requestBody"]), json!({ "type": "object" }));
}
