//! Generates the description of a block's public methods, for the typed HTTP API.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::Attribute;
use syn::spanned::Spanned;

use crate::block::{AmbiguousError, Block};
use crate::function::{FnRole, Function, local, named};
use crate::types::{Returns, last_name};

pub(crate) fn generate(block: &Block) -> TokenStream {
    let (handlers, interface) = (block.generated("Actor"), local("interface"));
    let about = doc_text(named(&block.attributes, "doc"));
    let methods = block.calls().filter(|it| it.has_route()).map(|function| {
        let (cfg, method) = (function.attributes("cfg"), method(block, function));
        quote!(#(#cfg)* let #interface = { #method };)
    });
    let schemas = block.openapi.then(|| {
        let (state, event) = (&block.state, block.event.iter());
        quote_spanned!(state.span()=> .state_schema::<#state>() #(.event_schema::<#event>())*)
    });
    let method_enum = method_enum(block);
    let generated = quote! {
        #method_enum

        #[allow(dead_code, clippy::all)]
        impl ::statekeeper::http::HasInterface for #handlers {
            #[inline]
            fn interface() -> ::statekeeper::http::Interface {
                // An alias may hide the type of a refusal.
                trait GeneratedRefusingReply { type Refusal; }
                impl<T, E> GeneratedRefusingReply for ::core::result::Result<T, E> { type Refusal = E; }

                // The inherent constant takes precedence, if the type implements `Refusal`. The
                // other one is the default of that trait.
                struct GeneratedStatusProbe<E>(E);
                trait GeneratedDefaultStatus<E> { const STATUS: fn(&E) -> u16 = |_| 409; }
                impl<E> GeneratedDefaultStatus<E> for GeneratedStatusProbe<E> {}
                impl<E: ::statekeeper::Refusal> GeneratedStatusProbe<E> {
                    const STATUS: fn(&E) -> u16 = ::statekeeper::Refusal::http_status;
                }

                let #interface = ::statekeeper::http::Interface::new(#about) #schemas;
                #(#methods)*
                #interface
            }
        }
    };
    match block.openapi {
        // Without the feature, the compiler then names what is missing.
        true => generated,
        false => quote!(::statekeeper::if_http! { #generated }),
    }
}

/// The enum of the methods that have routes. It is in an unnamed constant, so that its name cannot
/// collide with one of the user's.
fn method_enum(block: &Block) -> TokenStream {
    let handlers = block.generated("Actor");
    let methods = format_ident!("{}Method", last_name(&block.state));
    let routed = || block.calls().filter(|function| function.has_route());
    let variants = routed().map(|function| {
        let cfg = function.attributes("cfg");
        let about = format!("The method `{}`.", function.name);
        let variant = function.variant();
        quote!(#(#cfg)* #[doc = #about] #variant)
    });
    let entries = routed().map(|function| {
        let cfg = function.attributes("cfg");
        let name = function.stored_name();
        let variant = function.variant();
        let action = match function.role {
            FnRole::Read => quote!(Read),
            _ => quote!(Write),
        };
        quote!(#(#cfg)* (::statekeeper::http::Action::#action(#name), #methods::#variant))
    });
    quote! {
        #[allow(unreachable_pub, clippy::all)]
        const _: () = {
            /// The methods that have routes in a typed API.
            #[derive(::core::clone::Clone, ::core::marker::Copy, ::core::fmt::Debug)]
            #[derive(::core::cmp::PartialEq, ::core::cmp::Eq)]
            pub enum #methods { #(#variants,)* }

            impl ::statekeeper::http::HasMethods for #handlers {
                type Method = #methods;
                const METHODS: &'static [(::statekeeper::http::Action, #methods)] = &[#(#entries,)*];
            }
        };
    }
}

/// The statements that add the `PublicMethod` of a function to the interface, and end in that.
fn method(block: &Block, function: &Function) -> TokenStream {
    let (span, name) = (function.output_span(), function.stored_name());
    let (reply, value) = (block.reply(function), function.owned_value());
    let kind = match function.role {
        FnRole::Read => quote!(read),
        _ => quote!(write),
    };
    let can_refuse = matches!(function.returns, Returns::ValueOrRefusal | Returns::Reply);
    let about = doc_text(function.attributes("doc"));
    // The struct must not shadow the type of an argument, so only its schema has the plain name.
    let title = format!("{}{}Arguments", last_name(&block.state), function.variant());
    let arguments = format_ident!("Generated{title}");
    let schemas = block
        .openapi
        .then(|| quote_spanned!(span=> .schemas::<#arguments>()));
    let add = |refusal: Option<TokenStream>| {
        let interface = local("interface");
        let refusal = refusal.iter();
        quote_spanned! {span=>
            #interface.method(
                ::statekeeper::http::PublicMethod::<#value>::#kind(#name)
                    #(.refusal(<GeneratedStatusProbe<#refusal>>::STATUS))* .about(#about) #schemas
            )
        }
    };
    let method = if can_refuse || block.missing.is_some() {
        add(Some(
            quote_spanned!(span=> <#reply as GeneratedRefusingReply>::Refusal),
        ))
    } else if let Some(AmbiguousError { refuses, role }) = block.ambiguous_error(function) {
        let [refusing, plain] = [Some(quote!(#role::Refusal)), None].map(add);
        quote!(if const #refuses { #refusing } else { #plain })
    } else {
        add(None)
    };
    if !block.openapi {
        return method;
    }
    let fields = function.arguments().map(|it| it.schema_field());
    let renaming = function.serde_option("rename_all").into_iter();
    quote_spanned! {span=>
        #[derive(::schemars::JsonSchema)]
        #[schemars(rename = #title)]
        #(#[serde(#renaming)])*
        struct #arguments { #(#fields),* }

        #method
    }
}

/// An expression for the text of these doc comments.
fn doc_text<'a>(comments: impl Iterator<Item = &'a Attribute>) -> TokenStream {
    let lines = comments.filter_map(|it| it.meta.require_name_value().ok());
    let lines = lines.map(|it| &it.value);
    quote!(::core::concat!(#(#lines, "\n"),*))
}
