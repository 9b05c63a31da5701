//! Ordinary tests that use tokio's multi-threaded runtime. `$SCALE` multiplies their work.

use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

fn scale() -> u64 {
    std::env::var("SCALE").map_or(1, |text| text.parse().unwrap())
}

#[test]
fn tasks_send_through_a_channel() {
    let tasks = 2000 * scale();
    let runtime = Runtime::new().unwrap();
    let (sender, mut receiver) = tokio::sync::mpsc::channel(4);
    for number in 0..tasks {
        let sender = sender.clone();
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(number % 5)).await;
            sender.send(number).await.unwrap();
        });
    }
    drop(sender);
    assert_eq!(std::iter::from_fn(|| receiver.blocking_recv()).sum::<u64>(), tasks * (tasks - 1) / 2);
}

#[test]
fn a_server_echoes() {
    Runtime::new().unwrap().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
        for number in 0..1000 * scale() as u32 {
            client.write_u32(number).await.unwrap();
            assert_eq!(client.read_u32().await.unwrap(), number);
        }
    });
}
