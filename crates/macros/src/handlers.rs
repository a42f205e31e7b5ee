//! Generates the `GenServer` of a block, its call enum, and the impls of the traits beside it.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;

use crate::block::{AmbiguousError, Block};
use crate::function::{FnRole, Function, StoredArgument, local};
use crate::jobs;
use crate::types::{Returns, last_name};

pub(crate) fn generate(block: &Block) -> TokenStream {
    let Block { state, name, .. } = block;
    let [handlers, call, client] = ["Actor", "Call", "Client"].map(|it| block.generated(it));
    let [cx, services, request, current] = ["cx", "services", "call", "state"].map(local);
    let (services_type, parameter, value) = match &block.services {
        Some(kind) => (quote!(#kind), quote!(#services: #kind), quote!(#services)),
        None => (quote!(()), quote!(), quote!(())),
    };
    let stored = match block.missing {
        Some(_) => quote!(::core::option::Option<#state>),
        None => quote!(#state),
    };
    let variants = block.calls().map(variant);
    let arms = block.calls().map(|it| arm(block, it));
    let public = block.calls().map(|function| {
        let (cfg, variant) = (function.attributes("cfg"), function.variant());
        let is_public = function.is_public();
        quote!(#(#cfg)* #call::#variant { .. } => #is_public)
    });
    let reads = block.calls().map(|function| {
        let (cfg, variant) = (function.attributes("cfg"), function.variant());
        let is_read = matches!(function.role, FnRole::Read);
        quote!(#(#cfg)* #call::#variant { .. } => #is_read)
    });
    let public_names = block.calls().filter(|it| it.is_public()).map(|function| {
        let (cfg, name) = (function.attributes("cfg"), function.stored_name());
        quote!(#(#cfg)* #name)
    });
    let (init, jobs, checks) = (init(block), jobs::list(block), alias_checks(block));
    let (items, history) = (trait_items(block), history(block));
    let tables = &block.tables;
    let replies = block.calls().map(|function| {
        let (cfg, name) = (function.attributes("cfg"), function.stored_name());
        let reply = block.reply(function);
        quote!(#(#cfg)* ::statekeeper::ReplyType::of::<#reply>(#name))
    });
    let about = |what: &str| format!("The {what} of the actor type `{}`.", last_name(state));
    let (about_handlers, about_call) = (about("`GenServer`"), about("stored calls"));
    quote! {
        #checks

        #[doc = #about_call]
        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_debug_implementations, private_interfaces, unreachable_pub)]
        #[allow(clippy::enum_variant_names, clippy::large_enum_variant)]
        pub enum #call { #(#variants,)* }

        // The macro cannot see whether the state is `pub`. As a type parameter, the state limits
        // the visibility of these impls, so they may name a private type.
        #[doc = #about_handlers]
        #[allow(dead_code, missing_debug_implementations, private_interfaces, unreachable_pub)]
        pub struct #handlers<S = #state> {
            /// The services that the application has registered.
            pub services: #services_type,
            state: ::core::marker::PhantomData<fn(S)>,
        }

        #[allow(dead_code, private_interfaces, unreachable_pub)]
        impl #state {
            /// The name under which this actor type is stored.
            pub const NAME: &'static str = #name;

            /// The value that registers this actor type.
            pub fn actor(#parameter) -> #handlers {
                #handlers { services: #value, state: ::core::marker::PhantomData }
            }
        }

        #[allow(unreachable_code, unused_variables, clippy::all)]
        impl ::statekeeper::GenServer for #handlers {
            const NAME: &'static str = #name;
            const JOBS: &'static [::statekeeper::JobType<Self>] = &[#jobs];
            const TABLES: &'static [::statekeeper::TableType] = &[#(::statekeeper::TableType::of(&#tables)),*];
            const REPLIES: &'static [::statekeeper::ReplyType] = &[#(#replies),*];
            const PUBLIC_CALLS: ::statekeeper::CallFilter<#call> =
                ::statekeeper::CallFilter::only(|#request| match #request { #(#public,)* })
                    .explaining(&[#(#public_names),*]);
            type State = #stored;
            type Call = #call;

            async fn init(
                &self,
                #cx: &::statekeeper::Context<Self>,
            ) -> ::core::result::Result<#stored, ::statekeeper::BoxError> {
                let #services = &self.services;
                ::core::result::Result::Ok(#init)
            }

            async fn handle_call(
                &self,
                #cx: &::statekeeper::Context<Self>,
                #request: #call,
                #current: &mut #stored,
            ) -> ::core::result::Result<::statekeeper::Answer, ::statekeeper::BoxError> {
                let #services = &self.services;
                match #request { #(#arms)* }
            }

            fn is_read(#request: &#call) -> bool {
                match *#request { #(#reads,)* }
            }

            #items
        }

        #history

        impl ::statekeeper::ActorType for #state {
            type Actor = #handlers;
            type Client = #client;
        }

        impl ::statekeeper::HasClient for #handlers {
            type Client = #client;
        }

        impl<F, const IS_READ: bool> ::statekeeper::Accepts<::statekeeper::ActorRequest<Self, F, IS_READ>> for #handlers {
            fn own_call(
                #request: ::statekeeper::ActorRequest<Self, F, IS_READ>,
                key: &str,
            ) -> ::core::result::Result<#call, ::statekeeper::CallError> {
                #request.into_call_for(key)
            }
        }

        impl ::statekeeper::testing::IntoSimulatedActor<Self> for #handlers {
            #[inline]
            fn register_in(self, simulation: ::statekeeper::testing::Simulation) -> ::statekeeper::testing::Simulation {
                ::statekeeper::ActorRegistry::register(simulation, self)
            }
        }
    }
}

/// A variant always has braces, so that it can gain an argument.
fn variant(function: &Function) -> TokenStream {
    let (cfg, serde) = (function.attributes("cfg"), function.attributes("serde"));
    let name = function.stored_name();
    let rename = function
        .renamed()
        .is_none()
        .then(|| quote!(#[serde(rename = #name)]));
    let (variant, fields) = (
        function.variant(),
        function.arguments().map(StoredArgument::field),
    );
    let about = format!("A call of the method `{}`.", function.name);
    quote!(#(#cfg)* #[doc = #about] #rename #(#serde)* #variant { #(#fields),* })
}

/// The arm of `handle_call` that runs a method, and replies.
fn arm(block: &Block, function: &Function) -> TokenStream {
    let [cx, state, value] = ["cx", "state", "value"].map(local);
    let span = function.output_span();
    let reply = block.reply(function);
    let refuse = |refusal: &syn::Expr| quote_spanned!(span=> return ::statekeeper::ReplyTo::<#reply>::NOBODY.refuse(::core::convert::From::from(#refusal)));
    let (guard, receiver) = match (&function.role, &block.missing) {
        (FnRole::Create(exists), _) => {
            let refuse = refuse(exists);
            (quote!(if #state.is_some() { #refuse; }), quote!())
        }
        (_, Some((missing, _))) => {
            let refuse = refuse(missing);
            (
                quote!(let ::core::option::Option::Some(#state) = #state else { #refuse; };),
                quote!(#state,),
            )
        }
        (_, None) => (quote!(), quote!(#state,)),
    };
    let is_read = matches!(function.role, FnRole::Read);
    let mut run = function.invocation(&block.state, receiver);
    if is_read && function.takes_context() {
        run = quote_spanned!(span=> #cx.read_only(async { #run }).await?);
    }
    let ambiguous = block.ambiguous_error(function);
    let (mut run, may_refuse) = match function.returns {
        Returns::Value => (run, false),
        Returns::ValueOrFailure => match &ambiguous {
            Some(AmbiguousError { role, .. }) => (quote_spanned!(span=> #role::split(#run)?), true),
            None => (quote_spanned!(span=> #run?), false),
        },
        Returns::ValueOrRefusal => (run, true),
        Returns::Reply => (
            quote_spanned!(span=> ::statekeeper::MethodError::split(#run)?),
            true,
        ),
    };
    if let (Some((_, refusal)), false) = (&block.missing, may_refuse) {
        run = quote_spanned!(span=> ::core::result::Result::<_, #refusal>::Ok(#run));
    }
    if let FnRole::Create(_) = function.role {
        run = quote_spanned!(span=> #run.map(|#value| *#state = ::core::option::Option::Some(#value)));
    }
    let reply_to = quote_spanned!(span=> ::statekeeper::ReplyTo);
    let check = quote_spanned!(span=> #reply_to::<#reply>::NOBODY.check_round_trip(&#value););
    let plain = quote_spanned!(span=> #check #reply_to::reply(#reply_to::NOBODY, &#value));
    let refusing =
        quote_spanned!(span=> #check #reply_to::reply_or_refuse(#reply_to::NOBODY, #value));
    let is_result = may_refuse || block.missing.is_some();
    let later = quote_spanned!(span=> #reply_to::<#reply>::NOBODY.reply_later(#value));
    let answer = match ambiguous {
        _ if function.replies_later && !is_result => later,
        // With an ambiguous error the reply may be no `Result`, so the refusal names its own type.
        _ if function.replies_later => quote_spanned! {span=>
            match #value {
                ::core::result::Result::Ok(#value) => #later,
                ::core::result::Result::Err(#value) => #reply_to::<::core::result::Result<(), _>>::NOBODY.refuse(#value),
            }
        },
        _ if block.missing.is_some() => refusing,
        Some(AmbiguousError { refuses, .. }) => quote! {
            if const #refuses { #refusing } else {
                let ::core::result::Result::Ok(#value) = #value else { ::core::unreachable!() };
                #plain
            }
        },
        None if may_refuse => refusing,
        None => plain,
    };
    let unchanged = is_read.then(|| quote!(.map(::statekeeper::Answer::unchanged)));
    let (cfg, call, variant) = (
        function.attributes("cfg"),
        block.generated("Call"),
        function.variant(),
    );
    let names = function.arguments().map(|it| &it.name);
    quote! {
        #(#cfg)* #call::#variant { #(#names),* } => {
            #guard
            let #value = #run;
            #answer #unchanged
        }
    }
}

/// The state of a new actor.
fn init(block: &Block) -> TokenStream {
    let state = &block.state;
    match block
        .functions
        .iter()
        .find(|it| matches!(it.role, FnRole::Init))
    {
        Some(init) => {
            let run = init.invocation(state, quote!());
            let check = (init.returns == Returns::ValueOrFailure).then(|| quote!(?));
            quote!(#run #check)
        }
        None if block.missing.is_some() => quote!(::core::option::Option::None),
        None => quote_spanned!(state.span()=> <#state as ::core::default::Default>::default()),
    }
}

/// The items of `GenServer` that the block defines under the same names.
fn trait_items(block: &Block) -> TokenStream {
    let state = &block.state;
    let (wrap, unwrap) = match block.missing {
        Some(_) => (
            quote!(.map(::core::option::Option::Some)),
            quote!(.and_then(::core::option::Option::as_mut)),
        ),
        None => (quote!(), quote!()),
    };
    let [version, stored, value, call] = ["version", "stored", "state", "call"].map(local);
    let result = |kind| quote!(::core::result::Result<#kind, ::statekeeper::BoxError>);
    let (state_result, call_result) = (result(quote!(Self::State)), result(quote!(Self::Call)));
    let stored_value = quote!(#stored: ::statekeeper::StoredValue<'_>);
    // A missing actor is never stored, so null is the serialization of a state.
    let null_state = block.missing.as_ref().map(|_| quote! {
        const NULL_STATE: fn(::statekeeper::StoredValue<'_>) -> ::core::option::Option<Self::State> =
            |#stored| #stored.read().ok() #wrap;
    });
    let events = block.event.as_ref().map(|_| {
        quote! {
            const EVENTS: ::core::option::Option<::statekeeper::EventType> =
                ::core::option::Option::Some(::statekeeper::EventType::of::<Self>());
        }
    });
    let has_redact = block.others("redact").next().is_some();
    let mut created_by_reads = constant(block, "CREATED_BY_READS", quote!(bool));
    if created_by_reads.is_empty() {
        let mut roles = block.functions.iter().map(|function| &function.role);
        let has_init = roles.any(|role| matches!(role, FnRole::Init));
        created_by_reads = quote!(const CREATED_BY_READS: bool = #has_init;);
    }
    TokenStream::from_iter([
        null_state.unwrap_or_default(),
        events.unwrap_or_default(),
        quote!(const MAY_REDACT: bool = #has_redact;),
        constant(block, "VERSION", quote!(u32)),
        constant(block, "DROPPED", quote!(&'static [&'static str])),
        constant(block, "ON_DISK", quote!(bool)),
        constant(block, "DURABLE", quote!(bool)),
        constant(block, "WRITE_BEHIND", quote!(bool)),
        constant(block, "ID_WINDOW", quote!(::core::time::Duration)),
        constant(block, "LENIENT_CALLS", quote!(bool)),
        created_by_reads,
        constant(block, "LOG_KEYS", quote!(bool)),
        constant(block, "SECRET_KEYS", quote!(bool)),
        item(block, "migrate", |name| {
            quote_spanned! {name.span()=>
                fn #name(#version: u32, #stored_value) -> #state_result { <#state>::#name(#version, #stored) #wrap }
            }
        }),
        item(block, "migrate_call", |name| {
            quote_spanned! {name.span()=>
                fn #name(#stored_value) -> #call_result { <#state>::#name(#stored) }
            }
        }),
        item(block, "redact", |name| {
            quote_spanned! {name.span()=>
                fn #name(&self, #value: ::core::option::Option<&mut Self::State>, #call: &mut Self::Call) {
                    <#state>::#name(#value #unwrap, #call)
                }
            }
        }),
        item(block, "restart", |name| {
            quote_spanned! {name.span()=>
                fn #name(&self) -> ::statekeeper::Restart { <#state>::#name() }
            }
        }),
    ])
}

fn history(block: &Block) -> Option<TokenStream> {
    let (state, event, handlers) = (
        &block.state,
        block.event.as_ref()?,
        block.generated("Actor"),
    );
    let [version, stored] = ["version", "stored"].map(local);
    let items = [
        constant(block, "EVENT_VERSION", quote!(u32)),
        constant(block, "RETENTION", quote!(::statekeeper::Retention)),
        item(block, "migrate_event", |name| {
            quote_spanned! {name.span()=>
                fn #name(#version: u32, #stored: ::statekeeper::StoredValue<'_>) -> ::core::result::Result<#event, ::statekeeper::BoxError> {
                    <#state>::#name(#version, #stored)
                }
            }
        }),
    ];
    Some(quote!(impl ::statekeeper::History for #handlers { type Event = #event; #(#items)* }))
}

fn constant(block: &Block, name: &str, kind: TokenStream) -> TokenStream {
    let state = &block.state;
    item(
        block,
        name,
        |name| quote_spanned!(name.span()=> const #name: #kind = <#state>::#name;),
    )
}

/// The trait's item of that name, if the block has one.
fn item(block: &Block, name: &str, define: impl Fn(&syn::Ident) -> TokenStream) -> TokenStream {
    TokenStream::from_iter(block.others(name).map(|(name, cfg)| {
        let item = define(name);
        quote!(#(#cfg)* #item)
    }))
}

/// Fails to compile, with advice, if an alias hides the form of a return type.
///
/// A plain reply must not be a `Result`, since its `Err` would commit. An inherent constant takes
/// precedence over that of a trait, which tells the two cases apart.
fn alias_checks(block: &Block) -> TokenStream {
    let checks = block.calls().map(|function| {
        let (cfg, value, span) = (function.attributes("cfg"), &function.value, function.output_span());
        let reply = block.reply(function);
        let check = match function.returns {
            Returns::Value | Returns::ValueOrFailure => quote_spanned! {span=>
                ::core::assert!(
                    !<ReplyProbe<#value>>::IS_RESULT,
                    "an `Err` of this reply would not roll back; write the return type as `Result<T, E>` or `Reply<T, E>`, without an alias",
                )
            },
            Returns::ValueOrRefusal => quote_spanned!(span=> can_refuse::<#reply>()),
            Returns::Reply => quote!(()),
        };
        quote!(#(#cfg)* [(); { #check; 0 }])
    });
    quote! {
        #[allow(dead_code, clippy::all)]
        const _: () = {
            struct ReplyProbe<T>(T);
            trait PlainReply { const IS_RESULT: bool = false; }
            impl<T> PlainReply for ReplyProbe<T> {}
            impl<T, E> ReplyProbe<::core::result::Result<T, E>> { const IS_RESULT: bool = true; }

            #[diagnostic::on_unimplemented(
                message = "the `Err` of this method is a refusal, but cannot be serialized",
                note = "derive `Serialize` and `Deserialize` for it; or to fail instead, write `Result<T, BoxError>` or `anyhow::Result<T>`, without an alias or an import of `Result`"
            )]
            trait CanRefuse {}
            #[diagnostic::do_not_recommend]
            impl<T, E: ::serde::Serialize> CanRefuse for ::core::result::Result<T, E> {}
            const fn can_refuse<R: CanRefuse>() {}

            // The compiler checks the types of fields before any function, so the advice is first.
            struct GeneratedChecks(#(#checks),*);
        };
    }
}
