//! The HTTP API and the Erlang listener of the library, with real clients.

mod erlang;
mod http;
