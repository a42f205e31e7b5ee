//! Reads and rewrites types. A macro sees only their syntax, so it goes by their last names.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{GenericArgument, Lifetime, PathArguments, Result, Type, TypeSlice, parse_quote};

/// The form of a return type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Returns {
    /// Any `T` but a `Result`.
    Value,
    /// `Result<T, BoxError>`, or the same with `CallError` or the error of anyhow.
    ValueOrFailure,
    /// Any other `Result`.
    ValueOrRefusal,
    /// `Reply<T, E>`.
    Reply,
}

/// The form of a return type, and its value. `handlers.rs` lets the compiler check that no alias
/// hides a `Result`.
pub(crate) fn classify(output: &Type) -> (Returns, Type) {
    let mut copy = ungrouped(output).clone();
    let (returns, value) = match (&*last_name(output), &type_arguments(&mut copy)[..]) {
        ("Result", [value, error]) if is_failure(error) => {
            (Returns::ValueOrFailure, (*value).clone())
        }
        ("Result", [value]) if is_failure(output) => (Returns::ValueOrFailure, (*value).clone()),
        ("Result", [value, ..]) => (Returns::ValueOrRefusal, (*value).clone()),
        ("Reply", [value, _]) => (Returns::Reply, (*value).clone()),
        _ => (Returns::Value, output.clone()),
    };
    (returns, ungrouped(&value).clone())
}

/// The `T` of a `Later<T>`, which is the type or the value of its `Result`.
pub(crate) fn later_value(output: &mut Type) -> Option<&mut Type> {
    let name = last_name(output);
    let first = type_arguments(output).into_iter().next()?;
    match &*name {
        "Later" => Some(first),
        "Result" | "Reply" if last_name(first) == "Later" => later_value(first),
        _ => None,
    }
}

/// Whether a type is one of the usual errors that cannot be serialized, and so cannot be refusals.
fn is_failure(kind: &Type) -> bool {
    matches!(&*last_name(kind), "BoxError" | "CallError")
        || has_word(kind, "anyhow")
        || has_word(kind, "dyn")
}

/// The error of a `Result`, if it is named `CallError` and may be the application's own type.
pub(crate) fn ambiguous_error(output: &Type) -> Option<Type> {
    let mut output = output.clone();
    let error = type_arguments(&mut output).into_iter().nth(1)?;
    let is_ours = has_word(error, "statekeeper");
    (last_name(error) == "CallError" && !is_ours).then(|| error.clone())
}

pub(crate) fn has_word(syntax: &impl ToTokens, word: &str) -> bool {
    let mut tokens = syntax.to_token_stream().into_iter();
    tokens.any(|token| matches!(token, TokenTree::Ident(name) if name == word))
}

/// The type as which a reply is deserialized: the same one without references.
pub(crate) fn owned(reply: &Type) -> Type {
    let mut reply = match ungrouped(reply) {
        Type::Reference(borrowed) => return owned(&borrowed.elem),
        Type::Slice(TypeSlice { elem, .. }) => parse_quote!(::std::vec::Vec<#elem>),
        text if last_name(text) == "str" => parse_quote!(::std::string::String),
        other => other.clone(),
    };
    if let Type::Path(path) = &mut reply
        && let Some(last) = path.path.segments.last_mut()
        && let PathArguments::AngleBracketed(list) = &mut last.arguments
    {
        for argument in &mut list.args {
            if let GenericArgument::Lifetime(lifetime) = argument {
                *lifetime = Lifetime::new("'static", lifetime.span());
            }
        }
    }
    let parts = match &mut reply {
        Type::Tuple(tuple) => tuple.elems.iter_mut().collect(),
        other => type_arguments(other),
    };
    // `Box<str>` owns its data, and stays as it is.
    for part in parts
        .into_iter()
        .filter(|it| !matches!(it, Type::Slice(_)) && last_name(it) != "str")
    {
        *part = owned(part);
    }
    reply
}

/// Whether a type has a reference without a lifetime, as `Option<&str>` does.
pub(crate) fn borrows(kind: &Type) -> bool {
    match ungrouped(kind) {
        Type::Reference(reference) => reference.lifetime.is_none(),
        Type::Tuple(tuple) => tuple.elems.iter().any(borrows),
        other => type_arguments(&mut other.clone())
            .iter()
            .any(|part| borrows(part)),
    }
}

pub(crate) fn is_context(kind: &Type) -> bool {
    matches!(&*last_name(kind), "Context" | "JobContext")
}

/// The last name of a type's path. It is empty for any other type.
pub(crate) fn last_name(kind: &Type) -> String {
    match ungrouped(kind) {
        Type::Path(it) => String::from_iter(
            it.path
                .segments
                .last()
                .map(|last| last.ident.unraw().to_string()),
        ),
        _ => String::new(),
    }
}

/// The types between the last angle brackets of a path.
pub(crate) fn type_arguments(kind: &mut Type) -> Vec<&mut Type> {
    let last = match kind {
        Type::Group(group) => return type_arguments(&mut group.elem),
        Type::Path(it) => it.path.segments.last_mut(),
        _ => None,
    };
    let Some(PathArguments::AngleBracketed(list)) = last.map(|it| &mut it.arguments) else {
        return Vec::new();
    };
    Vec::from_iter(list.args.iter_mut().filter_map(|argument| match argument {
        GenericArgument::Type(kind) => Some(kind),
        _ => None,
    }))
}

/// The type without the invisible brackets that `macro_rules!` puts around it.
pub(crate) fn ungrouped(kind: &Type) -> &Type {
    match kind {
        Type::Group(group) => ungrouped(&group.elem),
        kind => kind,
    }
}

/// The same syntax with `state` in the place of each `Self`, for use outside of the block.
pub(crate) fn with_self<T: syn::parse::Parse>(syntax: &impl ToTokens, state: &Type) -> Result<T> {
    fn replace(tokens: TokenStream, state: &Type) -> TokenStream {
        TokenStream::from_iter(tokens.into_iter().map(|token| match token {
            TokenTree::Ident(name) if name == "Self" => state.to_token_stream(),
            TokenTree::Group(old) => {
                let mut new = Group::new(old.delimiter(), replace(old.stream(), state));
                new.set_span(old.span());
                new.into_token_stream()
            }
            other => other.into(),
        }))
    }
    syn::parse2(replace(syntax.to_token_stream(), state))
}
