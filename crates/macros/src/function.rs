//! Parses one function of the block: its role, its parameters and its return type.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Expr, ExprLit, FnArg, Ident, ImplItemFn, Lit, Meta, MetaNameValue, Pat,
    PatType, ReceiverKind, Result, ReturnType, Signature, Token, Type, Visibility, parse_quote,
};

use crate::types::{
    Returns, borrows, classify, has_word, is_context, last_name, later_value, owned,
    type_arguments, ungrouped, with_self,
};

/// The attributes of a function that the macro consumes.
pub(crate) const ATTRIBUTES: [&str; 5] = ["create", "helper", "job", "public", "serde"];

/// A function that the generated code calls. Its types name the state instead of `Self`.
pub(crate) struct Function {
    pub(crate) name: Ident,
    pub(crate) role: FnRole,
    pub(crate) visibility: Visibility,
    pub(crate) returns: Returns,
    /// Whether the function returns a `Later`.
    pub(crate) replies_later: bool,
    /// The type of the value, without the `Result` and the `Later` around it.
    pub(crate) value: Type,
    pub(crate) output: Type,
    attributes: Vec<Attribute>,
    is_async: bool,
    parameters: Vec<Parameter>,
}

pub(crate) enum FnRole {
    /// A method with `&self`.
    Read,
    /// A method with `&mut self`.
    Write,
    /// A function with `#[create]`, and the refusal for an actor that exists.
    Create(Box<Expr>),
    /// A function with `#[job]`, and its options.
    Job(Vec<MetaNameValue>),
    /// The function `init`.
    Init,
}

enum Parameter {
    Context,
    Services,
    Argument(Box<StoredArgument>),
}

/// A parameter that the caller gives, and that is stored by name.
pub(crate) struct StoredArgument {
    /// The name without leading underscores, so that silencing a warning changes no stored name.
    pub(crate) name: Ident,
    pub(crate) kind: Type,
    attributes: Vec<Attribute>,
}

impl Function {
    /// None for a function that is neither a call, a job nor `init`.
    pub(crate) fn parse(
        item: &ImplItemFn,
        state: &Type,
        services: Option<&Type>,
    ) -> Result<Option<Self>> {
        let signature = &item.sig;
        let role = role_of(item)?;
        let is_call = matches!(role, Some(FnRole::Read | FnRole::Write | FnRole::Create(_)));
        let mut of_calls = named(&item.attrs, "public").chain(named(&item.attrs, "serde"));
        if !is_call && let Some(attribute) = of_calls.next() {
            return fail(
                attribute,
                "only a call can have this attribute: a method with `&self` or `&mut self`; a job has the option `name`",
            );
        }
        for attribute in named(&item.attrs, "public") {
            if !matches!(attribute.meta, Meta::Path(_)) && !is_for_backends(attribute) {
                return fail(
                    attribute,
                    "write `#[public]`, or `#[public(backend)]` for a method that no typed API serves",
                );
            }
        }
        let Some(role) = role else {
            return Ok(None);
        };
        if !signature.generics.params.is_empty() {
            return fail(
                &signature.generics,
                "a stored call cannot be generic; use concrete types, or mark a method that is no call with `#[helper]`",
            );
        }
        let parameters = signature.inputs.iter().filter_map(|input| match input {
            FnArg::Receiver(_) => None,
            FnArg::Typed(typed) => Some(Parameter::parse(typed, state, services)),
        });
        let output = match &signature.output {
            ReturnType::Default => parse_quote!(()),
            ReturnType::Type(_, output) => with_self(output, state)?,
        };
        let (returns, value) = classify(&output);
        let later = later_value(&mut output.clone()).cloned();
        Ok(Some(Self {
            name: signature.ident.clone(),
            role,
            visibility: item.vis.clone(),
            returns,
            replies_later: later.is_some(),
            value: later.unwrap_or(value),
            output,
            attributes: item.attrs.clone(),
            is_async: signature.asyncness.is_some(),
            parameters: parameters.collect::<Result<_>>()?,
        }))
    }

    pub(crate) fn attributes<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Attribute> {
        named(&self.attributes, name)
    }

    pub(crate) fn arguments(&self) -> impl Iterator<Item = &StoredArgument> {
        self.parameters.iter().filter_map(|it| match it {
            Parameter::Argument(argument) => Some(&**argument),
            _ => None,
        })
    }

    pub(crate) fn takes_context(&self) -> bool {
        self.parameters
            .iter()
            .any(|it| matches!(it, Parameter::Context))
    }

    /// The name in the style of a type or a variant.
    pub(crate) fn variant(&self) -> Ident {
        let capitalized = |word: &str| {
            let mut letters = word.chars();
            String::from_iter(
                letters
                    .next()
                    .into_iter()
                    .flat_map(char::to_uppercase)
                    .chain(letters),
            )
        };
        let name = String::from_iter(self.name.unraw().to_string().split('_').map(capitalized));
        format_ident!("{name}", span = self.name.span())
    }

