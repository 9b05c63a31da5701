//! Finds the line of a tokio task that has not started, and so is at no `await`.

use super::{Read, Value, Walk};
use crate::names::dwarf::Entry;
use crate::names::{Frame, Symbols};
use std::collections::HashMap;

/// tokio wraps the future or the closure of a task in a few cells and enums.
const WRAPPERS_MAX: usize = 12;

/// A task that has not started.
#[derive(Debug)]
pub struct Unstarted {
    /// tokio's id.
    pub id: u64,
    /// It is from `spawn_blocking`.
    pub is_blocking: bool,
    /// Its first line, if that is known.
    pub stack: Vec<Frame>,
}

impl<'a> Walk<'_, 'a> {
    /// Goes down the first members of `value` to a type whose name begins with `prefix`.
    fn unwrapped(&self, value: &Value<'a>, prefix: &str) -> Option<Value<'a>> {
        let inner = |value: &Value<'a>| {
            if value.of.tag()? == gimli::DW_TAG_pointer_type {
                return Some(Value { of: self.type_of(&value.of)?, address: (self.read)(value.address, 8)? });
            }
            let first = || value.of.children().into_iter().find(|it| it.tag() == Some(gimli::DW_TAG_member));
            self.part(value, &self.variant(value).or_else(first)?)
        };
        let mut layers = std::iter::successors(Some(value.clone()), inner).take(WRAPPERS_MAX);
        layers.find(|layer| self.entries.name(&layer.of).is_some_and(|name| name.starts_with(prefix)))
    }

    /// The type `{closure_env#1}` has no line. The function `{closure#1}` beside it has, but may be in any unit.
    fn closure(&self, environment: &Entry<'a>) -> Option<Frame> {
        let mut path = self.namespaces(environment)?;
        path.push(self.entries.name(environment)?.replacen("closure_env", "closure", 1));
        let in_unit = |start| {
            let mut found = vec![self.entries.root(start)?];
            for name in &path {
                found = found.iter().flat_map(Entry::children).collect();
                found.retain(|entry| self.entries.name(entry).as_ref() == Some(name));
            }
            found.iter().find_map(|function| self.frame(environment, function))
        };
        // The units of one crate lie together.
        let near = environment.section_offset()?;
        let mut starts = self.entries.unit_starts();
        starts.sort_by_key(|start| start.abs_diff(near));
        starts.into_iter().find_map(in_unit)
    }
}

impl Symbols {
    /// The task at `address`, which the function at `poll` polls, if it has not started. The search for its line
    /// is slow, so `lines` keeps the results.
    pub fn unstarted_task(
        &self,
        poll: u64,
        address: u64,
        read: Read<'_>,
        lines: &mut HashMap<u64, Option<Frame>>,
    ) -> Option<Unstarted> {
        let (task, stack) = self.walk(poll, read, |walk| {
            let core = walk.core(&(walk.function_at)(poll)?, address)?;
            let stage = walk.member(&core, "stage")?;
            let blocking = walk.unwrapped(&stage, "BlockingTask<");
            let first = if let Some(blocking) = &blocking {
                // The thread that starts the task takes its closure.
                let waiting = walk.unwrapped(blocking, "Some")?;
                lines.entry(poll).or_insert_with(|| walk.closure(&walk.unwrapped(&waiting, "{closure_env")?.of)).clone()
            } else {
                let future = walk.unwrapped(&stage, "{async_")?;
                walk.unwrapped(&future, "Unresumed")?;
                walk.frame(&future.of, &walk.variant(&future)?)
            };
            walk.frames.extend(first);
            let id = read(walk.member(&core, "task_id")?.address, 8)?;
            Some(Unstarted { id, is_blocking: blocking.is_some(), stack: Vec::new() })
        })?;
        Some(Unstarted { stack, ..task })
    }
}
