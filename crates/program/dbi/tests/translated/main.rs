//! Integration tests of the translator: run code natively and translated in this process, and compare the results.
//!
//! All subjects are modules of one binary because they share the helpers in `process`.

mod branches;
mod changing;
mod clean_calls;
mod context_switch;
mod flush;
mod functions;
mod prefixes;
mod process;
mod program;
mod random;
mod signals;
mod threads;
mod tools;
mod variants;
