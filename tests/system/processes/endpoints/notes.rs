//! The typed API of the example `notes` on three nodes: in a browser, through a generated client,
//! and under a fuzzer.
//!
//! The client must pass mypy, and calls each method. The seeded requests of the fuzzer,
//! schemathesis, must get no status 500, and no response that contradicts the document. It does not
//! open the two streams.

use std::fs;
use std::path::Path;

use serde_json::json;
use statekeeper_harness::browser::Browser;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::has;
use statekeeper_harness::http::{Request, http_addr, sample, with_http};
use statekeeper_harness::process::Res;
use statekeeper_harness::programs::notes;
use statekeeper_harness::sandbox::{Sandbox, run};
use tokio::runtime::Runtime;

use super::balancers::{Balancer, Kind, upstreams};

fn start() -> Cluster {
    let cluster = Cluster::empty(Sandbox::new());
    let spec = |name| {
        cluster
            .spec(name)
            .program(notes())
            .option("--connect", "a,b,c")
    };
    cluster.add_all(["a", "b", "c"].map(|name| with_http(&cluster.sandbox, spec(name))));
    cluster.wait_serving();
    cluster
}

fn url(sandbox: &Sandbox, node: &str) -> String {
    format!("http://{}", http_addr(sandbox, node))
}

/// Signs in at the node `a`. Returns the status, and the session's cookie.
fn sign_in(sandbox: &Sandbox, form: &str) -> (u16, String) {
    let request = Request::new("POST /sign-in").json(form);
    let request = request.header("content-type", "application/x-www-form-urlencoded");
    let response = request.send(http_addr(sandbox, "a")).expect("a response");
    let cookie = response.header("set-cookie").unwrap_or_default();
    (
        response.status,
        cookie.split(';').next().unwrap_or_default().to_owned(),
    )
}

/// Runs a program in the sandbox, and returns its output. It must succeed.
#[track_caller]
fn succeed(sandbox: &Sandbox, program: impl AsRef<Path>, arguments: &[&str]) -> String {
    let mut command = sandbox.command(program);
    command.args(arguments).current_dir(sandbox.path(""));
    let ended = run(command, "");
    assert_eq!(ended.code, Some(0), "{}\n{}", ended.stdout, ended.stderr);
    ended.stdout
}

/// Writes the document to `openapi.json`.
fn write_document(sandbox: &Sandbox) {
    let document = succeed(sandbox, notes(), &["--print-openapi"]);
    fs::write(sandbox.path("openapi.json"), document).expect("a file");
}

#[test]
fn a_program_prints_its_document_without_starting_a_node() {
    let sandbox = Sandbox::new();
    let document = succeed(&sandbox, notes(), &["--print-openapi"]);
    let document: serde_json::Value = serde_json::from_str(&document).expect("JSON");
    assert_eq!(document["info"]["title"], "Notes");
    assert_eq!(
        fs::read_dir(sandbox.path("run"))
            .expect("a directory")
            .count(),
        0
    );
    let demo = sandbox.run(&["--print-openapi"], "");
    demo.assert_stderr(1, "App::routes_with_api");
}

/// Opens the page of that node in a browser of its own, and signs in.
async fn open(sandbox: &Sandbox, node: &str, user: &str) -> Res<Browser> {
    open_at(sandbox, &url(sandbox, node), user).await
}

async fn open_at(sandbox: &Sandbox, url: &str, user: &str) -> Res<Browser> {
    let mut page = Browser::open(&sandbox.path(user), url).await?;
    let form = "document.querySelector('#sign-in')";
    page.until(&format!("{form}.hidden === false")).await?;
    page.run(&format!(
        "{form}.elements.name.value = '{user}'; {form}.password.value = 'of {user}'; {form}.requestSubmit()"
    ))
    .await?;
    page.until(&format!(
        "document.querySelector('#me')?.innerText === '{user}'"
    ))
    .await?;
    Ok(page)
}

async fn add(page: &mut Browser, text: &str) -> Res<()> {
    let form = "document.querySelector('#add')";
    let fill = format!("{form}.text.value = '{text}'");
    page.run(&format!("{fill}; {form}.requestSubmit()")).await?;
    page.until(&format!(
        "{form}.text.value === '' || problem.innerText !== ''"
    ))
    .await
}

