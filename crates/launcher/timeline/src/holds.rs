//! Follows which locks and entry points a track holds.

use crate::model::{Event, Timeline};

/// The events at which a track took what it holds now, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holds(pub(crate) Vec<u32>);

impl Holds {
    /// Applies the track's next event. If it ends a critical section, returns the event that began it.
    pub(crate) fn apply(&mut self, timeline: &Timeline, index: u32) -> Option<u32> {
        let Event { kind, object, .. } = *timeline.event(index);
        if kind.takes() && !timeline.object(object).is_passed_on {
            self.0.push(index);
        } else if kind.gives_up() {
            return self.0.iter().rposition(|&held| timeline.event(held).object == object).map(|at| self.0.remove(at));
        }
        None
    }

    /// The objects that the track holds.
    pub(crate) fn objects<'a>(&'a self, timeline: &'a Timeline) -> impl Iterator<Item = u32> + 'a {
        self.0.iter().map(|&held| timeline.event(held).object)
    }
}
