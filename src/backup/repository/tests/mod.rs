//! Points of simulated clusters, in a repository in memory.

mod damage;
mod fixtures;
mod points;
mod retention;
