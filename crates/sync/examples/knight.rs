//! The knight's tour of the Instant Replay paper: worker threads around one shared task queue.
//!
//! A task is the beginning of a tour. A worker replaces a short one with all its extensions by one move, and tries to
//! complete a longer one. The first complete tour wins, so the result depends on the order in which the workers reach
//! the queue. Runs differ, and a replay prints what its recording printed:
//!
//! ```text
//! relive record --level library -o trace -- knight [SIDE [WORKERS]]
//! relive replay trace
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

use relive_sync::{Exclusive, Queue};
use std::ops::RangeInclusive;
use std::thread;

/// A path of this many squares is no longer split into tasks.
const OPENING_SQUARES: usize = 6;
const JUMPS: [(isize, isize); 8] = [(1, 2), (2, 1), (2, -1), (1, -2), (-1, -2), (-2, -1), (-2, 1), (-1, 2)];

/// The squares that the knight has visited, each as `row * side + column`.
type Path = Vec<usize>;

/// Everything that the threads share. The mutable parts are relive-sync objects, which is all that a replay needs.
struct Search {
    side: usize,
    tasks: Queue<Path>,
    progress: Exclusive<Progress>,
}

struct Progress {
    /// The tasks that are in the queue or with a worker.
    open_tasks: usize,
    tour: Option<Path>,
}

impl Search {
    /// Takes tasks until the search is over, and returns how many.
    fn work(&self) -> usize {
        let mut taken = 0;
        while let Some(path) = self.tasks.pop() {
            taken += 1;
            let (extensions, tour) =
                if path.len() < OPENING_SQUARES { (self.extend(&path), None) } else { (vec![], self.complete(path)) };
            // Tasks are short. Without this, one worker could finish the search within its first time slice.
            thread::yield_now();

            let mut progress = self.progress.lock();
            progress.open_tasks = progress.open_tasks + extensions.len() - 1;
            progress.tour = progress.tour.take().or(tour);
            if progress.tour.is_some() {
                break;
            }
            drop(progress);
            self.tasks.push_all(extensions);
        }
        taken
    }

    /// All paths that are one move longer.
    fn extend(&self, path: &[usize]) -> Vec<Path> {
        let unvisited = self.neighbours(path[path.len() - 1]).filter(|square| !path.contains(square));
        unvisited.map(|square| [path, &[square]].concat()).collect()
    }

    /// Always moves to the square with the fewest onward moves (Warnsdorff's rule). Returns `None` at a dead end.
    fn complete(&self, mut path: Path) -> Option<Path> {
        let mut is_free: Vec<bool> = (0..self.side * self.side).map(|square| !path.contains(&square)).collect();
        while path.len() < is_free.len() {
            let moves = |from| self.neighbours(from).filter(|&square| is_free[square]);
            let next = moves(path[path.len() - 1]).min_by_key(|&square| moves(square).count())?;
            is_free[next] = false;
            path.push(next);
        }
        Some(path)
    }

    fn neighbours(&self, square: usize) -> impl Iterator<Item = usize> {
        let side = self.side;
        let shift = move |from: usize, by| from.checked_add_signed(by).filter(|&to| to < side);
        JUMPS
            .into_iter()
            .filter_map(move |(down, right)| Some(shift(square / side, down)? * side + shift(square % side, right)?))
    }
}

/// Prints the board, with the number of the move on each square.
fn print_tour(tour: &[usize], side: usize) {
    let mut board = vec![String::new(); tour.len()];
    for (index, &square) in tour.iter().enumerate() {
        board[square] = format!("{:4}", index + 1);
    }
    for row in board.chunks(side) {
        println!("{}", row.concat());
    }
}

/// The board's side and the number of workers, or `None` if the arguments are wrong.
fn arguments() -> Option<(usize, usize)> {
    let mut words = std::env::args().skip(1);
    let mut number = |default, range: RangeInclusive<usize>| {
        words.next().map_or(Some(default), |word| word.parse().ok().filter(|number| range.contains(number)))
    };
    let sizes = (number(8, 5..=30)?, number(4, 1..=64)?);
    words.next().is_none().then_some(sizes)
}

pub(crate) fn main() {
    let Some((side, workers)) = arguments() else {
        eprintln!("usage: knight [SIDE (5 to 30) [WORKERS (1 to 64)]]");
        std::process::exit(2);
    };
    let search = Search { side, tasks: Queue::new(), progress: Exclusive::new(Progress { open_tasks: 1, tour: None }) };
    let taken: Vec<usize> = thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(|| search.work())).collect();
        search.tasks.push(vec![0]);
        // However long the master polls, the recording holds one access.
        drop(search.progress.lock_when(|progress| progress.tour.is_some() || progress.open_tasks == 0));
        search.tasks.close();
        workers.into_iter().map(|worker| worker.join().expect("a worker has panicked")).collect()
    });
    match search.progress.into_inner().tour {
        Some(tour) => print_tour(&tour, side),
        None => println!("no tour found"),
    }
    for (worker, tasks) in taken.iter().enumerate() {
        println!("worker {worker} took {tasks} tasks");
    }
}
