//! Matrix clocks, with which the race detector finds the segments that it can discard.
//!
//! A segment of thread `i` at time `c` is obsolete once every running thread has observed thread `i` up to `c`, because
//! no future access can be concurrent with it. A matrix clock that is updated only by messages detects this late. De
//! Bosschere & Ronsse 1997 (*Clock snooping*) instead read the current vector clocks of all threads, which shared
//! memory allows. `RecPlay` 2003 frees its segments that way.

use crate::vector;

/// A square matrix whose rows are the vector clocks of the threads.
///
/// The caller provides the storage, so no allocator is needed.
#[derive(Clone, Debug)]
pub struct Matrix<S> {
    threads: usize,
    cells: S,
}

impl<S: AsRef<[u64]> + AsMut<[u64]>> Matrix<S> {
    /// Creates an all-zero matrix. Returns `None` unless `cells` has `threads * threads` elements.
    pub fn new(threads: usize, mut cells: S) -> Option<Self> {
        let count = threads.checked_mul(threads)?;
        if cells.as_ref().len() != count {
            return None;
        }
        cells.as_mut().fill(0);
        Some(Self { threads, cells })
    }

    /// The number of threads that the matrix has room for.
    pub fn threads(&self) -> usize {
        self.threads
    }

    /// Merges in the contents of a smaller matrix. Used to grow a matrix.
    pub fn merge_from<T: AsRef<[u64]> + AsMut<[u64]>>(&mut self, smaller: &Matrix<T>) {
        for thread in 0..smaller.threads.min(self.threads) {
            self.snoop(thread, smaller.row(thread));
        }
    }

    /// The vector clock of `thread` as of the last [`Self::snoop`].
    ///
    /// # Panics
    /// If the matrix has no such thread.
    pub fn row(&self, thread: usize) -> &[u64] {
        &self.cells.as_ref()[thread * self.threads..][..self.threads]
    }

    /// Merges the current vector clock of `thread` into its row.
    ///
    /// # Panics
    /// If the matrix has no such thread.
    pub fn snoop(&mut self, thread: usize, clock: &[u64]) {
        let width = self.threads;
        vector::raise(&mut self.cells.as_mut()[thread * width..][..width], clock);
    }

    /// Marks `thread` as finished, so that it no longer limits [`Self::known_to_all`].
    ///
    /// # Panics
    /// If the matrix has no such thread.
    pub fn end(&mut self, thread: usize) {
        let width = self.threads;
        self.cells.as_mut()[thread * width..][..width].fill(u64::MAX);
    }

    /// The time up to which all `running` threads have observed `thread`, or `u64::MAX` if `running` is empty.
    ///
    /// # Panics
    /// If the matrix has no such thread.
    pub fn known_to_all(&self, thread: usize, running: impl IntoIterator<Item = usize>) -> u64 {
        assert!(thread < self.threads, "a matrix of {} threads was asked for thread {thread}", self.threads);
        running.into_iter().map(|other| self.row(other)[thread]).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::Matrix;
    use std::vec;

    #[test]
    fn cells_must_fit() {
        assert!(Matrix::new(2, vec![0; 3]).is_none());
        assert!(Matrix::new(usize::MAX, vec![0; 3]).is_none());
        assert_eq!(Matrix::new(2, vec![7; 4]).unwrap().row(1), [0, 0]);
    }

    #[test]
    fn the_slowest_thread_decides() {
        let mut matrix = Matrix::new(3, [0; 9]).unwrap();
        matrix.snoop(0, &[9, 4, 0]);
        matrix.snoop(1, &[5, 8, 2]);
        matrix.snoop(2, &[3]);
        assert_eq!(matrix.known_to_all(0, 0..3), 3);
        assert_eq!(matrix.known_to_all(1, 0..3), 0);
        assert_eq!(matrix.known_to_all(1, 0..2), 4);
        matrix.end(2);
        assert_eq!(matrix.known_to_all(0, 0..3), 5);
        assert_eq!(matrix.known_to_all(2, 0..3), 0);
        assert_eq!(matrix.known_to_all(2, []), u64::MAX);
    }

    #[test]
    fn snooping_never_lowers_a_component() {
        let mut matrix = Matrix::new(2, [0; 4]).unwrap();
        matrix.snoop(0, &[5, 5]);
        matrix.snoop(0, &[6, 1]);
        assert_eq!(matrix.row(0), [6, 5]);
    }

    #[test]
    fn growth_keeps_what_was_known() {
        let mut small = Matrix::new(2, vec![0; 4]).unwrap();
        small.snoop(0, &[5, 1]);
        small.snoop(1, &[2, 3]);
        let mut large = Matrix::new(3, vec![0; 9]).unwrap();
        large.merge_from(&small);
        assert_eq!((large.row(0), large.row(1), large.row(2)), (&[5, 1, 0][..], &[2, 3, 0][..], &[0, 0, 0][..]));
    }
}
