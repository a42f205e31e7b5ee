//! Points of simulated clusters, in a repository in memory.

mod damage;
mod fixtures;
mod pages;
mod points;
mod retention;
mod writers;
