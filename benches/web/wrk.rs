//! Generates the load with `wrk`, in a closed loop.

use std::path::{Path, PathBuf};
use std::process::Command;

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::load::PLAYERS;

use super::servers::{Servers, TOKEN};

/// The requests of one group of clients.
pub(crate) struct Load {
    /// One for each node that is asked.
    pub(crate) threads: usize,
    script: PathBuf,
    url: String,
}

impl Load {
    /// Clients of the first node or, with `is_spread`, of all nodes. The two use different keys.
    pub(crate) fn new(dir: &Path, servers: &Servers, is_spread: bool) -> Res<Self> {
        let Servers {
            ports, path, body, ..
        } = servers;
        let threads = if is_spread { ports.len() } else { 1 };
        let list = Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let script = dir.join(format!("{threads}.lua"));
        std::fs::write(
            &script,
            format!(
                "local ports, count = {{ {list} }}, 0
                wrk.headers['Content-Type'] = 'application/json'
                wrk.headers['Authorization'] = 'Bearer {TOKEN}'
                function setup(thread)
                    count = count + 1
                    thread.addr = wrk.lookup('127.0.0.1', ports[count])[1]
                    thread:set('seed', count)
                end
                function init() math.randomseed(seed) end
                function request()
                    local key = 'p{threads}-' .. math.random({PLAYERS})
                    return wrk.format('POST', string.format('{path}', key), nil, '{body}')
                end"
            ),
        )?;
        let url = format!("http://127.0.0.1:{}", ports[0]);
        Ok(Self {
            threads,
            script,
            url,
        })
    }

    /// Creates most of the keys.
    pub(crate) fn warm_up(&self) -> Res<()> {
        self.rate(64, 3).map(drop)
    }

    /// The responses per second.
    pub(crate) fn rate(&self, connections: usize, seconds: u64) -> Res<f64> {
        let mut wrk = Command::new("wrk");
        wrk.args([
            format!("-t{}", self.threads),
            format!("-c{connections}"),
            format!("-d{seconds}"),
        ]);
        let output = wrk.arg("-s").arg(&self.script).arg(&self.url).output()?;
        let text = String::from_utf8(output.stdout)?;
        match text
            .lines()
            .find_map(|line| line.strip_prefix("Requests/sec:"))
        {
            Some(rate) if !text.contains("Non-2xx") => Ok(rate.trim().parse()?),
            _ => Err(format!("wrk: {text}{}", String::from_utf8_lossy(&output.stderr)).into()),
        }
    }
}
