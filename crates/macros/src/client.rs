//! Generates the client of a block: a method for each call, and those of the actor's handle.
//!
//! The client has no `Deref` to the handle. The compiler would skip a user's private method
//! `delete`, and pick that of the handle.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::{ImplItem, ItemImpl, parse_quote};

use crate::block::Block;
use crate::function::{FnRole, Function};
use crate::types::last_name;

pub(crate) fn generate(block: &Block) -> TokenStream {
    let [handlers, client] = ["Actor", "Client"].map(|it| block.generated(it));
    let about = format!(
        "A handle to one actor of the type `{}`, wherever it runs.",
        last_name(&block.state)
    );
    let (methods, handle_methods) = (
        block.calls().map(|it| method(block, it)),
        handle_methods(block),
    );
    quote! {
        #[doc = #about]
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        #[allow(unreachable_pub)]
        pub struct #client(::statekeeper::Server<#handlers>);

        #[allow(dead_code, private_interfaces, unreachable_pub, clippy::all)]
        impl #client {
            #(#methods)*
            #handle_methods
        }

        impl ::core::convert::From<::statekeeper::Server<#handlers>> for #client {
            fn from(actor: ::statekeeper::Server<#handlers>) -> Self {
                Self(actor)
            }
        }

        impl ::core::convert::AsRef<::statekeeper::Server<#handlers>> for #client {
            fn as_ref(&self) -> &::statekeeper::Server<#handlers> {
                &self.0
            }
        }
    }
}

/// The method that builds the request for a call. It has the visibility and the comment of the
/// user's method.
fn method(block: &Block, function: &Function) -> TokenStream {
    let Function {
        name, visibility, ..
    } = function;
    let attributes = function.attributes("doc").chain(function.attributes("cfg"));
    let (handlers, call, variant) = (
        block.generated("Actor"),
        block.generated("Call"),
        function.variant(),
    );
    let (names, kinds): (Vec<_>, Vec<_>) =
        function.arguments().map(|it| (&it.name, &it.kind)).unzip();
    let reply = block.reply(function);
    let is_read = matches!(function.role, FnRole::Read);
    let request =
        quote_spanned!(function.output_span()=> ::statekeeper::Server::request::<#reply, #is_read>);
    quote! {
        #(#attributes)*
        #visibility fn #name(&self, #(#names: #kinds),*) -> ::statekeeper::ActorRequest<
            #handlers,
            impl ::core::future::Future<Output = ::core::result::Result<#reply, ::statekeeper::CallError>> + ::core::marker::Send + use<>,
            #is_read,
        > {
            #request(&self.0, #call::#variant { #(#names),* })
        }
    }
}

/// The methods of the handle, except those whose names the user's methods have.
fn handle_methods(block: &Block) -> TokenStream {
    let state = &block.state;
    let duration = quote!(::core::time::Duration);
    let id = quote!(impl ::core::convert::Into<::statekeeper::CallId>);
    let result = |value| quote!(::core::result::Result<#value, ::statekeeper::CallError>);
    let (read, nothing) = (
        result(quote!(::core::option::Option<#state>)),
        result(quote!(())),
    );
    let timers = result(quote!(::std::vec::Vec<::statekeeper::TimerInfo>));
    let flatten = block
        .missing
        .is_some()
        .then(|| quote!(.map(::core::option::Option::flatten)));
    let events = block.event.iter();
    let mut all: ItemImpl = parse_quote! {
        impl Client {
            /// Makes the calls idempotent.
            #[must_use]
            pub fn with_id(self, id: #id) -> Self { Self(self.0.with_id(id)) }
            /// Names the user for whom the calls are made.
            #[must_use]
            pub fn with_caller(self, name: &str) -> Self { Self(self.0.with_caller(name)) }
            /// Retries each call for at most this time.
            #[must_use]
            pub fn retry_for(self, time: #duration) -> Self { Self(self.0.retry_for(time)) }
            /// Sets the timeout of each call.
            #[must_use]
            pub fn timeout(self, timeout: #duration) -> Self { Self(self.0.timeout(timeout)) }
            /// Demands that each reply waits for the disks.
            #[must_use]
            pub fn durable(self) -> Self { Self(self.0.durable()) }
            /// Lets each reply wait for no disk.
            #[must_use]
            pub fn write_behind(self) -> Self { Self(self.0.write_behind()) }
            /// Reads the state, after the queued calls.
            pub async fn state(&self) -> #read { self.0.state().await #flatten }
            /// Reads the latest committed state.
            pub async fn committed_state(&self) -> #read { self.0.committed_state().await #flatten }
            /// Deletes the actor.
            pub fn delete(&self) -> ::statekeeper::Deletion<'_> { self.0.delete() }
            /// Lists the actor's timers.
            pub async fn timers(&self) -> #timers { self.0.timers().await }
            /// Waits for a later version.
            pub async fn changed(&self, since: &mut ::statekeeper::Version) -> #nothing { self.0.changed(since).await }
            #(
                /// A handle to the actor's history.
                pub fn events(&self) -> ::statekeeper::Events<#events> { self.0.events() }
            )*
        }
    };
    all.items.retain_mut(|item| {
        let ImplItem::Fn(method) = item else {
            return true;
        };
        let name = &method.sig.ident;
        let link = format!(" See [`Server::{name}`](::statekeeper::Server::{name}).");
        method.attrs.push(parse_quote!(#[doc = #link]));
        method.attrs.push(parse_quote!(#[inline]));
        block.calls().all(|it| it.name.unraw() != *name)
    });
    let methods = all.items;
    quote!(#(#methods)*)
}
