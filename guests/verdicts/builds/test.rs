//! A test with a thread, which exits with 3 if the argument is "fail".

fn main() {
    let argument = std::thread::spawn(|| std::env::args().nth(1)).join().unwrap();
    std::process::exit(if argument.as_deref() == Some("fail") { 3 } else { 0 });
}
