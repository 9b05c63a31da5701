//! Accesses of each class, with Rust's atomics.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

struct Node {
    data: u32,
    state: AtomicU32,
    done: AtomicBool,
}

#[unsafe(no_mangle)]
fn plain_load(node: &mut Node) -> u32 {
    node.data
}

#[unsafe(no_mangle)]
fn plain_store(node: &mut Node) {
    node.data = 1;
}

#[unsafe(no_mangle)]
fn ordering_load(node: &mut Node) -> bool {
    node.done.load(Ordering::Acquire)
}

#[unsafe(no_mangle)]
fn ordering_spin(node: &mut Node) {
    while node.state.load(Ordering::Acquire) != 3 {}
}

#[unsafe(no_mangle)]
fn ordering_store(node: &mut Node) {
    node.done.store(true, Ordering::Release);
}

#[unsafe(no_mangle)]
fn ordering_update(node: &mut Node) {
    let _ = node.state.compare_exchange(0, 1, Ordering::Acquire, Ordering::Relaxed);
}

#[unsafe(no_mangle)]
fn relaxed_load(node: &mut Node) -> u32 {
    node.state.load(Ordering::Relaxed)
}

#[unsafe(no_mangle)]
fn relaxed_store(node: &mut Node) {
    node.state.store(2, Ordering::Relaxed);
}

#[unsafe(no_mangle)]
fn relaxed_update(node: &mut Node) {
    node.state.fetch_add(2, Ordering::Relaxed);
}

fn main() {
    std::hint::black_box([plain_load, relaxed_load]);
    std::hint::black_box(ordering_load as fn(_) -> _);
    std::hint::black_box([plain_store, ordering_spin, ordering_store, ordering_update, relaxed_store, relaxed_update]);
}