async fn wait_for_notes(page: &mut Browser, notes: &[&str]) -> Res<()> {
    let shown = "[...document.querySelectorAll('li')].map(it => it.firstChild.data)";
    page.until(&format!(
        "JSON.stringify({shown}) === JSON.stringify({})",
        json!(notes)
    ))
    .await
}

/// The status of a request that the page makes.
async fn status(page: &mut Browser, verb: &str, path: &str) -> Res<serde_json::Value> {
    page.run(&format!(
        "{{ const it = new XMLHttpRequest(); it.open('{verb}', '/actors/notebook/{path}', false); \
         it.setRequestHeader('content-type', 'application/json'); it.send('{{\"id\":1}}'); it.status }}"
    ))
    .await
}

#[test]
#[ignore = "slow"]
fn two_users_in_browsers_see_only_their_own_notes_and_stay_signed_in_through_a_kill() -> Res<()> {
    if !Browser::is_there("the example notes") {
        return Ok(());
    }
    let (cluster, runtime) = (start(), Runtime::new()?);
    let sandbox = &cluster.sandbox;
    // The node `c` is the first to be asked for Ann's notebook, so it gets the actor.
    cluster.node("c").ask(r#"call notebook ann "notes""#);
    let (ann, bob) = runtime.block_on(async {
        let mut ann = open(sandbox, "a", "ann").await?;
        let mut bob = open(sandbox, "b", "bob").await?;
        add(&mut ann, "a secret").await?;
        add(&mut bob, "<b>mine</b>").await?;
        add(&mut ann, "tea").await?;
        wait_for_notes(&mut ann, &["ann: tea", "ann: a secret"]).await?;
        wait_for_notes(&mut bob, &["bob: <b>mine</b>"]).await?;
        Res::Ok((ann, bob))
    })?;
    assert_eq!(
        sign_in(sandbox, "name=ann&password=guess"),
        (401, String::new())
    );
    cluster.kill9("c");
    cluster.wait_members(&["a", "b"]);
    runtime.block_on(async {
        let (mut ann, mut bob) = (ann, bob);
        for (verb, path) in [
            ("GET", "ann"),
            ("GET", "ann/notes"),
            ("GET", "-/-/history?key=ann"),
            ("GET", "ann/-/changes"),
            ("POST", "bob/../ann/remove"),
            ("POST", "ann/add"),
            ("DELETE", "ann"),
        ] {
            assert_eq!(status(&mut bob, verb, path).await?, 403, "{verb} {path}");
        }
        // The response clears the problem, and may arrive after the event.
        ann.run(
            "problem.textContent = 'pending'; document.querySelector('li + li button').click()",
        )
        .await?;
        ann.until("problem.textContent === ''").await?;
        wait_for_notes(&mut ann, &["ann: tea"]).await?;
        add(&mut ann, &"x".repeat(501)).await?;
        ann.until("problem.innerText === 'too long'").await?;

        assert_eq!(status(&mut ann, "GET", "ann/notes").await?, 200);
        ann.run("document.querySelector('#sign-out').requestSubmit()")
            .await?;
        ann.until("document.querySelector('#sign-in')?.hidden === false")
            .await?;
        assert_eq!(status(&mut ann, "GET", "ann/notes").await?, 401);
        Ok(())
    })
}

#[test]
#[ignore = "slow"]
fn a_browser_pages_through_100_000_notes_by_tag_and_stays_live_through_a_kill() -> Res<()> {
    if !Browser::is_there("the example notes") {
        return Ok(());
    }
    let (cluster, runtime) = (start(), Runtime::new()?);
    let samples = r#"actor call notebook ann {"add_samples": {"count": 100000}}"#;
    cluster.node("c").ask(samples);
    let begins_with = async |page: &mut Browser, text: &str| {
        let lines = "document.querySelectorAll('li')";
        let is_first = format!("{lines}[0].firstChild.data.endsWith('{text}')");
        page.until(&format!("{lines}.length === 50 && {is_first}"))
            .await
    };
    let mut page = runtime.block_on(async {
        let mut page = open(&cluster.sandbox, "a", "ann").await?;
        page.until("total.innerText === '100000 notes in all'")
            .await?;
        begins_with(&mut page, "sample 100000 #home").await?;
        page.run("filter.tag.value = 'work'; filter.requestSubmit()")
            .await?;
        begins_with(&mut page, "sample 99998 #work").await?;
        page.run("older.click()").await?;
        begins_with(&mut page, "sample 99848 #work").await?;
        Res::Ok(page)
    })?;
    cluster.kill9("c");
    cluster.wait_members(&["a", "b"]);
    let remove = r#"actor call notebook ann {"remove": {"id": 99848}}"#;
    cluster.node("b").ask(remove);
    runtime.block_on(async move {
        begins_with(&mut page, "sample 99845 #work").await?;
        page.run("filter.requestSubmit()").await?;
        add(&mut page, "new #work").await?;
        begins_with(&mut page, "new #work").await
    })
}

#[test]
#[ignore = "slow"]
fn behind_nginx_two_browsers_keep_50_subscriptions_through_a_kill_and_a_deploy() -> Res<()> {
    follow_through_faults(Kind::Nginx)
}

#[test]
#[ignore = "slow"]
fn behind_haproxy_two_browsers_keep_50_subscriptions_through_a_kill_and_a_deploy() -> Res<()> {
    follow_through_faults(Kind::Haproxy)
}

/// Each page adds notes all the time, over HTTP/1.1. It records each value that lacks a note whose
/// call has returned, each gap in the events, and each failed call.
const FOLLOW_AND_ADD: &str = "
    window.scene = { added: 0, totals: [], numbers: [], faults: [], isOver: false };
    import('/api.js').then(async ({ createApi }) => {
        const notebook = createApi().notebook(me.innerText), ignore = () => {};
        for (let at = 0; at < 25; at++) {
            notebook.notes.follow({ tag: `t${at}` }, ({ total }) => {
                if (total < scene.added) scene.faults.push(`${total} after ${scene.added}`);
                scene.totals[at] = total;
            }, ignore);
            notebook.$events.follow(({ number }) => {
                if (number !== (scene.numbers[at] ?? 0) + 1) scene.faults.push(`event ${number}`);
                scene.numbers[at] = number;
            }, ignore);
        }
        while (!scene.isOver) {
            const added = await notebook.add.try({ text: 'tea' });
            if (added.value !== ++scene.added) scene.faults.push(added.value ?? added.error.message);
            await new Promise((resolve) => setTimeout(resolve, 700));
        }
        scene.hasEnded = true;
    })";

fn follow_through_faults(kind: Kind) -> Res<()> {
    if !kind.is_installed() || !Browser::is_there("the TypeScript client") {
        return Ok(());
    }
    let (cluster, runtime) = (start(), Runtime::new()?);
    // On a busy machine, a sign-in may take longer than the usual timeout.
    let balancer = Balancer::with_timeout(kind, &cluster.sandbox, upstreams(&cluster), "120s");
    let url = format!("http://{}", balancer.addr);
    let mut pages = Vec::new();
    for user in ["ann", "bob"] {
        let mut page = runtime.block_on(open_at(&cluster.sandbox, &url, user))?;
        runtime.block_on(page.run(FOLLOW_AND_ADD))?;
        pages.push(page);
    }
    let all_have = |count| {
        format!("[...scene.totals, ...scene.numbers].filter((it) => it >= {count}).length === 50")
    };
    let mut go_on = || {
        pages.iter_mut().try_for_each(|page| {
            runtime.block_on(page.run("scene.goal = scene.added + 2"))?;
            runtime.block_on(page.until(&all_have("scene.goal")))
        })
    };
    go_on()?;
    let killed = cluster.kill9("b");
    go_on()?;
    cluster.restart(&killed);
    for name in ["a", "b", "c"] {
        cluster.wait_serving();
        cluster.restart(&cluster.terminate(name));
        go_on()?;
    }
    runtime.block_on(async move {
        for mut page in pages {
            page.run("scene.isOver = true").await?;
            let is_shown = "total.innerText === `${scene.added} notes in all`";
            let have_all = all_have("scene.added");
            page.until(&format!("!!scene.hasEnded && {have_all} && {is_shown}"))
                .await?;
            assert_eq!(page.run("scene.faults").await?, json!([]));
        }
        Ok(())
    })
}

#[test]
#[ignore = "slow"]
fn the_page_has_the_current_client_and_passes_the_type_checker() -> Res<()> {
    if !has("deno") {
        return Ok(());
    }
    let sandbox = Sandbox::new();
    let client = succeed(&sandbox, notes(), &["--print-typescript"]);
    fs::write(sandbox.path("api.ts"), client)?;
    let page = include_str!("../../../../examples/notes/page.js");
    fs::write(
        sandbox.path("page.js"),
        page.replace("./api.js", "./api.ts"),
    )?;
    let deno = |arguments: &[&str]| {
        let command = [&["DENO_NO_UPDATE_CHECK=1", "deno"], arguments].concat();
        succeed(&sandbox, "env", &command)
    };
    deno(&["check", "page.js"]);
    deno(&["transpile", "api.ts", "-o", "api.js"]);
    let stored = include_str!("../../../../examples/notes/api.js");
    let is_current = fs::read_to_string(sandbox.path("api.js"))? == stored;
    assert!(
        is_current,
        "write `api.js` anew, as the example's `main.rs` says"
    );
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_generated_client_passes_the_type_checker_and_calls_each_method() -> Res<()> {
    if !has("openapi-python-client") || !has("mypy") {
        return Ok(());
    }
    let cluster = start();
    let sandbox = &cluster.sandbox;
    write_document(sandbox);
    // By default, the generator lets ruff rewrite its output.
    fs::write(sandbox.path("config.json"), r#"{"post_hooks": []}"#)?;
    let generate = "generate --path openapi.json --config config.json --meta none \
                    --output-path notes_api --fail-on-warning";
    succeed(
        sandbox,
        "openapi-python-client",
        &Vec::from_iter(generate.split(' ')),
    );
    fs::write(sandbox.path("client.py"), include_str!("notes_client.py"))?;
    succeed(sandbox, "mypy", &["--strict", "client.py", "notes_api"]);

    // The generator's Python has the dependencies of the client.
    let generator = succeed(
        sandbox,
        "sh",
        &["-c", "realpath \"$(command -v openapi-python-client)\""],
    );
    let python = Path::new(generator.trim()).with_file_name("python3");
    let (_, cookie) = sign_in(sandbox, "name=ann&password=secret");
    let output = succeed(sandbox, python, &["client.py", &url(sandbox, "b"), &cookie]);
    assert_eq!(output, "refused: no_such_note\ndenied: forbidden\n");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_fuzzer_finds_no_response_that_contradicts_the_document() -> Res<()> {
    if !has("schemathesis") {
        return Ok(());
    }
    let cluster = start();
    let sandbox = &cluster.sandbox;
    write_document(sandbox);
    let (_, cookie) = sign_in(sandbox, "name=ann&password=secret");
    let (cookie, url) = (format!("Cookie: {cookie}"), url(sandbox, "b"));
    // A stream does not end, so the fuzzer leaves those out.
    let line = "run openapi.json --seed 1 --max-examples 30 --phases coverage,fuzzing --mode all \
                --exclude-path-regex /-/(changes|events)$ --request-timeout 100 --checks \
                not_a_server_error,status_code_conformance,content_type_conformance,\
                response_headers_conformance,response_schema_conformance";
    let mut arguments = Vec::from_iter(line.split(' '));
    arguments.extend(["--url", &url, "--header", &cookie]);
    // With random keys, nearly all requests are denied. With Ann's, they reach her notebook.
    for config in ["", "[parameters]\n\"path.key\" = \"ann\"\n"] {
        fs::write(sandbox.path("schemathesis.toml"), config)?;
        let report = succeed(sandbox, "schemathesis", &arguments);
        assert!(report.contains("Tested: 7"), "{report}");
    }
    let metrics = Request::new("GET /metrics")
        .send(http_addr(sandbox, "b"))?
        .text()?;
    for status in [200, 204, 400, 403, 404, 405, 415, 422] {
        let series = format!("statekeeper_http_responses_total{{status=\"{status}\"}}");
        assert!(
            sample(&metrics, &series) > Some(0.0),
            "no response had {status}"
        );
    }
    Ok(())
}
