//! The `#[test]` attribute of `relive-testing`. An attribute must be defined in a crate of its own.

use proc_macro::{TokenStream, TokenTree};

/// Registers a function with the runner of `relive-testing`.
///
/// Each option, as in `#[test(full, alone)]`, names a method of that crate's `Test`.
///
/// # Panics
///
/// If the item is not a function.
#[proc_macro_attribute]
pub fn test(options: TokenStream, mut function: TokenStream) -> TokenStream {
    let mut from_keyword = function.clone().into_iter().skip_while(|token| token.to_string() != "fn");
    let name = from_keyword.nth(1).expect("#[test] belongs on a function");
    let mut test = format!("::relive_testing::runner::Test::of_function(module_path!(), \"{name}\", {name})");
    for option in options {
        if let TokenTree::Ident(method) = option {
            test = format!("{test}.{method}()");
        }
    }
    let registration = format!("::relive_testing::runner::submit!(::relive_testing::runner::Registered(|| {test}));");
    function.extend(registration.parse::<TokenStream>().expect("valid tokens"));
    function
}
