//! The attribute `actor` of statekeeper. Depend on `statekeeper`, which re-exports it.
//!
//! | file | job |
//! | --- | --- |
//! | `types.rs` | reads and rewrites the syntax of types |
//! | `function.rs` | parses one function: its role, its parameters and its return type |
//! | `block.rs` | parses the `impl` block and the options, and checks how its functions fit |
//! | `handlers.rs` | generates the `GenServer` and its call enum |
//! | `client.rs` | generates the client |
//! | `interface.rs` | generates the description of the public methods, for the typed HTTP API |
//! | `jobs.rs` | generates a `Job` for each function with `#[job]` |
//!
//! The generated code uses only the documented API of `statekeeper`, its macro `if_http` and its
//! module `error_role`. Where it can fail to compile, it has the span of the user's faulty code.

mod block;
mod client;
mod function;
mod handlers;
mod interface;
mod jobs;
mod types;

use proc_macro::TokenStream;
use quote::quote;
use syn::{Error, ItemImpl};

use self::block::Block;

/// The feature `macros` provides this attribute.
#[proc_macro_attribute]
pub fn actor(options: TokenStream, item: TokenStream) -> TokenStream {
    let Ok(mut item) = syn::parse::<ItemImpl>(item.clone()) else {
        let advice = "put this attribute on an `impl` block, such as `impl Counter { .. }`";
        let error = Error::new(proc_macro2::Span::call_site(), advice).into_compile_error();
        return TokenStream::from_iter([item, error.into()]);
    };
    let generated = match Block::parse(options.into(), &item) {
        Ok(block) => {
            let parts = [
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
