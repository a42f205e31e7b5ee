//! The disks and the links of the servers: those of this machine, or slower ones, as in a cloud.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use statekeeper_harness::bench::Res;
use statekeeper_harness::delay::{DelayProxy, LinkDelay};

/// The least times of a flush and of a round trip between two servers, in a cloud.
const FLUSH: Duration = Duration::from_millis(2);
const ROUND_TRIP: Duration = Duration::from_micros(500);

#[derive(Default)]
pub(crate) struct Site {
    /// The library of `slow_flush.c`. Only a cloud has it.
    library: Option<PathBuf>,
    proxies: Vec<DelayProxy>,
}

impl Site {
    /// Compiles the library into `dir`.
    pub(crate) fn cloud(dir: &Path) -> Res<Self> {
        let library = dir.join("slow_flush.so");
        let mut compiler = Command::new("cc");
        compiler.args([
            "-shared",
            "-fPIC",
            &format!("-DFLUSH_US={}", FLUSH.as_micros()),
        ]);
        compiler.arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/benches/web/slow_flush.c"
        ));
        if !compiler.arg("-o").arg(&library).status()?.success() {
            return Err("cc cannot compile slow_flush.c".into());
        }
        Ok(Self {
            library: Some(library),
            proxies: Vec::new(),
        })
    }

    /// The environment that gives a server the disk of this site.
    pub(crate) fn environment(&self) -> Option<(&'static str, PathBuf)> {
        Some(("LD_PRELOAD", self.library.clone()?))
    }

    /// The port at which other servers reach the one that listens on `port`.
    pub(crate) fn link_to(&mut self, port: u16) -> Res<u16> {
        if self.library.is_none() {
            return Ok(port);
        }
        let delay = LinkDelay {
            one_way: ROUND_TRIP / 2,
            ..LinkDelay::default()
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = DelayProxy::start(listener, (Ipv4Addr::LOCALHOST, port).into(), delay)?;
        Ok(self.proxies.push_mut(proxy).addr.port())
    }
}
