//! The HTTP API, the dashboard and the Erlang listener of the binary.

pub(super) mod balancers;
mod dashboard;
mod erlang;
mod notes;
mod own_routes;
mod rules;
mod web;
