//! A soak test: one application uses all features at once, and meets one fault after the other.
//!
//! Its accounts take calls, and use sends with results, later replies, timers, jobs and events.
//! Their work ends in the tables of books. Readers follow events and live reads, alone and on
//! shared connections. The nodes hold several times their memory on throttled disks, and a service
//! writes restore points all the time.
//!
//! A seed orders the faults, and joins each with a surge. After each, all alarms must end
//! and all readers must catch up. A calm period follows, in which the drift is measured. The first
//! node keeps running through the second half, so that a leak has time to show. At the end the
//! ledger must be exact: in this cluster, in a new one from a point that was written around a
//! fault, and after a restore of the last point.
//!
//! The test needs root, Docker and 30 GB of disk. Its short form meets each fault once, with half
//! the data and shorter waits. `SOAK_MINUTES` selects the long form, in which the load lasts that
//! long. Only that checks the drift. `SOAK_LOG` names a file for the logs of a run that has passed.
//!
//! Give the long form two cores of its own. Latency rises severalfold when no core is idle, and the
//! check cannot tell that from a drift.
//!
//! ```text
//!   STATEKEEPER_TEST_SEED=1 .ci/run soak  # an hour; without the variable, with a new seed
//! ```

mod client;
mod drift;
mod ledger;
mod reader;
mod site;

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};
use std::{env, mem, thread};

use serde_json::json;
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::http::Request;
use statekeeper_harness::rng::Rng;
use statekeeper_harness::{lock, seeded_rng};

use client::{Client, for_each};
use drift::Sample;
use ledger::{BOOKS, BUSY, Kind, Ledger, PROFILE_BYTES};
use reader::{Reader, Stream};
use site::{MEMORY, NODES, Site};

const CLIENTS: usize = 6;
const CLIENT_PAUSE: Duration = Duration::from_millis(100);

const BURST_TIMERS: usize = 2_000;

/// The calls of so many clients take the hot actor longer than their timeout.
const HOT_CLIENTS: usize = 60;
const HOT_TIME: Duration = Duration::from_secs(30);

/// The text that the erasure must remove from all disks.
const SECRET: &str = "a-secret-to-be-erased";

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Of one of these nodes.
    Kill(&'static [&'static str]),
    PowerLoss,
    HungDisk,
    /// A rolling restart with the next of the [`RELEASES`], or else with the last one.
    Deploy,
    Erasure,
}

/// The second release adds a field, and is rolled back. The third one migrates.
const RELEASES: [u8; 3] = [2, 1, 3];

const KILL_ANY: Fault = Fault::Kill(&NODES);
const KILL_NOT_FIRST: Fault = Fault::Kill(NODES.split_at(1).1);

#[derive(Clone, Copy, Debug)]
enum Surge {
    TimerBurst,
    HotActor,
    DeadLetters,
}

/// What differs between the short and the long form.
struct Form {
    /// Faults are added until the load has lasted this long.
    length: Duration,
    /// With their replicas, the accounts take this many times the memory of all nodes.
    times_memory: u64,
    calm: Duration,
    backup_interval: &'static str,
    docker_options: &'static str,
}

struct Soak {
    form: Form,
    site: Site,
    client: Client,
    ledger: Ledger,
    clients: ClientLoop,
    readers: Vec<Reader>,
    deploys: AtomicUsize,
    /// Those of the ordinary clients, with their retries.
    latencies: Mutex<Vec<Duration>>,
    began: Instant,
}

