//! Generates a `Job` for each function with `#[job]`. Its fields are the function's arguments.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::MetaNameValue;
use syn::ext::IdentExt;

use crate::block::Block;
use crate::function::{Function, StoredArgument, local};

pub(crate) fn generate(block: &Block) -> TokenStream {
    block
        .jobs()
        .map(|(function, options)| job(block, function, options))
        .collect()
}

/// The entries of `GenServer::JOBS`.
pub(crate) fn list(block: &Block) -> TokenStream {
    let (written, generated) = (
        &block.job_types,
        block.jobs().map(|(function, options)| {
            let (cfg, job) = (function.attributes("cfg"), type_of(function, options));
            quote!(#(#cfg)* ::statekeeper::JobType::of::<#job>())
        }),
    );
    quote!(#(::statekeeper::JobType::of::<#written>(),)* #(#generated,)*)
}

fn type_of(function: &Function, options: &[MetaNameValue]) -> TokenStream {
    let default = format_ident!("{}Job", function.variant(), span = function.name.span());
    match options
        .iter()
        .find(|option| option.path.is_ident("type_name"))
    {
        Some(option) => option.value.to_token_stream(),
        None => default.into_token_stream(),
    }
}

fn job(block: &Block, function: &Function, options: &[MetaNameValue]) -> TokenStream {
    let (job, handlers, call) = (
        type_of(function, options),
        block.generated("Actor"),
        block.generated("Call"),
    );
    let [cx, services, actor, value] = ["cx", "services", "actor", "value"].map(local);
    let option = |name| {
        options
            .iter()
            .find(|it| it.path.is_ident(name))
            .map(|it| &it.value)
    };
    let own_name = function.name.unraw().to_string();
    let name = option("name").map_or(quote!(#own_name), |name| quote!(#name));
    let constants = [
        option("attempts").map(|it| quote!(const ATTEMPTS: u32 = #it;)),
        option("backoff").map(|it| quote!(const BACKOFF: ::core::time::Duration = #it;)),
        option("lost_nodes").map(|it| quote!(const LOST_NODES: u32 = #it;)),
        option("concurrency").map(|it| quote!(const CONCURRENCY: u32 = #it;)),
        option("stop_time").map(|it| quote!(const STOP_TIME: ::core::time::Duration = #it;)),
    ];

    // The method of the result gets copies of the arguments that it names.
    let method = block
        .result_of(function, options)
        .expect("the block was checked");
    let (results, copied): (Vec<_>, Vec<_>) =
        method.arguments().partition(|it| it.name == "result");
    let (result, variant) = (&results[0].name, method.variant());
    let copied = Vec::from_iter(copied.iter().map(|it| &it.name));
    let copies = Vec::from_iter((0..copied.len()).map(|at| local(&format!("copy{at}"))));
    let last_call = |outcome| {
        let outcome = quote_spanned!(result.span()=> ::core::result::Result::#outcome(#value));
        quote!(#call::#variant { #(#copied: #copies,)* #result: #outcome })
    };
    let (succeeded, failed) = (last_call(quote!(Ok)), last_call(quote!(Err)));

    let cfg = Vec::from_iter(function.attributes("cfg"));
    let fields = function.arguments().map(StoredArgument::field);
    let names = function.arguments().map(|it| &it.name);
    let run = function.invocation(&block.state, quote!());
    quote! {
        #(#cfg)*
        #[derive(::serde::Serialize, ::serde::Deserialize)]
        struct #job { #(#fields),* }

        #(#cfg)*
        #[allow(unused_variables, clippy::all)]
        impl ::statekeeper::Job for #job {
            const NAME: &'static str = #name;
            #(#constants)*
            type Actor = #handlers;

            async fn run(
                self,
                #actor: &#handlers,
                #cx: &::statekeeper::JobContext<#handlers>,
            ) -> ::core::result::Result<#call, ::statekeeper::BoxError> {
                #(let #copies = ::core::clone::Clone::clone(&self.#copied);)*
                let (Self { #(#names),* }, #services) = (self, &#actor.services);
                let #value = #run?;
                ::core::result::Result::Ok(#succeeded)
            }

            fn failed(self, #value: ::statekeeper::JobFailure) -> #call {
                #(let #copies = self.#copied;)*
                #failed
            }
        }
    }
}
