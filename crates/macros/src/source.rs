//! Turns the tokens of the block into functions whose signatures and attributes are unconditional.

use proc_macro2::{Delimiter, Group, Span, TokenStream, TokenTree};
use quote::quote;
use syn::punctuated::Punctuated;
use syn::{
    Attribute, Error, Expr, FnArg, ImplItem, ImplItemFn, ItemImpl, Meta, Result, Stmt, Token,
    parse_quote,
};

use crate::function::{ATTRIBUTES, named};
use crate::types::has_word;

pub(crate) fn parse(tokens: TokenStream) -> Result<ItemImpl> {
    if !has_word(&tokens, "impl") {
        let advice = "put this attribute on an `impl` block, such as `impl Counter { .. }`";
        return Err(Error::new(Span::call_site(), advice));
    }
    let parsed = syn::parse2(tokens.clone());
    let mut block: ItemImpl = parsed.or_else(|error| with_unparsed_bodies(tokens).ok_or(error))?;
    block.items = block.items.into_iter().flat_map(configurations).collect();
    Ok(block)
}

/// Leaves the bodies of the functions to the compiler. After a syntax error in one of them, the
/// actor type then still exists for its callers, and for an editor.
fn with_unparsed_bodies(tokens: TokenStream) -> Option<ItemImpl> {
    let mut header = Vec::from_iter(tokens);
    let TokenTree::Group(items) = header.pop()? else {
        return None;
    };
    let mut items = Vec::from_iter(items.stream());
    let mut bodies = Vec::new();
    let mut is_in_signature = false;
    for token in &mut items {
        match token {
            TokenTree::Ident(word) if word == "fn" => is_in_signature = true,
            TokenTree::Punct(mark) if mark.as_char() == ';' => is_in_signature = false,
            TokenTree::Group(body) if is_in_signature && body.delimiter() == Delimiter::Brace => {
                is_in_signature = false;
                bodies.push(body.stream());
                let span = body.span();
                *body = Group::new(Delimiter::Brace, TokenStream::new());
                body.set_span(span);
            }
            _ => {}
        }
    }
    let mut block: ItemImpl = syn::parse2(quote!(#(#header)* { #(#items)* })).ok()?;
    for item in block.items.iter_mut().rev() {
        if let ImplItem::Fn(function) = item {
            function.block.stmts = vec![Stmt::Expr(Expr::Verbatim(bodies.pop()?), None)];
        }
    }
    bodies.is_empty().then_some(block)
}

/// A macro cannot evaluate a `cfg_attr`, or the `cfg` of a parameter. So a function with one
/// becomes two functions with opposite `cfg` attributes, which the generated code repeats.
fn configurations(item: ImplItem) -> Vec<ImplItem> {
    let ImplItem::Fn(mut disabled) = item else {
        return vec![item];
    };
    let Some((condition, mut enabled)) = split_off_condition(&mut disabled) else {
        return vec![ImplItem::Fn(disabled)];
    };
    enabled.attrs.push(parse_quote!(#[cfg(#condition)]));
    disabled.attrs.push(parse_quote!(#[cfg(not(#condition))]));
    [enabled, disabled]
        .map(ImplItem::Fn)
        .map(configurations)
        .concat()
}

/// Removes the first conditional part. Returns its condition, and the function that has the part.
fn split_off_condition(function: &mut ImplItemFn) -> Option<(Meta, ImplItemFn)> {
    for (at, attribute) in function.attrs.iter().enumerate() {
        if let Some((condition, attributes)) = conditional_attributes(attribute) {
            let mut enabled = function.clone();
            enabled.attrs.splice(at..=at, attributes);
            function.attrs.remove(at);
            return Some((condition, enabled));
        }
    }
    // The arguments of a job are checked against those of its result, whatever their conditions.
    if named(&function.attrs, "job").next().is_some() {
        return None;
    }
    let mut inputs = function.sig.inputs.iter_mut().enumerate();
    let (at, condition) = inputs.find_map(|(at, input)| Some((at, take_cfg(input)?)))?;
    let enabled = function.clone();
    let mut inputs = Vec::from_iter(function.sig.inputs.clone());
    inputs.remove(at);
    function.sig.inputs = Punctuated::from_iter(inputs);
    Some((condition, enabled))
}

fn take_cfg(input: &mut FnArg) -> Option<Meta> {
    let FnArg::Typed(typed) = input else {
        return None;
    };
    let is_cfg = |attribute: &Attribute| attribute.path().is_ident("cfg");
    let at = typed.attrs.iter().position(is_cfg)?;
    let condition = typed.attrs[at].parse_args().ok()?;
    typed.attrs.remove(at);
    Some(condition)
}

/// The condition and the attributes of a `cfg_attr`, if the macro consumes one of them.
fn conditional_attributes(attribute: &Attribute) -> Option<(Meta, Vec<Attribute>)> {
    let list = attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
    let mut list = list.ok()?.into_iter();
    let condition = list.next()?;
    let attributes = Vec::from_iter(list.map(|meta| parse_quote!(#[#meta])));
    let has = |name| named(&attributes, name).next().is_some();
    let is_ours = attribute.path().is_ident("cfg_attr") && ATTRIBUTES.into_iter().any(has);
    is_ours.then_some((condition, attributes))
}