#[test]
#[ignore = "needs Docker"]
fn all_features_at_once_keep_an_exact_ledger_through_all_faults() {
    let form = match env::var("SOAK_MINUTES") {
        Ok(minutes) => Form {
            length: Duration::from_secs(60 * minutes.parse::<u64>().expect("a number")),
            times_memory: 4,
            calm: Duration::from_secs(45),
            backup_interval: "1m",
            docker_options: "",
        },
        Err(_) => Form {
            length: Duration::ZERO,
            times_memory: 2,
            calm: Duration::from_secs(10),
            backup_interval: "15s",
            docker_options: "-e GRACE_SECONDS=20",
        },
    };
    let mut rng = seeded_rng();
    let Some(soak) = Soak::start(form) else {
        return;
    };
    let (samples, point, after) = soak.under_load(&mut rng);
    let Soak {
        site,
        client,
        ledger,
        ..
    } = &soak;
    ledger.audit(client);
    soak.wait_until_healthy();
    soak.say(&format!("{} operations are exact", ledger.operations()));

    let last_point = soak.next_point();
    site.command("a", "backup verify repository");
    let cluster = site.list("backup list repository")[0]["cluster"].clone();
    site.replace();
    for (point, after) in [(point, after), (last_point, Instant::now())] {
        let ledger = ledger.of_point_after(after);
        site.command(
            "a",
            &format!(
                "backup restore repository --point {point} --replace --from-cluster {cluster}"
            ),
        );
        site.command("a", "cluster resume-import");
        soak.say(&format!("point {point} is restored"));
        ledger.audit(client);
        soak.wait_until_healthy();
        soak.say(&format!("{} operations are exact", ledger.operations()));
    }

    let logs = site.logs();
    // The second text is the report of a handler's panic.
    let has_panic = |line: &&str| {
        line.contains("panicked") || line.contains(" crashed: ") && !line.contains("was killed")
    };
    assert_eq!(logs.lines().find(has_panic), None);
    if let Some(file) = env::var_os("SOAK_LOG") {
        std::fs::write(file, logs).expect("a file for the logs");
    }
    if !soak.form.length.is_zero() {
        drift::assert_no_drift(&samples);
    }
}

impl Soak {
    /// Starts the nodes and fills them. None if the test is skipped.
    fn start(form: Form) -> Option<Self> {
        let began = Instant::now();
        let site = Site::start(form.docker_options)?;
        let client = Client::new(NODES.map(|node| site.addr(node)));
        plant_secret(&client);
        let node_bytes = (form.times_memory * MEMORY) as usize;
        let ledger = Ledger::open(&client, NODES.len() * node_bytes / (2 * PROFILE_BYTES));
        assert!(site.highest("offloaded_bytes") > (node_bytes as u64 - MEMORY) as f64);
        site.start_backup(form.backup_interval);
        let streams = || {
            let books = (0..BOOKS).map(|book| format!("/book/{book}/largest"));
            let accounts = (0..4).map(|account| format!("/account/{account}/statement"));
            let reads = books.chain(accounts).map(Stream::of_read);
            reads.chain((2..8).map(Stream::of_events))
        };
        let shared = ["ann", "bob", "cy"].map(|user| Reader::shared(user, streams().collect()));
        Some(Self {
            readers: streams().map(Reader::plain).chain(shared).collect(),
            deploys: AtomicUsize::new(0),
            form,
            site,
            client,
            ledger,
            clients: ClientLoop::default(),
            latencies: Mutex::default(),
            began,
        })
    }

    /// Injects the faults while the clients run. Returns the samples, and a restore point that was
    /// written around a last kill, after the returned time.
    fn under_load(&self, rng: &mut Rng) -> (Vec<Sample>, String, Instant) {
        let seeds = [(); CLIENTS].map(|()| rng.next_u64());
        thread::scope(|scope| {
            for reader in &self.readers {
                scope.spawn(|| reader.run(&self.clients, &self.client));
            }
            let clients = seeds.map(|seed| move || self.run_client(Rng::new(seed)));
            self.clients.run(clients, || {
                let samples = self.inject_faults(rng);
                let after = Instant::now();
                let point = scope.spawn(|| self.next_point());
                self.step(KILL_NOT_FIRST, Surge::TimerBurst, rng);
                (samples, point.join().expect("a point"), after)
            })
        })
    }

    fn run_client(&self, mut rng: Rng) {
        let any_account = |rng: &mut Rng| {
            let among = if rng.percent(85) {
                BUSY
            } else {
                self.ledger.accounts()
            };
            rng.between(0, among as u64) as usize
        };
        self.clients.repeat(|| {
            let kind = match rng.between(0, 10) {
                0..4 => Kind::Deposit,
                4..7 => Kind::Pay {
                    payee: any_account(&mut rng),
                },
                7..9 => Kind::Remind {
                    at: SystemTime::now() + Duration::from_millis(rng.between(0, 30_000)),
                },
                _ => Kind::Charge,
            };
            let began = Instant::now();
            self.ledger
                .operate(&self.client, any_account(&mut rng), kind, &mut rng);
            lock(&self.latencies).push(began.elapsed());
            CLIENT_PAUSE
        });
    }

