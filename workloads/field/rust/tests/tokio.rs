//! Ordinary tests that use tokio's multi-threaded runtime.

use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

#[test]
fn tasks_send_through_a_channel() {
    let runtime = Runtime::new().unwrap();
    let (sender, mut receiver) = tokio::sync::mpsc::channel(4);
    for number in 0..2000 {
        let sender = sender.clone();
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(number % 5)).await;
            sender.send(number).await.unwrap();
        });
    }
    drop(sender);
    assert_eq!(std::iter::from_fn(|| receiver.blocking_recv()).sum::<u64>(), 1_999_000);
}

#[test]
fn a_server_echoes() {
    Runtime::new().unwrap().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
        for number in 0..1000 {
            client.write_u32(number).await.unwrap();
            assert_eq!(client.read_u32().await.unwrap(), number);
        }
    });
}
