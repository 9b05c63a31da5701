//! RUSTSEC-2021-0124: after `close`, both ends of a oneshot channel of tokio 1.13.0 can take its value.

#[test]
fn a_value_is_either_received_or_returned() {
    for _ in 0..100 {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let sending = std::thread::spawn(|| sender.send(7));
        receiver.close();
        let received = receiver.try_recv();
        assert_eq!(sending.join().unwrap().is_ok(), received.is_ok());
    }
}
