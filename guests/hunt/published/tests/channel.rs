//! RUSTSEC-2025-0024: an unbounded channel of crossbeam-channel 0.5.14 can free its first block twice.

#[test]
fn the_receiver_may_go_away_during_the_first_sends() {
    for _ in 0..100 {
        let (sender, receiver) = crossbeam_channel::unbounded();
        std::thread::scope(|scope| {
            scope.spawn(|| sender.send(1));
            scope.spawn(|| sender.send(2));
            scope.spawn(|| drop(receiver));
        });
        assert!(sender.send(3).is_err());
    }
}
