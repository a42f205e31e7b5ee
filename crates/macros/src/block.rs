//! Parses the `impl` block and the options of the attribute, and checks how its functions fit.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::parse::Parser;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{
    Error, Expr, FnArg, Ident, ImplItem, ItemImpl, LitStr, MetaNameValue, Result, Token, Type,
    parse_quote, parse_quote_spanned,
};

use crate::function::{ATTRIBUTES, FnRole, Function, fail, named};
use crate::types::{
    Returns, ambiguous_error, is_context, last_name, later_value, type_arguments, with_self,
};

/// The options of `#[job]`. All but the first two are constants of `Job`.
const JOB_OPTIONS: [&str; 8] = [
    "result",
    "type_name",
    "name",
    "attempts",
    "backoff",
    "lost_nodes",
    "concurrency",
    "stop_time",
];

/// The constants whose misspellings are refused. A further one would break existing blocks, so
/// the later constants of `GenServer` are absent.
const CONSTANTS: [&str; 5] = [
    "DURABLE",
    "EVENT_VERSION",
    "ON_DISK",
    "RETENTION",
    "VERSION",
];

/// An `impl` block with the attribute.
pub(crate) struct Block {
    /// The type that has the methods.
    pub(crate) state: Type,
    pub(crate) name: LitStr,
    pub(crate) services: Option<Type>,
    /// The refusal for an actor that was not created, and its type.
    pub(crate) missing: Option<(Expr, Type)>,
    pub(crate) event: Option<Type>,
    /// Whether the types of the public methods, the state and the events have schemas.
    pub(crate) openapi: bool,
    pub(crate) attributes: Vec<syn::Attribute>,
    /// The job types that the user has written as `impl Job`.
    pub(crate) job_types: Vec<Type>,
    /// The constants of the tables.
    pub(crate) tables: Vec<Expr>,
    pub(crate) functions: Vec<Function>,
    /// The constants and the other associated functions. Some may belong to the traits.
    others: Vec<(Ident, Vec<syn::Attribute>)>,
}

/// An error that is a failure by its name, but a refusal if the compiler finds it serializable.
pub(crate) struct AmbiguousError {
    /// A constant block of the type `bool`.
    pub(crate) refuses: TokenStream,
    /// The path to the items of its `ErrorRole`.
    pub(crate) role: TokenStream,
}

impl Block {
    pub(crate) fn parse(options: TokenStream, item: &ItemImpl) -> Result<Self> {
        if let Some((path, _)) = &item.trait_ {
            return fail(
                path,
                "put the attribute on the type's own `impl` block, not on that of a trait",
            );
        }
        if !item.generics.params.is_empty() {
            return fail(
                &item.generics,
                "an actor type has one name, so it cannot be generic; implement `GenServer` instead",
            );
        }
        if last_name(&item.self_ty).is_empty() {
            return fail(&item.self_ty, "name a struct or an enum here");
        }
        if let Some(attribute) = named(&item.attrs, "serde").next() {
            return fail(
                attribute,
                "put this attribute on each method or argument that it is for",
            );
        }
        let mut block = Self::with_options(options, item)?;
        for item in &item.items {
            match item {
                ImplItem::Fn(it) => {
                    match Function::parse(it, &block.state, block.services.as_ref())? {
                        Some(function) => block.functions.push(function),
                        None if it.sig.receiver().is_some() => {}
                        None => block.others.push((it.sig.ident.clone(), it.attrs.clone())),
                    }
                }
                // With another type, this is the application's own constant.
                ImplItem::Const(own)
                    if (own.ident == "SECRET_KEYS" || own.ident == "LOG_KEYS")
                        && last_name(&own.ty) != "bool" => {}
                ImplItem::Const(own)
                    if own.ident == "ID_WINDOW" && last_name(&own.ty) != "Duration" => {}
                ImplItem::Const(own)
                    if own.ident == "DROPPED" && !matches!(own.ty, Type::Reference(_)) => {}
                ImplItem::Const(it) => block.others.push((it.ident.clone(), it.attrs.clone())),
                ImplItem::Type(it) => {
                    return fail(
                        it,
                        "name the type of the events in the attribute: `event = YourEvent`",
                    );
                }
                other => {
                    return fail(
                        other,
                        "the attribute cannot see what a macro expands to; move this to another `impl` block",
                    );
                }
            }
        }
        block.check_names()?;
        block.functions.iter().try_for_each(|it| block.check(it))?;
        Ok(block)
    }

