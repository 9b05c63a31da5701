//! Producers send vectors through the standard library's lock-free channel, and the main thread sorts them.

use std::sync::mpsc;
use std::thread;

const WORDS: usize = 64;

fn option(name: &str) -> usize {
    let value = std::env::args().skip_while(|word| word != name).nth(1);
    value.and_then(|value| value.parse().ok()).expect("usage: -t THREADS -n ITEMS")
}

fn main() {
    let items = option("-n");
    let producers = option("-t").max(2) - 1;
    let (sender, receiver) = mpsc::channel::<Vec<u32>>();
    for first in 0..producers {
        let sender = sender.clone();
        thread::spawn(move || {
            for number in (first..items).step_by(producers) {
                let words = (number..number + WORDS).map(|at| (at as u32).wrapping_mul(2_654_435_761));
                sender.send(words.collect()).expect("the receiver waits");
            }
        });
    }
    drop(sender);
    let mut sorted = 0;
    for mut words in receiver {
        words.sort_unstable();
        sorted += usize::from(words.is_sorted());
    }
    assert_eq!(sorted, items);
}
