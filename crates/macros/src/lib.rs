//! The attribute `actor` of statekeeper. Depend on `statekeeper`, which re-exports it.
//!
//! | file | job |
//! | --- | --- |
//! | `types.rs` | reads and rewrites the syntax of types |
//! | `function.rs` | parses one function: its role, its parameters and its return type |
//! | `source.rs` | reads the tokens, despite conditional attributes or a syntax error in a body |
//! | `block.rs` | parses the `impl` block and the options, and checks how its functions fit |
//! | `handlers.rs` | generates the `GenServer` and its call enum |
//! | `client.rs` | generates the client |
//! | `interface.rs` | generates the description of the public methods, for the typed HTTP API |
//! | `jobs.rs` | generates a `Job` for each function with `#[job]` |
//!
//! The generated code uses only the documented API of `statekeeper`, its macro `if_http` and its
//! module `error_role`. Where it can fail to compile, it has the span of the user's faulty code.
//! A costly function that a program may not use is `#[inline]`, so only a caller compiles it.

mod block;
mod client;
mod function;
mod handlers;
mod interface;
mod jobs;
mod source;
mod types;

use proc_macro::TokenStream;
use quote::{format_ident, quote};

use self::block::Block;

/// The crate `statekeeper` re-exports this attribute from `statekeeper-macros`.
#[proc_macro_attribute]
pub fn actor(options: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = match source::parse(item.clone().into()) {
        Ok(item) => item,
        Err(error) => return TokenStream::from_iter([item, error.into_compile_error().into()]),
    };
    let generated = match Block::parse(options.into(), &item) {
        Ok(block) => {
            block.complete_later_types(&mut item);
            let parts = [
                forbid_second_block,
                require_retention,
                handlers::generate,
                client::generate,
                interface::generate,
                jobs::generate,
            ];
            parts.iter().map(|generate| generate(&block)).collect()
        }
        Err(error) => error.into_compile_error(),
    };
    // The block stays even after an error, so that an editor still knows its methods.
    block::strip(&mut item);
    quote!(#item #generated).into()
}

/// The macro cannot see a second block. The compiler says that this name is defined twice.
fn forbid_second_block(block: &Block) -> proc_macro2::TokenStream {
    let state = types::last_name(&block.state);
    let unique = format_ident!("_only_one_impl_block_of_{state}_can_have_the_attribute_actor");
    quote!(fn #unique() {})
}

/// This error stands beside the generated code, so that no others follow from it.
fn require_retention(block: &Block) -> proc_macro2::TokenStream {
    let advice = "say in this block which events to keep: `const RETENTION: Retention = Retention::UNLIMITED;` for all, or `Retention::DEFAULT` for the latest 16 MiB of each actor";
    match (&block.event, block.others("RETENTION").next()) {
        (Some(event), None) => syn::Error::new_spanned(event, advice).into_compile_error(),
        _ => quote!(),
    }
}
