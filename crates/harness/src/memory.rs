//! Reads the memory use of a process from `/proc`.

use std::{fs, io};

/// The resident memory of a process in bytes: current (`VmRSS`) or peak (`VmHWM`).
pub fn bytes(pid: u32, which: &str) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let mut lines = status.lines();
    let line = lines.find_map(|line| line.strip_prefix(which)?.strip_prefix(':'));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.map(|kib| kib * 1024)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("no {which}")))
}
