//! Prints what `relive log` must list, as values.c does.
// log: --calls mix --writes TOTAL
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

static TOTAL: AtomicU64 = AtomicU64::new(0);

struct Order {
    name: String,
    sizes: Vec<i32>,
    limit: Option<u32>,
    pair: (i8, bool),
}

#[inline(never)]
fn mix(seed: u64, label: &str) -> u64 {
    println!("call values::mix(seed = {}, label = {:?})", { seed }, { label });
    let result = (seed * 31 + label.len() as u64) % 1009 + 1;
    println!("return from values::mix: result = {result}");
    result
}

#[inline(never)]
fn show(order: &Order) {
    println!("order.name = {:?}, order.sizes = {:?}", order.name, order.sizes); // log: order.name,order.sizes
    println!("order.limit = {:?}, order.pair = {:?}", order.limit, order.pair); // log: order.limit,order.pair
    println!("order.sizes[1] = {}, order.pair.0 = {}", order.sizes[1] + 1 - 1, order.pair.0); // log: order.sizes[1],order.pair.0
    black_box(order);
}

fn main() {
    let mut seed: u64 = std::env::args().nth(1).unwrap().parse().unwrap();
    for round in 0..black_box(4) {
        seed = mix(seed, black_box("plum"));
        let old = TOTAL.load(SeqCst);
        println!("write TOTAL = {} (was {old})", old + seed);
        TOTAL.fetch_add(seed, SeqCst);
        let old = old * 2 + 1;
        println!("old = {old}"); // log: old
        let limit = (round % 2 == 0).then_some(round);
        show(&Order { name: format!("é\t{seed}"), sizes: vec![1, -(seed as i32)], limit, pair: (-3, round > 1) });
    }
}