    pub(crate) fn is_public(&self) -> bool {
        self.attributes("public").next().is_some()
    }

    /// Whether a typed API serves the method.
    pub(crate) fn has_route(&self) -> bool {
        self.is_public() && !self.attributes("public").any(is_for_backends)
    }

    pub(crate) fn stored_name(&self) -> String {
        self.renamed().unwrap_or(self.name.unraw().to_string())
    }

    /// The name that `#[serde(rename = "..")]` gives the call.
    pub(crate) fn renamed(&self) -> Option<String> {
        match &self
            .serde_option("rename")?
            .require_name_value()
            .ok()?
            .value
        {
            Expr::Lit(ExprLit {
                lit: Lit::Str(name),
                ..
            }) => Some(name.value()),
            _ => None,
        }
    }

    pub(crate) fn serde_option(&self, name: &str) -> Option<Meta> {
        serde_options(&self.attributes).find(|it| it.path().is_ident(name))
    }

    /// The type of the value that a caller gets, without a `Result` around it.
    pub(crate) fn owned_value(&self) -> Type {
        match self.role {
            FnRole::Create(_) => parse_quote!(()),
            _ => owned(&self.value),
        }
    }

    /// The expression that runs the function. Each argument is a variable of its name.
    pub(crate) fn invocation(&self, state: &Type, receiver: TokenStream) -> TokenStream {
        let (name, span) = (&self.name, self.name.span());
        let values = self.parameters.iter().map(|parameter| match parameter {
            Parameter::Context => local("cx"),
            Parameter::Services => local("services"),
            Parameter::Argument(argument) => argument.name.clone(),
        });
        let awaited = self.is_async.then(|| quote_spanned!(span=> .await));
        quote_spanned!(span=> <#state>::#name(#receiver #(#values),*) #awaited)
    }

    /// The type that a caller gets. `missing` is the refusal type for an actor that does not exist.
    pub(crate) fn reply(&self, missing: Option<&Type>) -> Type {
        let value = self.owned_value();
        let mut output = self.output.clone();
        match (
            self.returns,
            missing,
            type_arguments(&mut output).as_mut_slice(),
        ) {
            (Returns::Reply, _, [_, refusal]) => {
                parse_quote!(::core::result::Result<#value, #refusal>)
            }
            (Returns::ValueOrRefusal, _, [first, ..]) => {
                **first = value;
                output
            }
            (_, Some(refusal), _) => parse_quote!(::core::result::Result<#value, #refusal>),
            (_, None, _) => value,
        }
    }

    /// The place of the return type, or else of the name.
    pub(crate) fn output_span(&self) -> Span {
        match &self.output {
            Type::Tuple(unit) if unit.elems.is_empty() => self.name.span(),
            output => output.span(),
        }
    }
}

impl Parameter {
    fn parse(typed: &PatType, state: &Type, services: Option<&Type>) -> Result<Self> {
        const BY_REFERENCE: &str = "take the context by shared reference: `cx: &Context<Self>`";
        if let Some(alias) = serde_options(&typed.attrs).find(|it| it.path().is_ident("alias")) {
            return fail(
                alias,
                "an old node cannot read the new name; keep the stored name with `rename`",
            );
        }
        let kind = with_self(&typed.ty, state)?;
        let text = |kind: &Type| kind.to_token_stream().to_string();
        let actor_names = ["", "Actor"].map(|suffix| last_name(state) + suffix);
        let names_actor = |kind| actor_names.iter().any(|name| has_word(kind, name));
        match (ungrouped(&kind), &*typed.pat) {
            (Type::Reference(to), _) if services.map(text) == Some(text(&to.elem)) => {
                Ok(Self::Services)
            }
            (Type::Reference(to), _) if to.mutability.is_none() && is_context(&to.elem) => {
                Ok(Self::Context)
            }
            (Type::Reference(to), _) if is_context(&to.elem) => fail(&typed.ty, BY_REFERENCE),
            (kind, _) if is_context(kind) && names_actor(kind) => fail(&typed.ty, BY_REFERENCE),
            (kind, _) if matches!(kind, Type::Reference(_)) || borrows(kind) => fail(
                &typed.ty,
                "an argument is stored, so it must own its data, as `String` and `Vec` do; a method that is no call needs `#[helper]`, and services need the option `services = YourType`",
            ),
            (Type::ImplTrait(_), _) => fail(
                &typed.ty,
                "an argument is stored, so it needs a concrete type",
            ),
            (_, Pat::Ident(binding)) => {
                let name = without_underscores(&binding.ident);
                let attributes = typed.attrs.clone();
                Ok(Self::Argument(Box::new(StoredArgument {
                    name,
                    kind,
                    attributes,
                })))
            }
            (_, pattern) => fail(
                pattern,
                "an argument is stored by name; give it a name instead of a pattern",
            ),
        }
    }
}

impl StoredArgument {
    /// The field that stores the argument.
    pub(crate) fn field(&self) -> TokenStream {
        let Self {
            name,
            kind,
            attributes,
        } = self;
        // Without a default, serde lets a map leave an `Option` out, but not a list.
        let has_default = serde_options(attributes).any(|it| it.path().is_ident("default"));
        let default =
            (last_name(kind) == "Option" && !has_default).then(|| quote!(#[serde(default)]));
        let serde = named(attributes, "serde");
        quote!(#[doc = "The argument of this name."] #(#serde)* #default #name: #kind)
    }

    /// The field that describes the argument in a schema.
    pub(crate) fn schema_field(&self) -> TokenStream {
        let (name, kind) = (&self.name, &self.kind);
        let kept = ["doc", "schemars", "serde"].map(|it| named(&self.attributes, it));
        let kept = kept.into_iter().flatten();
        quote!(#(#kept)* #name: #kind)
    }
}

fn is_for_backends(public: &Attribute) -> bool {
    public
        .parse_args::<Ident>()
        .is_ok_and(|audience| audience == "backend")
}

fn role_of(item: &ImplItemFn) -> Result<Option<FnRole>> {
    let mut marks = named(&item.attrs, "create").chain(named(&item.attrs, "job"));
    match (item.sig.receiver(), marks.next(), marks.next()) {
        (_, _, Some(second)) => fail(second, "a function has at most one `#[create]` or `#[job]`"),
        (_, None, _) if named(&item.attrs, "helper").next().is_some() => Ok(None),
        (Some(receiver), Some(_), _) => fail(
            receiver,
            "this function has no access to the state; remove `self`",
        ),
        (Some(receiver), None, _) if is_hook(&item.sig) => fail(
            receiver,
            "with `self`, this would be a call that nothing makes; remove `self`, or choose another name",
        ),
        (Some(receiver), None, _) => match receiver.kind {
            ReceiverKind::Reference(_, _, None) => Ok(Some(FnRole::Read)),
            ReceiverKind::Reference(_, _, Some(_)) => Ok(Some(FnRole::Write)),
            _ => fail(
                receiver,
                "take `&self` to read the state, or `&mut self` to change it",
            ),
        },
        (None, Some(mark), _) => marked_role(mark).map(Some),
        (None, None, _) => Ok((item.sig.ident == "init").then_some(FnRole::Init)),
    }
}

fn marked_role(mark: &Attribute) -> Result<FnRole> {
    let options = match mark.meta {
        Meta::Path(_) => Punctuated::<MetaNameValue, Token![,]>::new(),
        _ => mark.parse_args_with(Punctuated::parse_terminated)?,
    };
    match &Vec::from_iter(options)[..] {
        options if mark.path().is_ident("job") => Ok(FnRole::Job(options.to_vec())),
        [only] if only.path.is_ident("exists") => Ok(FnRole::Create(Box::new(only.value.clone()))),
        _ => fail(
            mark,
            "name the refusal for an actor that exists: `#[create(exists = YourError::Taken)]`",
        ),
    }
}

/// Whether a function looks like one that the runtime calls by itself.
fn is_hook(signature: &Signature) -> bool {
    match (signature.ident.to_string().as_str(), &signature.output) {
        ("restart", ReturnType::Type(_, policy)) => last_name(policy) == "Restart",
        (name, _) => ["init", "migrate", "migrate_call", "migrate_event", "redact"].contains(&name),
    }
}

/// The options in the `#[serde(..)]` attributes. serde reports those that do not parse.
fn serde_options(attributes: &[Attribute]) -> impl Iterator<Item = Meta> {
    let lists = named(attributes, "serde")
        .map(|it| it.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated));
    lists.flatten().flatten()
}

/// A name without its leading underscores, which may leave a keyword.
fn without_underscores(name: &Ident) -> Ident {
    let text = name.unraw().to_string();
    let bare = text.trim_start_matches('_');
    let parsed = syn::parse_str(bare).or_else(|_| syn::parse_str(&format!("r#{bare}")));
    let mut bare: Ident = parsed.unwrap_or(name.clone());
    bare.set_span(name.span());
    bare
}

/// A variable of the generated code. It is hygienic, so an argument may have the same name.
pub(crate) fn local(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}

pub(crate) fn named<'a>(
    attributes: &'a [Attribute],
    name: &'a str,
) -> impl Iterator<Item = &'a Attribute> {
    attributes.iter().filter(move |it| it.path().is_ident(name))
}

pub(crate) fn fail<T>(at: impl ToTokens, message: &str) -> Result<T> {
    Err(Error::new_spanned(at, message))
}
