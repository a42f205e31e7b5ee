//! Explains mistakes for which the compiler's own errors would mislead. The compiler reports this
//! advice first. None of it affects a program that would compile without it.

use proc_macro2::{TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned};
use syn::{Ident, Type};

use crate::block::Block;
use crate::types::{Returns, has_word, last_name, type_arguments};

/// The functions of `Timer` and `NamedJob` that return a `BoxError`.
const SETTERS: [&str; 6] = ["after", "at", "every", "every_from", "retry", "start"];

pub(crate) fn generate(block: &Block) -> TokenStream {
    // The macro cannot see a second block. The compiler says that this name is defined twice.
    let state = last_name(&block.state);
    let unique = format_ident!("_only_one_impl_block_of_{state}_can_have_the_attribute_actor");
    let errors = block.functions.iter().filter_map(|function| {
        if function.returns != Returns::ValueOrFailure || !is_anyhow(&function.output) {
            return None;
        }
        let span = tried_setter(function.body.clone(), function.context_name()?)?.span();
        let cfg = function.attributes("cfg");
        Some(quote_spanned! {span=>
            #(#cfg)*
            ::core::compile_error!("anyhow cannot convert this `BoxError` by itself; write `.map_err(anyhow::Error::from_boxed)?`, or return `Result<T, BoxError>`");
        })
    });
    quote!(fn #unique() {} #(#errors)*)
}

fn is_anyhow(output: &Type) -> bool {
    match &type_arguments(&mut output.clone())[..] {
        [_, error] => has_word(error, "anyhow") && last_name(error) == "Error",
        _ => has_word(output, "anyhow"),
    }
}

/// Finds the like of `cx.timer(..).after(..)?`. It skips the rest of a statement from where a `?`
/// may not return from the function: in a closure, an async block, an item or a macro.
fn tried_setter(body: TokenStream, context: &Ident) -> Option<TokenTree> {
    let tokens = Vec::from_iter(body);
    let words = Vec::from_iter(tokens.iter().map(|token| match token {
        TokenTree::Group(_) => "()".to_owned(),
        other => other.to_string(),
    }));
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let mut is_skipping = false;
    for (at, token) in tokens.iter().enumerate() {
        match words[at..] {
            [";", ..] => is_skipping = false,
            // The name may now be something else than the context.
            ["let" | "mut" | "for" | ".", name, ..] if context == name => return None,
            ["|" | "async" | "fn" | "macro_rules" | "#", ..] | ["!", "()", ..] => {
                is_skipping = true
            }
            _ if is_skipping => {}
            [cx, ".", "timer" | "job", "()", ".", setter, "()", "?", ..]
                if context == cx && SETTERS.contains(&setter) =>
            {
                return Some(tokens[at + 5].clone());
            }
            [cx, ".", "send_after", "()", "?", ..] if context == cx => {
                return Some(tokens[at + 2].clone());
            }
            _ => {
                if let TokenTree::Group(group) = token
                    && let Some(setter) = tried_setter(group.stream(), context)
                {
                    return Some(setter);
                }
            }
        }
    }
    None
}