    /// Injects each fault once, and then further ones until the time is over.
    fn inject_faults(&self, rng: &mut Rng) -> Vec<Sample> {
        let end = Instant::now() + self.form.length;
        self.say("the accounts are open, and the load begins");
        let mut due = vec![KILL_ANY, Fault::PowerLoss, Fault::HungDisk, Fault::Erasure];
        due.extend(RELEASES.map(|_| Fault::Deploy));
        let further = [KILL_ANY, Fault::PowerLoss, Fault::HungDisk, Fault::Deploy];
        let mut surges = [Surge::TimerBurst, Surge::HotActor, Surge::DeadLetters];
        surges.rotate_left(rng.between(0, 3) as usize);
        let mut samples = Vec::new();
        while !due.is_empty() || Instant::now() < end {
            let fault = match due.len() as u64 {
                0 if Instant::now() + self.form.length / 2 > end => Some(KILL_NOT_FIRST),
                0 => rng.pick(&further),
                left => Some(due.swap_remove(rng.between(0, left) as usize)),
            };
            surges.rotate_left(1);
            self.step(fault.expect("a fault"), surges[0], rng);
            samples.push(self.calm());
        }
        samples
    }

    /// Injects a fault at the height of a surge, and waits until the cluster has recovered.
    fn step(&self, fault: Fault, surge: Surge, rng: &mut Rng) {
        self.say(&format!("{fault:?} with {surge:?}"));
        thread::scope(|scope| {
            match surge {
                Surge::TimerBurst => self.set_timers_and_wait(rng),
                Surge::HotActor => {
                    let end = Instant::now() + HOT_TIME;
                    for _ in 0..HOT_CLIENTS {
                        scope.spawn(move || {
                            while Instant::now() < end {
                                self.ledger.call_hot_actor(&self.client);
                            }
                        });
                    }
                    thread::sleep(HOT_TIME / 2);
                }
                Surge::DeadLetters => {
                    self.close_book(true);
                    self.clients.wait_until("an order is a dead letter", || {
                        self.site.highest("dead_letters") > 0.0
                    });
                }
            }
            thread::sleep(Duration::from_millis(rng.between(0, 5_000)));
            self.inject(fault, rng);
        });
        self.close_book(false);
        self.wait_until_healthy();
        for stream in self.readers.iter().flat_map(|reader| &reader.streams) {
            let count = self.client.get(&format!("/actors{}", stream.read))["count"].as_u64();
            let count = count.expect("a count");
            let what = format!("{} reaches {count}", stream.path);
            self.clients
                .wait_until(&what, || stream.count.load(Relaxed) >= count);
        }
        let longest = lock(&self.latencies).drain(..).max().unwrap_or_default();
        let failures = self.client.take_failures();
        self.say(&format!(
            "recovered; longest call {longest:.1?}; retries {failures:?}"
        ));
    }

    fn close_book(&self, is_closed: bool) {
        let arguments = json!({"is_closed": is_closed});
        self.client.post("/actors/book/0/close", &arguments);
    }

    /// Retries the orders that the closed book has failed. No other work may fail.
    fn retry_dead_letters(&self) {
        let letters = self.site.list("dead-letter list");
        for letter in &letters {
            let error = letter["error"].as_str().expect("an error");
            assert!(error.contains("the book is closed"), "{letter}");
        }
        if !letters.is_empty() {
            self.say(&self.site.command("a", "dead-letter retry book"));
        }
    }

    /// Sets timers in offloaded accounts, and returns when they are all due at once.
    fn set_timers_and_wait(&self, rng: &mut Rng) {
        let at = SystemTime::now() + Duration::from_secs(40);
        let first =
            rng.between(BUSY as u64, (self.ledger.accounts() - BURST_TIMERS) as u64) as usize;
        for_each(BURST_TIMERS, |number| {
            let account = first + number;
            let rng = &mut Rng::new(account as u64);
            self.ledger
                .operate(&self.client, account, Kind::Remind { at }, rng);
        });
        thread::sleep(at.duration_since(SystemTime::now()).unwrap_or_default());
    }

