//! A query is read as forms and common clients write it, or refused with its cause.

use serde_json::json;

use super::*;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct Shop;

#[derive(Serialize, Deserialize, JsonSchema)]
struct Paging {
    #[serde(alias = "size")]
    limit: u32,
    name: Option<String>,
    reverse: Option<bool>,
    #[serde(skip_serializing)]
    cursor: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum IdOrName {
    Id(u64),
    Name(String),
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Visitor {
    agent: String,
    /// This type has errors of its own.
    ip: Option<std::net::IpAddr>,
    zone: Option<String>,
    days: Option<Vec<u8>>,
}

/// Each method replies with the arguments that it has got, without the absent ones.
#[statekeeper::actor(name = "shop", openapi)]
impl Shop {
    #[public]
    fn search(
        &self,
        max_price: Option<u32>,
        text: Option<String>,
        used: Option<bool>,
        tags: Option<Vec<String>>,
        sizes: Option<Vec<u8>>,
        filter: Option<BTreeMap<String, u8>>,
    ) -> Value {
        without_nulls(json!({
            "max_price": max_price, "text": text, "used": used,
            "tags": tags, "sizes": sizes, "filter": filter,
        }))
    }

    #[public]
    fn order(&self, text: String, count: u8, #[serde(default)] discount: u8) -> Value {
        json!({ "text": text, "count": count, "discount": discount })
    }

    #[public]
    fn page(&self, #[serde(flatten)] paging: Paging) -> Value {
        let mut arguments = json!(paging);
        arguments["cursor"] = json!(paging.cursor);
        without_nulls(arguments)
    }

    #[public]
    fn list(&self, #[serde(flatten)] paging: Option<Paging>) -> Value {
        paging.map_or(json!({}), |paging| self.page(paging))
    }

    #[public]
    fn visits(&self, #[serde(flatten)] visitor: Visitor) -> Value {
        without_nulls(json!(visitor))
    }

    #[public]
    fn page_of_visits(
        &self,
        #[serde(flatten)] paging: Paging,
        #[serde(flatten)] visitor: Visitor,
    ) -> Value {
        let (mut arguments, visits) = (self.page(paging), self.visits(visitor));
        for (name, value) in visits.as_object().expect("an object") {
            arguments[name] = value.clone();
        }
        arguments
    }

    #[public]
    fn find(&self, item: IdOrName) -> Value {
        json!({ "item": item })
    }
}

fn without_nulls(mut object: Value) -> Value {
    let fields = object.as_object_mut().expect("an object");
    fields.retain(|_, value| !value.is_null());
    object
}

fn start() -> Site {
    start_with(|api| api)
}

fn start_with(mode: fn(TypedApi) -> TypedApi) -> Site {
    let api = mode(TypedApi::new("/actors")).expose::<Shop>().allow_all();
    Site::with(
        Node::builder("solo").no_disk().register(Shop::actor()),
        api,
        |_, router| router,
    )
}

/// Checks that each query gives its method these arguments, as a `POST` of them does.
#[track_caller]
fn assert_read_as(cases: &[(&str, &str)]) {
    let site = start();
    for (target, body) in cases {
        let (method, _) = target.split_once('?').expect("a query");
        let arguments: Value = body.parse().expect("JSON");
        let get = format!("GET /shop/a/{target}");
        for line in [&format!("POST /shop/a/{method} {body}"), &get] {
            assert_eq!(site.ask(line), (200, arguments.clone()), "{line}");
        }
        let mut stream = open(&site, request(None, &get));
        assert_eq!(
            next_event(&mut stream),
            ("reply".into(), arguments),
            "{get}"
        );
    }
}

/// Checks that each request is refused, and that the reason names this argument.
#[track_caller]
fn assert_refused(cases: &[(&str, &str)]) {
    let site = start();
    for (line, argument) in cases {
        let answer = site.ask(line);
        assert_eq!(answer.0, 422, "{line}: {}", answer.1);
        let detail = problem(answer, (422, "bad_call", "not_done"));
        assert!(detail.contains(argument), "{line}: {detail}");
        assert_eq!(open(&site, request(None, line)).status, 422, "{line}");
    }
}

#[test]
fn a_flattened_struct_takes_a_long_list_of_numbers_with_leading_zeros() {
    let query = format!("visits?agent=a{}", "&days=05".repeat(200));
    let body = json!({ "agent": "a", "days": vec![5; 200] });
    assert_read_as(&[(&query, &body.to_string())]);
}

#[test]
fn digits_are_a_number_only_for_a_type_that_asks_for_one() {
    assert_read_as(&[
        (
            "search?text=007&max_price=007",
            r#"{"text":"007","max_price":7}"#,
        ),
        (
            "search?tags=007&sizes=007",
            r#"{"tags":["007"],"sizes":[7]}"#,
        ),
        (
            "visits?agent=007&zone=1.50",
            r#"{"agent":"007","zone":"1.50"}"#,
        ),
    ]);
}

#[test]
fn a_query_that_is_not_utf_8_is_refused() {
    let answer = start().ask("GET /shop/a/search?text=b%FCcher");
    let detail = problem(answer, (400, "bad_request", "not_done"));
    assert!(detail.contains("UTF-8"), "{detail}");
    assert_read_as(&[("search?text=%EF%BF%BD", r#"{"text":"\ufffd"}"#)]);
}

#[test]
fn an_empty_parameter_is_absent_unless_it_is_a_string() {
    assert_read_as(&[
        ("search?max_price=&used=&tags=", "{}"),
        ("visits?agent=&ip=&zone=", r#"{"agent":"","zone":""}"#),
        ("search?max_price=&text=", r#"{"text":""}"#),
        (
            "order?text=&count=1&discount=",
            r#"{"text":"","count":1,"discount":0}"#,
        ),
    ]);
    assert_refused(&[("GET /shop/a/order?text=a&count=", "count")]);
}

#[test]
fn a_boolean_has_the_spellings_of_forms_and_a_string_keeps_its_own() {
    assert_read_as(&[
        ("search?used=on&text=on", r#"{"used":true,"text":"on"}"#),
        ("search?used=1&text=01", r#"{"used":true,"text":"01"}"#),
        (
            "search?used=true&text=null",
            r#"{"used":true,"text":"null"}"#,
        ),
        (
            "search?used=off&text=a+%22",
            r#"{"used":false,"text":"a \""}"#,
        ),
        ("search?used=0", r#"{"used":false}"#),
    ]);
    assert_refused(&[
        ("GET /shop/a/search?used=2", "used"),
        (r#"POST /shop/a/search {"used":"on"}"#, "used"),
    ]);
}

#[test]
fn a_list_is_read_as_common_clients_write_it() {
    let both = r#"{"tags":["b","a"]}"#;
    assert_read_as(&[
        ("search?tags=a", r#"{"tags":["a"]}"#),
        ("search?tags[]=a", r#"{"tags":["a"]}"#),
        ("search?tags[0]=a", r#"{"tags":["a"]}"#),
        ("search?tags=b&tags=a", both),
        ("search?tags[]=b&tags[]=a", both),
        ("search?tags%5B%5D=b&tags%5B%5D=a", both),
        ("search?tags[0]=b&tags[1]=a", both),
        (
            "search?sizes=2&tags=1&sizes=2",
            r#"{"sizes":[2,2],"tags":["1"]}"#,
        ),
    ]);
}

#[test]
fn flattened_arguments_are_those_of_a_post_and_untagged_ones_are_refused() {
    assert_read_as(&[
        ("page?limit=10", r#"{"limit":10}"#),
        ("page?name=10&limit=10", r#"{"name":"10","limit":10}"#),
        ("page?limit=1&reverse=on", r#"{"limit":1,"reverse":true}"#),
        ("list?", "{}"),
        ("list?limit=10", r#"{"limit":10}"#),
        ("list?name=10&limit=10", r#"{"name":"10","limit":10}"#),
        ("visits?agent=7&days=7", r#"{"agent":"7","days":[7]}"#),
        (
            "page_of_visits?agent=1&limit=1&days=1&cursor=1",
            r#"{"agent":"1","limit":1,"days":[1],"cursor":"1"}"#,
        ),
    ]);
    assert_refused(&[
        ("GET /shop/a/page?limit=ten", "an integer"),
        // These would be None, and the name "10".
        ("GET /shop/a/list?limit=ten", "does not fit"),
        ("GET /shop/a/find?item=10", "needs a POST"),
    ]);
}

#[test]
fn the_document_has_only_the_parameters_that_a_query_can_carry() {
    let document = TypedApi::new("").expose::<Shop>().openapi();
    let parameters = |method: &str| {
        let get = document["paths"][format!("/shop/{{key}}/{method}")].get("get")?;
        let all = get["parameters"].as_array().expect("parameters").iter();
        let in_query = all.filter(|parameter| parameter["in"] == "query");
        let mut names: Vec<_> = in_query
            .filter_map(|parameter| parameter["name"].as_str())
            .collect();
        names.sort_unstable();
        Some(names.join(" "))
    };
    for (method, names) in [
        ("search", Some("max_price sizes tags text used")),
        ("order", Some("count discount text")),
        ("visits", Some("agent days ip zone")),
        ("find", None),
    ] {
        assert_eq!(parameters(method).as_deref(), names, "{method}");
    }
}

#[test]
fn a_known_argument_in_another_form_or_spelling_is_refused() {
    assert_refused(&[
        ("GET /shop/a/search?max_price=1&max_price=2", "max_price"),
        ("GET /shop/a/search?text=a&text=b", "text"),
        ("GET /shop/a/search?filter[x]=1", "filter"),
        ("GET /shop/a/search?filter.x=1", "filter"),
        ("GET /shop/a/search?maxPrice=1", "maxPrice"),
        ("POST /shop/a/search?max_price=1 {}", "max_price"),
    ]);
}

#[test]
fn a_lenient_api_ignores_unknown_parameters() {
    let site = start_with(TypedApi::lenient);
    for (line, arguments) in [
        (
            "GET /shop/a/search?utm_source=a&max_price=1",
            json!({ "max_price": 1 }),
        ),
        ("GET /shop/a/search?_=1&_=2&other[x]=1&more.x=", json!({})),
        ("GET /shop/a/page?limit=1&_=2", json!({ "limit": 1 })),
    ] {
        assert_eq!(site.ask(line), (200, arguments), "{line}");
    }
}
