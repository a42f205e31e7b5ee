//! Evaluates private constants, and the defaults of `Config`, from their source.

use std::collections::BTreeMap;

use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Lit, Member};

use super::parse;

/// The files whose constants other files import.
const IMPORTED: [&str; 4] = [
    "protocol/src/blob.rs",
    "config/mod.rs",
    "protocol/src/lib.rs",
    "protocol/src/dedup/client_id.rs",
];

/// Constants and the fields of `Config::within`, by name.
#[derive(Default)]
struct Constants(BTreeMap<String, Expr>);

impl Visit<'_> for Constants {
    fn visit_item_const(&mut self, item: &syn::ItemConst) {
        self.0.insert(item.ident.to_string(), (*item.expr).clone());
    }

    fn visit_impl_item_const(&mut self, item: &syn::ImplItemConst) {
        self.0.insert(item.ident.to_string(), item.expr.clone());
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        if function.sig.ident == "within" {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_field_value(&mut self, field: &syn::FieldValue) {
        if let Member::Named(name) = &field.member {
            self.0.insert(name.to_string(), field.expr.clone());
        }
    }

    // Unit tests have constants of their own.
    fn visit_item_mod(&mut self, _: &syn::ItemMod) {}
}

impl Constants {
    fn value(&self, expr: &Expr) -> u64 {
        let last = |path: &syn::Path| path.segments.last().expect("a name").ident.to_string();
        match expr {
            Expr::Lit(it) => match &it.lit {
                Lit::Int(number) => number.base10_parse().expect("a number"),
                _ => panic!("not an integer"),
            },
            Expr::Paren(it) => self.value(&it.expr),
            Expr::Path(it) => match last(&it.path).as_str() {
                // The tables show the defaults outside of a container.
                "memory" => u64::MAX,
                name => self.value(self.0.get(name).unwrap_or_else(|| panic!("no {name}"))),
            },
            Expr::Binary(it) => {
                let (left, right) = (self.value(&it.left), self.value(&it.right));
                match it.op {
                    BinOp::Sub(_) => left - right,
                    BinOp::Mul(_) => left * right,
                    BinOp::Div(_) => left / right,
                    BinOp::Shl(_) => left << right,
                    _ => panic!("add this operator here"),
                }
            }
            Expr::Call(it) => match &*it.func {
                Expr::Path(f) if last(&f.path) == "from_secs" => 1_000 * self.value(&it.args[0]),
                _ => self.value(&it.args[0]),
            },
            Expr::MethodCall(it) => {
                let (own, argument) = (self.value(&it.receiver), |n| self.value(&it.args[n]));
                match it.method.to_string().as_str() {
                    "min" => own.min(argument(0)),
                    "clamp" => own.clamp(argument(0), argument(1)),
                    other => panic!("add the method {other} here"),
                }
            }
            _ => panic!("add this kind of expression here"),
        }
    }
}

/// The value of an expression over the constants of a file below `src` or `crates`. Times are in
/// milliseconds.
pub(super) fn value(file: &str, expression: &str) -> u64 {
    let mut constants = Constants::default();
    let files = IMPORTED.into_iter().chain([file]);
    for file in files {
        let dir = if file.starts_with("protocol/") {
            "crates"
        } else {
            "src"
        };
        constants.visit_file(&parse(&format!("{dir}/{file}")));
    }
    constants.value(&syn::parse_str(expression).expect("an expression"))
}
