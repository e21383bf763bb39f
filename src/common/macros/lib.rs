//! Macros that keep code from being compiled again in each crate that uses it.

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Attribute, Block, FnArg, ImplItem, Item, Lifetime, Pat, ReturnType};
use syn::{Signature, TraitItem, Type, parse_macro_input, parse_quote};

/// Implements `pyql_base::msgpack::Msgpack` for a type without generic parameters.
#[proc_macro_derive(Msgpack)]
pub fn derive_msgpack(item: TokenStream) -> TokenStream {
    let name = parse_macro_input!(item as syn::DeriveInput).ident;
    let module = quote!(::pyql_base::msgpack);
    TokenStream::from(quote! {
        impl #module::Msgpack for #name {
            #[inline(never)]
            fn to_msgpack(&self) -> ::std::result::Result<Vec<u8>, #module::MsgpackError> {
                #module::encode(self)
            }

            #[inline(never)]
            fn from_msgpack(bytes: &[u8]) -> ::std::result::Result<Self, #module::MsgpackError> {
                #module::decode(bytes)
            }
        }
    })
}

/// Turns `async fn f(&self, key: &str) -> T` into
/// `fn f<'future>(&'future self, key: &'future str) -> BoxFuture<'future, T>`.
///
/// - On a trait and on its `impl` blocks, it allows `dyn Trait`. A trait with default methods
///   must require `Sync`.
/// - On a function, it keeps the body from being compiled again in each crate that awaits the
///   function. A call costs one allocation.
///
/// The crate `async-trait` gives each reference a lifetime of its own and relates them in a `where`
/// clause. With such a clause, rustc does not cache that a type is `Send`, and proves it again for
/// every method. That made a check of the crate `endpoint` eight times slower.
///
/// A parameter that is passed by value and is invariant in a lifetime must name that lifetime.
#[proc_macro_attribute]
pub fn boxed_async(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Fn(function) if function.sig.asyncness.is_some() => {
            rewrite(
                &mut function.attrs,
                &mut function.sig,
                Some(&mut function.block),
            );
        }
        Item::Impl(block) => {
            for member in &mut block.items {
                if let ImplItem::Fn(method) = member {
                    rewrite(&mut method.attrs, &mut method.sig, Some(&mut method.block));
                }
            }
        }
        Item::Trait(definition) => {
            for member in &mut definition.items {
                if let TraitItem::Fn(method) = member {
                    rewrite(&mut method.attrs, &mut method.sig, method.default.as_mut());
                }
            }
        }
        other => {
            let message = "expected an `async fn`, a trait or an `impl` block";
            return syn::Error::new_spanned(other, message)
                .into_compile_error()
                .into();
        }
    }
    item.into_token_stream().into()
}

/// Rewrites one function, unless it is synchronous.
fn rewrite(attributes: &mut Vec<Attribute>, signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let lifetime = declare_lifetime(signature);
    let mut output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    NameElided::default().visit_type_mut(&mut output);
    signature.output = parse_quote! {
        -> ::std::pin::Pin<Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>
    };
    attributes.push(parse_quote!(#[allow(clippy::type_complexity)]));
    let Some(body) = body else { return };
    // rustc would offer so small a function for inlining, and with it the whole future.
    attributes.push(parse_quote!(#[inline(never)]));
    let parameters = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Receiver(receiver) => Some(receiver.self_token.to_token_stream()),
        FnArg::Typed(typed) => match &*typed.pat {
            Pat::Ident(name) => Some(name.ident.to_token_stream()),
            _ => None,
        },
    });
    let statements = &body.stmts;
    body.stmts = parse_quote! {
        Box::pin(async move {
            // Gives the block its type, so that `return` and `?` convert to it.
            if let Some(never) = None::<#output> {
                return never;
            }
            // As in an `async fn`, an unused guard lives until the future ends.
            #(let _ = &#parameters;)*
            #(#statements)*
        })
    };
}

/// Ties what the parameters borrow to `'future`, and returns the lifetime of the future.
fn declare_lifetime(signature: &mut Signature) -> Lifetime {
    let mut elided = NameElided::default();
    for input in &mut signature.inputs {
        elided.visit_fn_arg_mut(input);
    }
    let generics = &mut signature.generics;
    if !elided.found && generics.params.is_empty() {
        return parse_quote!('static);
    }
    for parameter in generics.lifetimes_mut() {
        parameter.bounds.push(parse_quote!('future));
    }
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(parse_quote!('future));
    }
    generics.params.insert(0, parse_quote!('future));
    parse_quote!('future)
}

/// Replaces the outermost elided lifetimes of a type by `'future`.
#[derive(Default)]
struct NameElided {
    found: bool,
}

impl VisitMut for NameElided {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
            self.found = true;
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let syn::ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    // The target of a reference outlives the reference anyway, and may be invariant.
    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        self.visit_lifetime_mut(reference.lifetime.get_or_insert_with(|| parse_quote!('_)));
    }

    // The lifetimes in `fn(&T)` and `Fn(&T)` belong to those functions.
    fn visit_type_fn_ptr_mut(&mut self, _: &mut syn::TypeFnPtr) {}

    fn visit_parenthesized_generic_arguments_mut(
        &mut self,
        _: &mut syn::ParenthesizedGenericArguments,
    ) {
    }
}
