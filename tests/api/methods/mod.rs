//! Actors that are structs with methods. `crates/macros/tests/` has the mistakes that must not
//! compile.
//!
//! | file | subject |
//! | --- | --- |
//! | `signatures.rs` | parameters, return types, creation, and who may call |
//! | `errors.rs` | `?` under each return type, and the variant that the caller gets |
//! | `names.rs` | names and attributes of the application that the macro could misread |
//! | `deliveries.rs` | one request for each way to deliver it |
//! | `options.rs` | each option of a request in each delivery; ids over time |
//! | `arguments.rs` | a new argument during an upgrade; reads of absent actors |
//! | `callers.rs` | the name of the caller |
//! | `followers.rs` | many followers of one actor |
//! | `upgrades.rs` | stored names, migrations, and the move from a `GenServer` |
//! | `compatibility.rs` | the comparison of the types with a file |
//! | `nulls.rs` | a `Some` of null, in each place |

mod arguments;
mod callers;
mod compatibility;
mod deliveries;
mod errors;
mod followers;
mod names;
mod nulls;
mod options;
mod signatures;
mod upgrades;
