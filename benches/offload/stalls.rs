//! Measures for how long other work holds durable calls up, on the filled nodes.
//!
//! First a lone writer overwrites random states, which makes the nodes offload. It does so beside
//! nothing else, beside an erasure, which compacts each store whole, and beside a backup. Then
//! durable and write-behind calls between two nodes go on through a join, a graceful stop and a
//! crash of other nodes, each until the repair has ended.

use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::report::{median, quantile, verdict};

use super::Run;
use super::probes::Waits;

impl Run {
    pub(super) fn measure_stalls(mut self) -> Res<()> {
        self.write_beside("nothing else", |_| {
            sleep(Duration::from_secs(20));
            Ok(())
        })?;
        self.write_beside("compactions", |run| {
            run.command(&["cluster", "erase", "--wait"])
        })?;
        self.write_beside("a backup", |run| {
            run.command(&["backup", "create", "points"])
        })?;

        self.probe_through("a join", |run| {
            run.start("n3")?;
            run.fleet.join()
        })?;
        self.probe_through("a graceful stop", |run| {
            run.fleet[2].ask("depart")?;
            run.kill(2).map(drop)
        })?;
        self.probe_through("a crash", |run| run.kill(2).map(drop))
    }

    fn write_beside(&mut self, what: &str, work: impl FnOnce(&mut Self) -> Res<()>) -> Res<()> {
        let line = format!("write {}", self.keys);
        let ([ms, _], seconds) = self.waits_during(&line, work)?;
        let (middle, p99, longest) = (median(&ms), quantile(&ms, 0.99), quantile(&ms, 1.0));
        verdict(
            p99 < 50.0,
            &format!(
                "a lone writer beside {what}, for {seconds} s: median {middle:.1} ms, p99 {p99:.1}, longest {longest:.0}; p99 under 50"
            ),
        );
        self.wait_safe()
    }

    fn probe_through(&mut self, what: &str, change: impl FnOnce(&mut Self) -> Res<()>) -> Res<()> {
        let (waits, seconds) = self.waits_during("probe n0 n1", |run| {
            change(run)?;
            run.wait_safe()
        })?;
        let [durable, write_behind] = waits.map(|ms| quantile(&ms, 1.0));
        verdict(
            durable - write_behind <= 1e3,
            &format!(
                "in {what} of {seconds} s, the longest durable call took {durable:.0} ms, and write-behind {write_behind:.0}; at most 1,000 more"
            ),
        );
        Ok(())
    }

    /// Starts callers on the first node with this line. Returns their waits during `work`, and its
    /// seconds.
    fn waits_during(
        &mut self,
        line: &str,
        work: impl FnOnce(&mut Self) -> Res<()>,
    ) -> Res<(Waits, u64)> {
        self.fleet[0].order(line, "done")?;
        let began = Instant::now();
        work(self)?;
        let seconds = began.elapsed().as_secs();
        Ok((serde_json::from_str(&self.fleet[0].ask("waits")?)?, seconds))
    }

    /// Runs a command of the binary on the second node.
    fn command(&self, words: &[&str]) -> Res<()> {
        let dir = self.fleet.dir();
        let mut program = Command::new(env!("CARGO_BIN_EXE_statekeeper"));
        program.args(words).args(["--node", "n1"]).current_dir(dir);
        program
            .env("STATEKEEPER_DATA", dir.join("run"))
            .stdout(Stdio::null());
        match program.status()?.success() {
            true => Ok(()),
            false => Err(format!("{words:?} has failed").into()),
        }
    }
}
