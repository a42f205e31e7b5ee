//! Measures for how long other work holds durable calls up, on the filled nodes.
//!
//! First a lone writer overwrites random states, until each node has compacted its whole log. It
//! then goes on beside a backup. This part is left out if no state is offloaded, since small
//! writes need hours to cause a compaction.
//!
//! Then durable and write-behind calls between two nodes go on through a join, a graceful stop and
//! a crash of other nodes, each until the repair has ended.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::report::{median, quantile, verdict};

use super::probes::Waits;
use super::{ANSWER_WITHIN, Run};

impl Run {
    pub(super) fn measure_stalls(mut self) -> Res<()> {
        if self.fleet.vitals()?[0].offloaded > 0 {
            self.write_beside("offloading and compactions", |run| run.await_compactions())?;
            self.write_beside("a backup", |run| run.back_up())?;
        }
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

    /// Waits until the files that the logs have now are gone.
    fn await_compactions(&self) -> Res<()> {
        let mut files: Vec<PathBuf> = Vec::new();
        for node in &self.fleet.nodes {
            let store = format!("run/{}.disk/records", node.name);
            for entry in fs::read_dir(self.fleet.dir().join(store))? {
                files.push(entry?.path());
            }
        }
        files.retain(|file| file.extension().is_some_and(|end| end == "records"));
        let began = Instant::now();
        while files.iter().any(|file| file.exists()) {
            if began.elapsed() > ANSWER_WITHIN {
                return Err("a node has not compacted its log".into());
            }
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Makes a full restore point through the second node.
    fn back_up(&self) -> Res<()> {
        let dir = self.fleet.dir();
        let backup = Command::new(env!("CARGO_BIN_EXE_statekeeper"))
            .args(["backup", "create", "points", "--node", "n1"])
            .current_dir(dir)
            .env("STATEKEEPER_DATA", dir.join("run"))
            .output()?;
        if !backup.status.success() {
            return Err(String::from_utf8_lossy(&backup.stderr).into());
        }
        Ok(())
    }
}
