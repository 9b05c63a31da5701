//! The library of a crate whose tests `cargo test` runs in parallel. Their output shows how their threads interleaved.

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use std::sync::mpsc;
    use std::thread;

    #[test]
    fn messages_arrive() {
        let (sender, receiver) = mpsc::sync_channel(2);
        for who in 0..3u64 {
            let sender = sender.clone();
            thread::spawn(move || (0..200).for_each(|_| sender.send(who).unwrap()));
        }
        drop(sender);
        let (count, hash) = receiver.iter().fold((0, 0u64), |(count, hash), who| (count + 1, hash.wrapping_mul(31) ^ who));
        println!("order {hash:x}");
        assert_eq!(count, 600);
    }

    #[test]
    fn updates_may_be_lost() {
        let counter = AtomicU64::new(0);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| (0..20_000).for_each(|_| counter.store(counter.load(Relaxed) + 1, Relaxed)));
            }
        });
        println!("counter {counter:?}");
        assert!(counter.into_inner() <= 60_000);
    }
}
