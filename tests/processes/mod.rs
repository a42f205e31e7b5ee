//! End-to-end tests with real processes of the built binary: user actions, node failures and
//! network faults.
//!
//! Every test has its own nodes in its own sandbox (see `support`), so tests run in parallel. A
//! failed test prints the last exchanges of its shells, and the logs of its nodes.

mod addresses;
mod attached;
mod balancers;
mod broken_logs;
mod capacity;
mod clocks;
mod clusters;
mod deadly_calls;
mod disks;
mod drills;
mod elsewhere;
mod erlang;
mod exports;
mod failover;
mod files;
mod forgetting;
mod founding;
mod frontends;
mod guardian;
mod ids;
mod incomplete_exports;
mod installed;
mod late_deletes;
mod leaving;
mod limits;
mod logging;
mod nemesis;
mod options;
mod own_tls;
mod page;
mod partitions;
mod players;
mod refusals;
mod resting;
mod scripts;
mod service_names;
mod services;
mod signals;
mod starting;
mod stopped_stores;
mod strangers;
mod tasks;
mod terminal;
mod told;
mod transcript;
mod typed;
mod unlinked;
mod volumes;
mod web;
mod without_proc;
