//! Measures how one change reaches many pages. Three nodes with disks run in this process. Each
//! page has a connection to one of them, and follows a read of 200 rows as the TypeScript client
//! does. The targets:
//!
//! - A change reaches 1,000 pages of different users within 200 ms.
//! - It costs at most twice the processor time of as many pages of one user.
//!
//! The time runs from the start of the write until the last page has the whole value. The pages
//! share the main thread, whose processor time does not count. Figures are medians of the changes.
//!
//! On two cores, even with the library at `opt-level=1` and with debug assertions, a change takes
//! 160 ms, and 1.05 times the processor time of one user. If the read asks for its caller, it takes
//! 1.2 s, and 5.6 times as much.
//!
//! `cargo bench -- live [--pages N] [--changes N]`

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use axum::Router;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use statekeeper::config::Timings;
use statekeeper::http::{Access, Denial, Grant, TypedApi};
use statekeeper::testing::Cluster;
use statekeeper::{Context, Node};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, print_table, verdict};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};

const ROWS: u64 = 200;

#[derive(Default, Serialize, Deserialize)]
struct Board(u64);

#[derive(Serialize, Deserialize)]
struct Ticket {
    number: u64,
    title: String,
}

#[statekeeper::actor(name = "board")]
impl Board {
    fn advance(&mut self) {
        self.0 += 1;
    }

    #[public]
    fn list(&self, cx: &Context<Self>, is_personal: bool) -> Vec<Ticket> {
        let owner = is_personal.then(|| cx.caller()).flatten().unwrap_or("all");
        let ticket = |number| Ticket {
            number,
            title: format!("ticket {number} for {owner}"),
        };
        (self.0..self.0 + ROWS).map(ticket).collect()
    }
}

/// The medians of one case, in milliseconds.
struct ChangeCost {
    latency_ms: f64,
    cpu_ms: f64,
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--pages --changes", "")?;
    let pages = options.value("--pages", 1_000)?;
    let changes = options.value("--changes", 21)?;
    let nodes = Runtime::new()?;
    let cluster = nodes.block_on(Cluster::start(3, |mut config| {
        config.timings = Timings::default();
        Node::builder(config).register(Board::actor())
    }))?;
    let addrs = nodes.block_on(try_join_all((0..3).map(|at| serve(cluster.node(at)))))?;
    let clients = Builder::new_current_thread().enable_all().build()?;
    let mut rows = Vec::new();
    for (case, users, is_personal) in [
        ("one user", 1, false),
        ("different users", pages, false),
        (
            "different users, and the read asks for its caller",
            pages,
            true,
        ),
    ] {
        let cost = clients.block_on(async {
            let mut open = Vec::new();
            for page in 0..pages {
                open.push(follow(addrs[page % 3], page % users, is_personal).await?);
            }
            measure(&cluster.node(0), &nodes, open, changes).await
        });
        rows.push((case, cost?));
    }
    print_table(rows.iter().map(|(case, cost)| {
        [
            ("pages of", (*case).to_owned()),
            ("reaches all in", format!("{:.0} ms", cost.latency_ms)),
            ("CPU", format!("{:.0} ms", cost.cpu_ms)),
        ]
    }));
    let (of_one, of_all) = (&rows[0].1, &rows[1].1);
    verdict(of_all.latency_ms <= 200.0, "all pages within 200 ms");
    let ratio = of_all.cpu_ms / of_one.cpu_ms;
    verdict(
        ratio <= 2.0,
        &format!("twice the CPU of one user: {ratio:.2}"),
    );
    Ok(())
}

async fn serve(node: Node) -> Res<SocketAddr> {
    let authorize = async |access: Access| {
        let user = access.request().headers.get("x-user");
        let user = user.and_then(|name| name.to_str().ok());
        user.map(Grant::to).ok_or(Denial::Unauthenticated)
    };
    let api = TypedApi::new("").expose::<Board>().expose_subscriptions();
    let api = api.authorize(authorize);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let addr = listener.local_addr()?;
    let router = Router::new().fallback_service(api.service(&node));
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(addr)
}

/// Opens a page, and reads its first value.
async fn follow(addr: SocketAddr, user: usize, is_personal: bool) -> Res<BufReader<TcpStream>> {
    let body =
        format!(r#"[{{"path":"/board/b/list","arguments":{{"is_personal":{is_personal}}}}}]"#);
    let request = format!(
        "POST /-/subscriptions HTTP/1.1\r\nhost: localhost\r\nx-user: u{user}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut page = BufReader::with_capacity(16 << 10, TcpStream::connect(addr).await?);
    page.write_all(request.as_bytes()).await?;
    next_value(&mut page).await?;
    Ok(page)
}

async fn next_value(page: &mut BufReader<TcpStream>) -> Res<()> {
    let mut line = Vec::new();
    while !line.starts_with(b"data: [") {
        line.clear();
        if page.read_until(b'\n', &mut line).await? == 0 {
            return Err("a stream has ended".into());
        }
    }
    Ok(())
}

async fn measure(
    node: &Node,
    nodes: &Runtime,
    mut pages: Vec<BufReader<TcpStream>>,
    changes: usize,
) -> Res<ChangeCost> {
    let (mut latencies, mut cpu_times) = (Vec::new(), Vec::new());
    for _ in 0..changes {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let (began, cpu_ns) = (Instant::now(), cpu_ns_of_nodes()?);
        let write = nodes.spawn(node.actor::<Board>("b").advance().into_future());
        try_join_all(pages.iter_mut().map(next_value)).await?;
        latencies.push(began.elapsed().as_secs_f64() * 1e3);
        cpu_times.push(cpu_ns_of_nodes()?.saturating_sub(cpu_ns) as f64 / 1e6);
        write.await??;
    }
    Ok(ChangeCost {
        latency_ms: median(&latencies),
        cpu_ms: median(&cpu_times),
    })
}

/// The processor time of all threads but the main one.
fn cpu_ns_of_nodes() -> Res<u64> {
    let mut sum = 0;
    for thread in fs::read_dir("/proc/self/task")?.skip(1) {
        // The thread may have ended.
        let stat = fs::read_to_string(thread?.path().join("schedstat")).unwrap_or_default();
        sum += stat
            .split(' ')
            .next()
            .and_then(|ns| ns.parse().ok())
            .unwrap_or(0);
    }
    Ok(sum)
}
