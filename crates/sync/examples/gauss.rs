//! The Gaussian elimination of the Instant Replay paper: message passing on top of shared buffers (its figure 3).
//!
//! The rows of the matrix are dealt out to worker threads. In each step, the owner of the pivot row broadcasts it, and
//! every worker subtracts it from its own remaining rows. The solution is the same in every run. The order in which
//! the receivers take each message is not, if there are at least three workers, and a replay repeats that order:
//!
//! ```text
//! relive record --level library -o trace -- gauss [ROWS [WORKERS]]
//! relive replay trace
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

use relive_sync::{Shared, poll_read, poll_write};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::thread;

/// A larger residual cannot come from rounding, so the program fails.
const RESIDUAL_MAX: f64 = 1e-6;

/// The coefficients of an equation, followed by its right-hand side.
type Row = Vec<f64>;

/// Holds the latest message of one sender.
#[derive(Default)]
struct Buffer {
    step: usize,
    message: Vec<f64>,
    /// How many workers have yet to take the message. At zero the buffer is free.
    recipients: usize,
}

/// A broadcast network with one buffer for each worker.
struct Network(Vec<Shared<Buffer>>);

impl Network {
    /// Waits until the sender's buffer is free, and fills it: one write access.
    fn send(&self, sender: usize, step: usize, message: &[f64]) {
        let (_, mut buffer) = poll_write(&self.0[sender..=sender], |_, buffer: &Buffer| buffer.recipients == 0);
        buffer.step = step;
        message.clone_into(&mut buffer.message);
        buffer.recipients = self.0.len() - 1;
    }

    /// Waits for the message of `step` and copies it. Returns how many workers have yet to take it.
    fn receive(&self, step: usize, message: &mut Vec<f64>) -> usize {
        // Only the test that succeeds is recorded. It is a read access, so the receivers copy concurrently.
        let (sender, buffer) = poll_read(&self.0, |_, buffer: &Buffer| buffer.recipients > 0 && buffer.step == step);
        message.clone_from(&buffer.message);
        drop(buffer);

        let mut buffer = self.0[sender].write();
        buffer.recipients -= 1;
        buffer.recipients
    }
}

/// Worker `me` owns the rows `me`, `me + workers` and so on. Returns them in triangular form, with a hash of the
/// worker's position among the receivers of each message.
fn eliminate(network: &Network, me: usize, size: usize) -> (Vec<Row>, u64) {
    let workers = network.0.len();
    let mut rows: Vec<Row> = (me..size).step_by(workers).map(|index| equation(index, size)).collect();
    let (mut pivot, mut finished_rows, mut order) = (Vec::new(), 0, DefaultHasher::new());
    for step in 0..size {
        if step % workers == me {
            rows[finished_rows][step..].clone_into(&mut pivot);
            finished_rows += 1;
            network.send(me, step, &pivot);
        } else {
            network.receive(step, &mut pivot).hash(&mut order);
        }
        for row in &mut rows[finished_rows..] {
            let factor = row[step] / pivot[0];
            for (value, above) in row[step..].iter_mut().zip(&pivot) {
                *value -= factor * above;
            }
        }
    }
    (rows, order.finish())
}

/// One equation of a fixed pseudo-random system. Its diagonal dominates, so the elimination needs no row exchanges.
fn equation(index: usize, size: usize) -> Row {
    let mut state = index as u64;
    let random = std::iter::repeat_with(|| {
        state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
        f64::from((state >> 32) as u32) / f64::from(u32::MAX)
    });
    let mut row: Row = random.take(size + 1).collect();
    row[index] += f64::from(size as u32);
    row
}

fn dot(left: &[f64], right: &[f64]) -> f64 {
    left.iter().zip(right).map(|(left, right)| left * right).sum()
}

/// The numbers of rows and workers, or `None` if the arguments are wrong.
fn arguments() -> Option<(usize, usize)> {
    let mut words = std::env::args().skip(1);
    let mut number = |default, range: RangeInclusive<usize>| {
        words.next().map_or(Some(default), |word| word.parse().ok().filter(|number| range.contains(number)))
    };
    let sizes = (number(120, 1..=10_000)?, number(4, 1..=64)?);
    words.next().is_none().then_some(sizes)
}

pub(crate) fn main() {
    let Some((size, workers)) = arguments() else {
        eprintln!("usage: gauss [ROWS (1 to 10000) [WORKERS (1 to 64)]]");
        std::process::exit(2);
    };
    let network = &Network((0..workers).map(|_| Shared::default()).collect());
    let (rows, orders): (Vec<Vec<Row>>, Vec<u64>) = thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|me| scope.spawn(move || eliminate(network, me, size))).collect();
        workers.into_iter().map(|worker| worker.join().expect("a worker has panicked")).unzip()
    });

    let mut solution = vec![0.0; size];
    for index in (0..size).rev() {
        let row = &rows[index % workers][index / workers];
        solution[index] = (row[size] - dot(&row[index + 1..], &solution[index + 1..])) / row[index];
    }
    let equations = (0..size).map(|index| equation(index, size));
    let residual: f64 = equations.map(|row| (dot(&row, &solution) - row[size]).abs()).sum();
    assert!(residual < RESIDUAL_MAX, "the solution is wrong: its residual is {residual:e}");

    println!("solved {size} equations, residual {residual:.3e}");
    for (worker, order) in orders.iter().enumerate() {
        println!("worker {worker} received in order {order:016x}");
    }
}
