//! Two tokio tasks take two mutexes in opposite orders, one of them inside `select!` and behind a `dyn Future`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Barrier, Mutex};

async fn both(first: Arc<Mutex<()>>, second: Arc<Mutex<()>>, barrier: Arc<Barrier>) {
    let _first = first.lock().await;
    barrier.wait().await;
    let _second = second.lock().await; // guilty
}

#[tokio::main]
async fn main() {
    let (left, right, barrier) = (Arc::default(), Arc::default(), Arc::new(Barrier::new(2)));
    let one = tokio::spawn(both(Arc::clone(&left), Arc::clone(&right), Arc::clone(&barrier)));
    let other: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(both(right, left, barrier));
    tokio::spawn(async move {
        tokio::select! {
            () = other => {}
            () = tokio::time::sleep(Duration::from_secs(999)) => {}
        }
    });
    one.await.unwrap(); // joins
}

#[tokio::test]
async fn gives_up() {
    let task = tokio::spawn(async {
        tokio::time::sleep(std::time::Duration::from_secs(3600)).await; // is slow
    });
    assert!(tokio::time::timeout(std::time::Duration::from_millis(10), task).await.is_ok());
}
