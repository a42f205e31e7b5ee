//! Generates the load with `wrk`, in a closed loop, with one thread for each server.

use std::process::Command;

use statekeeper_harness::bench::Res;

use super::counts;
use super::servers::Servers;

/// Its arguments are a method, a path with `%d`, and how many numbers there are for that.
const SCRIPT: &str = r#"
    local threads = 0
    function setup(thread)
        threads = threads + 1
        thread.addr = wrk.lookup('127.0.0.1', ports[threads])[1]
        thread:set('seed', first_seed + threads)
    end
    function init(arguments)
        method, path, numbers = arguments[1], arguments[2], tonumber(arguments[3])
        math.randomseed(seed)
    end
    local function digits() return math.random(0, 0xffffffff) end
    function request()
        local target = path:format(math.random(0, numbers - 1))
        if method == 'GET' then return wrk.format(method, target) end
        local key = string.format('%08x-%08x-%08x-%08x', digits(), digits(), digits(), digits())
        local headers = { ['Content-Type'] = 'application/json', ['Idempotency-Key'] = key }
        return wrk.format(method, target, headers, '{"amount":1}')
    end
    function done(summary, latency)
        local e = summary.errors
        print(string.format('[%d,%d,%d,%d,%d]', e.connect + e.read + e.write + e.status + e.timeout,
            summary.requests, summary.duration, latency:percentile(50), latency:percentile(99)))
    end
"#;

/// The requests of a load.
pub(crate) struct Load {
    pub(crate) method: &'static str,
    /// Each request has a random number below `numbers` in the place of `%d`.
    pub(crate) path: String,
    pub(crate) numbers: usize,
}

pub(crate) struct Round {
    pub(crate) responses: u64,
    pub(crate) per_second: f64,
    pub(crate) median_ms: f64,
    pub(crate) p99_ms: f64,
    /// The CPU time of all servers. This and the counts are for one response.
    pub(crate) cpu_us: f64,
    pub(crate) flushes: f64,
    pub(crate) segments: f64,
    pub(crate) context_switches: f64,
}

impl Load {
    /// Fails if a request does.
    pub(crate) fn run(&self, servers: &Servers, connections: u64, seconds: u64) -> Res<Round> {
        let ports = servers.addresses.iter().map(|address| address.port());
        let ports = Vec::from_iter(ports.map(|port| port.to_string())).join(", ");
        let seed = rand::random::<u32>();
        let script = servers.dir.path().join("load.lua");
        let constants = format!("local ports, first_seed = {{ {ports} }}, {seed}");
        std::fs::write(&script, constants + SCRIPT)?;
        let mut wrk = Command::new("wrk");
        wrk.arg(format!("-t{}", servers.addresses.len()));
        wrk.args([format!("-c{connections}"), format!("-d{seconds}")]);
        wrk.args(["--timeout", "15", "--script"]).arg(script);
        wrk.arg(format!("http://{}", servers.addresses[0]));
        wrk.args([self.method, &self.path, &self.numbers.to_string()]);
        let (cpu_before, before) = (servers.cpu_us()?, counts::read(servers.dir.path())?);
        let output = wrk.output()?;
        let (after, cpu_after) = (counts::read(servers.dir.path())?, servers.cpu_us()?);
        let text = String::from_utf8([output.stderr, output.stdout].concat())?;
        let summary = serde_json::from_str::<[u64; 5]>(text.lines().last().unwrap_or_default());
        let Ok([0, responses @ (1..), duration_us, median_us, p99_us]) = summary else {
            return Err(format!("{} has failed: {text}", self.path).into());
        };
        let each = |before, after: u64| after.saturating_sub(before) as f64 / responses as f64;
        let [flushes, segments, context_switches] =
            std::array::from_fn(|at| each(before[at], after[at]));
        Ok(Round {
            responses,
            per_second: responses as f64 * 1e6 / duration_us as f64,
            median_ms: median_us as f64 / 1e3,
            p99_ms: p99_us as f64 / 1e3,
            cpu_us: each(cpu_before, cpu_after),
            flushes,
            segments,
            context_switches,
        })
    }
}
