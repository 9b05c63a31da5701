//! Filters the rows, and merges those that were found beforehand with those of the walk.

use crate::{LogError, Query, Row, Summary};
use std::collections::VecDeque;

pub(crate) struct List<'a> {
    query: &'a Query,
    print: &'a mut dyn FnMut(&Row) -> std::io::Result<()>,
    /// The rows that the walk has yet to pass, in order.
    ahead: VecDeque<Row>,
    /// For `--last`.
    latest: VecDeque<Row>,
    summary: Summary,
}

impl<'a> List<'a> {
    pub(crate) fn new(query: &'a Query, print: &'a mut dyn FnMut(&Row) -> std::io::Result<()>) -> Self {
        Self { query, print, ahead: VecDeque::new(), latest: VecDeque::new(), summary: Summary::default() }
    }

    pub(crate) fn note(&mut self, note: String) {
        if !self.summary.notes.contains(&note) {
            self.summary.notes.push(note);
        }
    }

    /// Adds a row of any moment. The walk must not have begun.
    pub(crate) fn insert(&mut self, row: Row) {
        self.ahead.insert(self.ahead.partition_point(|known| known.at <= row.at), row);
    }

    /// Adds the walk's next row.
    pub(crate) fn push(&mut self, row: Row) -> Result<(), LogError> {
        while let Some(earlier) = self.ahead.pop_front_if(|ahead| ahead.at < row.at) {
            self.take(earlier)?;
        }
        self.take(row)
    }

    fn take(&mut self, row: Row) -> Result<(), LogError> {
        if !self.query.covers(row.at) || !self.query.has_thread(&row) {
            return Ok(());
        }
        self.summary.rows += 1;
        let Some(last) = self.query.last else { return (self.print)(&row).map_err(LogError::Print) };
        self.latest.push_back(row);
        if self.latest.len() > last {
            self.latest.pop_front();
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<Summary, LogError> {
        while let Some(row) = self.ahead.pop_front() {
            self.take(row)?;
        }
        self.latest.iter().try_for_each(self.print).map_err(LogError::Print)?;
        Ok(self.summary)
    }
}