    fn inject(&self, fault: Fault, rng: &mut Rng) {
        let site = &self.site;
        match fault {
            Fault::Kill(nodes) => {
                let node = rng.pick(nodes).expect("a node");
                site.kill(&[node]);
                // It returns before the others notice, during their repair, or after that.
                let seconds = rng.pick(&[0, 15, 60]).expect("a time");
                self.say(&format!("{node} is killed for {seconds} s"));
                thread::sleep(Duration::from_secs(seconds));
                site.run(node);
                site.wait_ready(node);
            }
            Fault::PowerLoss => {
                site.power_off();
                site.power_on();
                site.start_backup(self.form.backup_interval);
            }
            // The backup service needs the volume of the first node.
            Fault::HungDisk => {
                let node = rng.pick(&NODES[1..]).expect("a node");
                let seconds = rng.pick(&[20, 60]).expect("a time");
                self.say(&format!("the disk of {node} hangs for {seconds} s"));
                site.freeze_volume(node, seconds);
                site.wait_ready(node);
            }
            Fault::Deploy => {
                let release = RELEASES[self.deploys.fetch_add(1, Relaxed).min(RELEASES.len() - 1)];
                let previous = site.deploy(release);
                self.say(&format!("release {release} runs"));
                match (previous, release) {
                    (1, 2) => self.ledger.tag_accounts(&self.client),
                    (1, 3) => {
                        site.command("b", "type migrate book");
                        site.command("b", "type migrate account");
                    }
                    _ => {}
                }
            }
            Fault::Erasure => {
                assert_ne!(site.files_with(SECRET), "");
                for actor in ["account", "book"] {
                    self.client
                        .send(&Request::new(&format!("DELETE /actors/{actor}/secret")));
                }
                site.command("c", "cluster erase --wait");
                assert_eq!(site.files_with(SECRET), "");
            }
        }
    }

    /// Measures a period without faults.
    fn calm(&self) -> Sample {
        thread::sleep(self.form.calm);
        let sample = Sample::take(&self.site, &mem::take(&mut *lock(&self.latencies)));
        let failures = self.client.take_failures();
        self.say(&format!("calm: {sample}; retries {failures:?}"));
        sample
    }

    /// Waits until all replicas are in place, no background work is late, and all alarms have
    /// ended.
    fn wait_until_healthy(&self) {
        self.site.command("a", "node ok-to-stop --wait 5m");
        wait_long(|| {
            self.retry_dead_letters();
            let alarms = self.site.alarms();
            let behind = self.site.highest("work_behind_seconds");
            (alarms.is_empty() && behind < 5.0)
                .then_some(())
                .ok_or(format!("work is {behind} s behind; alarms: {alarms:?}"))
        });
        self.site.assert_all_run();
    }

    /// Waits for a restore point that the service begins after this call, and returns its id.
    fn next_point(&self) -> String {
        // The next one to be listed may have begun already.
        let earlier = self.site.points().len() + 1;
        wait_long(|| {
            let point = self.site.points().into_iter().nth(earlier);
            point.ok_or("no new restore point".into())
        })
    }

    fn say(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        eprintln!("{:3}:{:02} {text}", seconds / 60, seconds % 60);
    }
}

/// Puts the secret into a state that will be offloaded, into pages of events, and into a table.
fn plant_secret(client: &Client) {
    let note = SECRET.repeat(100);
    client.post("/actors/account/secret/open", &json!({"profile": note}));
    for id in 0..20 {
        let ticket = json!({"id": id, "euros": 1, "book": "secret", "note": note});
        client.post("/actors/account/secret/deposit", &json!({"ticket": ticket}));
        client.post(
            "/actors/book/secret/place",
            &json!({"euros": 1, "note": note}),
        );
    }
}

/// Waits for something that can take minutes. After the timeout, panics with the latest error.
#[track_caller]
fn wait_long<T>(mut look: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + Duration::from_secs(600);
    loop {
        match look() {
            Ok(found) => return found,
            Err(error) => assert!(Instant::now() < deadline, "after ten minutes: {error}"),
        }
        thread::sleep(Duration::from_secs(2));
    }
}
