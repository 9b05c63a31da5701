//! A user's program: a generated tonic service with the two layers, and threads around a shared object.

tonic::include_proto!("bank");

use bank_client::BankClient;
use bank_server::{Bank, BankServer};
use relive_rpc::{Limit, Processor};
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::transport::{Channel, Server, server::TcpIncoming};
use tonic::{Request, Response, Status};

#[derive(Default)]
struct Account(AtomicU64);

#[tonic::async_trait]
impl Bank for Account {
    async fn deposit(&self, request: Request<Amount>) -> Result<Response<Amount>, Status> {
        Ok(Response::new(Amount { cents: self.0.fetch_add(request.get_ref().cents, Ordering::Relaxed) }))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let processor = Processor::new("bank")?;
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?.with_nodelay(Some(true));
    let channel = Channel::from_shared(format!("http://{}", incoming.local_addr()?))?.connect().await?;
    let server =
        Server::builder().layer(processor.server_layer(Limit::ONE)).add_service(BankServer::new(Account::default()));
    tokio::spawn(server.serve_with_incoming(incoming));

    let client = BankClient::new(processor.client(channel));
    let customers = (1..=4).map(|cents| {
        let mut client = client.clone();
        tokio::spawn(async move {
            let mut balances = Vec::new();
            for _ in 0..20 {
                balances.push(client.deposit(Amount { cents }).await?.into_inner().cents);
            }
            Ok::<_, Status>(balances)
        })
    });
    for customer in customers.collect::<Vec<_>>() {
        println!("{:?}", customer.await??);
    }

    let arrivals = relive_sync::Shared::new(Vec::new());
    std::thread::scope(|scope| {
        for worker in 0..4 {
            let arrivals = &arrivals;
            scope.spawn(move || arrivals.write().push(worker));
        }
    });
    println!("{:?}", *arrivals.read());
    Ok(())
}