    /// The name of a generated type: that of the state, and a suffix.
    pub(crate) fn generated(&self, suffix: &str) -> Ident {
        generated(&self.state, suffix)
    }

    /// The type that the caller of a method gets.
    pub(crate) fn reply(&self, method: &Function) -> Type {
        let Some(AmbiguousError { role, .. }) = self.ambiguous_error(method) else {
            return method.reply(self.missing.as_ref().map(|(_, refusal)| refusal));
        };
        let value = method.owned_value();
        match self.missing {
            Some(_) => parse_quote!(::core::result::Result<#value, #role::Refusal>),
            None => parse_quote!(#role::Reply<#value>),
        }
    }

    /// Gives each `Later` the whole reply of its method, so that the compiler checks a later
    /// refusal too.
    pub(crate) fn complete_later_types(&self, item: &mut ItemImpl) {
        let signatures = item.items.iter_mut().filter_map(|item| match item {
            ImplItem::Fn(function) => Some(&mut function.sig),
            _ => None,
        });
        for signature in signatures {
            if let Some(method) = self.calls().find(|call| call.name == signature.ident)
                && let syn::ReturnType::Type(_, output) = &mut signature.output
                && let Some(value) = later_value(output)
            {
                *value = self.reply(method);
            }
        }
    }

    pub(crate) fn ambiguous_error(&self, method: &Function) -> Option<AmbiguousError> {
        if method.returns != Returns::ValueOrFailure {
            return None;
        }
        let error = ambiguous_error(&method.output)?;
        let missing = match &self.missing {
            Some((_, refusal)) => quote!(#refusal),
            None => quote!(()),
        };
        let refuses = quote!({
            use ::statekeeper::error_role::FailsByDefault as _;
            <::statekeeper::error_role::ErrorProbe<#error>>::REFUSES
        });
        let role = quote!(<#error as ::statekeeper::error_role::ErrorRole<#refuses, #missing>>);
        Some(AmbiguousError { refuses, role })
    }

    /// The functions that are variants of the call enum.
    pub(crate) fn calls(&self) -> impl Iterator<Item = &Function> {
        self.functions
            .iter()
            .filter(|it| !matches!(it.role, FnRole::Job(_) | FnRole::Init))
    }

    /// The jobs, each with its options.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = (&Function, &[MetaNameValue])> {
        self.functions
            .iter()
            .filter_map(|function| match &function.role {
                FnRole::Job(options) => Some((function, &options[..])),
                _ => None,
            })
    }

    /// The method that takes the result of a job.
    pub(crate) fn result_of(&self, job: &Function, options: &[MetaNameValue]) -> Result<&Function> {
        let Some(option) = options.iter().find(|it| it.path.is_ident("result")) else {
            return fail(
                &job.name,
                "name the method that takes the job's result: `#[job(result = your_method)]`",
            );
        };
        let is_named = |method: &&Function| matches!(&option.value, Expr::Path(it) if it.path.is_ident(&method.name));
        match self.calls().find(is_named) {
            Some(method) => Ok(method),
            None => fail(&option.value, "this block has no method of that name"),
        }
    }

    /// The constant or associated function of that name, with its `cfg` attributes.
    pub(crate) fn others<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Ident, Vec<&'a syn::Attribute>)> {
        let found = self.others.iter().filter(move |it| it.0 == name);
        found.map(|(name, attributes)| (name, named(attributes, "cfg").collect()))
    }

    fn with_options(options: TokenStream, item: &ItemImpl) -> Result<Self> {
        let (state, mut openapi) = (&*item.self_ty, false);
        let (mut name, mut services, mut missing, mut event) = (None, None, None, None);
        let mut job_types = Vec::new();
        let mut tables = Vec::new();
        let parser = syn::meta::parser(|option| {
            match option.path.require_ident()?.to_string().as_str() {
                "name" => name = Some(option.value()?.parse()?),
                "services" => services = Some(option.value()?.parse()?),
                "event" => event = Some(with_self(&option.value()?.parse::<Type>()?, state)?),
                "missing" => missing = Some(variant_and_enum(option.value()?.parse()?)?),
                "openapi" => openapi = true,
                "jobs" => {
                    let list;
                    syn::parenthesized!(list in option.input);
                    job_types.extend(Punctuated::<Type, Token![,]>::parse_terminated(&list)?);
                }
                "tables" => {
                    let list;
                    syn::parenthesized!(list in option.input);
                    tables.extend(Punctuated::<Expr, Token![,]>::parse_terminated(&list)?);
                }
                _ => return Err(option.error(
                    "the options are `name`, `services`, `event`, `missing`, `jobs`, `tables` and `openapi`; set others as constants of the block, such as `const DURABLE: bool = true;`",
                )),
            }
            Ok(())
        });
        parser.parse2(options)?;
        let advice =
            "give the actor type the name under which it is stored: `#[actor(name = \"counter\")]`";
        Ok(Self {
            state: state.clone(),
            name: name.ok_or_else(|| Error::new(Span::call_site(), advice))?,
            services,
            missing,
            event,
            openapi,
            attributes: item.attrs.clone(),
            job_types,
            tables,
            functions: Vec::new(),
            others: Vec::new(),
        })
    }

    /// Refuses the names that would be ignored, or would collide.
    fn check_names(&self) -> Result<()> {
        for name in self
            .others
            .iter()
            .map(|it| &it.0)
            .chain(self.functions.iter().map(|it| &it.name))
        {
            let advice = match name.to_string().as_str() {
                "actor" => "the function `actor` is generated; choose another name",
                "NAME" => "set the name in the attribute: `name = \"..\"`",
                "SURE" => "this constant is called `DURABLE`",
                "PUBLIC_CALLS" => "mark each public method with `#[public]` instead",
                "JOBS" => "list job types in the attribute: `jobs(YourJob)`",
                "EVENT_VERSION" | "RETENTION" | "migrate_event" if self.event.is_none() => {
                    "this needs the type of the events in the attribute: `event = YourEvent`"
                }
                other => match CONSTANTS
                    .iter()
                    .find(|known| is_typo(other.as_bytes(), known.as_bytes()))
                {
                    Some(known) => &format!("did you mean `{known}`? If not, choose another name"),
                    None => continue,
                },
            };
            return fail(name, advice);
        }
        let mut stored = Vec::new();
        for call in self
            .calls()
            .filter(|it| it.attributes("cfg").next().is_none())
        {
            let name = call.stored_name();
            if stored.contains(&name) {
                return fail(
                    &call.name,
                    &format!("another method is stored as \"{name}\"; give each a name of its own"),
                );
            }
            stored.push(name);
        }
        let creates = self.calls().any(|it| matches!(it.role, FnRole::Create(_)));
        match &self.missing {
            _ if self.calls().next().is_none() => fail(
                &self.state,
                "an actor needs a method with `&self` or `&mut self`",
            ),
            Some((missing, _)) if !creates => fail(
                missing,
                "nothing creates this actor; add a function with `#[create(exists = ..)]` that returns `Self`",
            ),
            _ => Ok(()),
        }
    }

    fn check(&self, function: &Function) -> Result<()> {
        let name = &function.name;
        match (&function.role, function.returns) {
            (role, _) if function.replies_later && !matches!(role, FnRole::Write) => fail(
                name,
                "only a method with `&mut self` can reply later, since the actor stores the pending reply",
            ),
            (FnRole::Create(_), _) if self.missing.is_none() => fail(
                name,
                "name the refusal for an actor that was not created, in the attribute: `missing = YourError::NotFound`",
            ),
            (FnRole::Init, _) if self.missing.is_some() => fail(
                name,
                "an actor with `missing` begins with its `#[create]` function; remove `init`",
            ),
            (FnRole::Init, Returns::ValueOrRefusal | Returns::Reply) => fail(
                name,
                "`init` cannot refuse; return `Self` or `Result<Self, BoxError>`",
            ),
            (FnRole::Init, _) => match function.arguments().next() {
                Some(it) => fail(
                    &it.name,
                    "`init` has no caller to give arguments; for those, use `#[create]`",
                ),
                None => Ok(()),
            },
            (FnRole::Job(options), returns) => {
                if let Some(unknown) = options
                    .iter()
                    .find(|it| !JOB_OPTIONS.iter().any(|known| it.path.is_ident(known)))
                {
                    return fail(
                        &unknown.path,
                        &format!("the options of a job are: {}", JOB_OPTIONS.join(", ")),
                    );
                }
                if returns != Returns::ValueOrFailure {
                    return fail(
                        name,
                        "a job returns `Result<T, BoxError>`, and an error makes it try again",
                    );
                }
                let method = self.result_of(function, options)?;
                let mut others = method.arguments().filter(|it| it.name != "result");
                if let Some(unknown) =
                    others.find(|it| function.arguments().all(|own| own.name != it.name))
                {
                    return fail(
                        &unknown.name,
                        &format!(
                            "this method gets `result` and the arguments of the job `{name}`; use one of these names"
                        ),
                    );
                }
                match method.arguments().any(|it| it.name == "result") {
                    true => Ok(()),
                    false => fail(
                        &method.name,
                        "add the argument `result: Result<T, JobFailure>`",
                    ),
                }
            }
            _ => Ok(()),
        }
    }
}

/// Makes the block plain Rust. It loses the attributes that the macro consumes, and each
/// `Context<Self>` gets the generated `GenServer` as its type.
pub(crate) fn strip(item: &mut ItemImpl) {
    let state = (*item.self_ty).clone();
    let is_kept = |it: &syn::Attribute| !ATTRIBUTES.iter().any(|name| it.path().is_ident(name));
    item.attrs
        .retain(|attribute| !attribute.path().is_ident("serde"));
    for item in &mut item.items {
        let ImplItem::Fn(function) = item else {
            continue;
        };
        function.attrs.retain(is_kept);
        for input in &mut function.sig.inputs {
            let FnArg::Typed(typed) = input else { continue };
            let is_for_schema = |it: &syn::Attribute| {
                ["doc", "schemars"]
                    .iter()
                    .any(|name| it.path().is_ident(name))
            };
            typed.attrs.retain(|it| is_kept(it) && !is_for_schema(it));
            if let Type::Reference(to) = &mut *typed.ty
                && is_context(&to.elem)
                && let [of] = &mut type_arguments(&mut to.elem)[..]
                && ["Self", &last_name(&state)].contains(&&*last_name(of))
            {
                let handlers = generated(&state, "Actor");
                **of = parse_quote_spanned!(of.span()=> #handlers);
            }
        }
    }
}

/// Whether a name differs from a known one in one letter, or in the order of two neighbours.
fn is_typo(name: &[u8], known: &[u8]) -> bool {
    match (name, known) {
        ([a, name @ ..], [b, known @ ..]) | ([name @ .., a], [known @ .., b]) if a == b => {
            is_typo(name, known)
        }
        ([a, b], swapped) => swapped == [*b, *a],
        _ => name.len().max(known.len()) == 1,
    }
}

fn generated(state: &Type, suffix: &str) -> Ident {
    format_ident!("{}{suffix}", last_name(state), span = state.span())
}

/// A variant such as `Refusal::NotFound`, and its enum.
fn variant_and_enum(variant: Expr) -> Result<(Expr, Type)> {
    let segments = match &variant {
        Expr::Path(it) => Vec::from_iter(&it.path.segments),
        _ => Vec::new(),
    };
    let kind = match segments.split_last() {
        Some((_, path)) if !path.is_empty() => parse_quote!(#(#path)::*),
        _ => {
            return fail(
                &variant,
                "name a variant without fields, with its enum: `missing = YourError::NotFound`",
            );
        }
    };
    Ok((variant, kind))
}
