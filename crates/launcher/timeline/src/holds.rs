//! Follows which locks and entry points a track holds.

use crate::model::{Event, Kind, Timeline};

/// An event at which a track took something. It may be old, so what is needed of it is kept here.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    pub(crate) event: u32,
    pub(crate) object: u32,
    pub(crate) site: u32,
    pub(crate) kind: Kind,
}

/// What a track holds now, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holds(pub(crate) Vec<Hold>);

impl Holds {
    /// Applies the track's next event. If it ends a critical section, returns the event that began it.
    pub(crate) fn apply(&mut self, timeline: &Timeline, index: u32) -> Option<u32> {
        let Event { kind, object, site, .. } = timeline.event(index);
        if kind.takes() && !timeline.object(object).is_passed_on {
            self.0.push(Hold { event: index, object, site, kind });
        } else if kind.gives_up() {
            return self.0.iter().rposition(|held| held.object == object).map(|at| self.0.remove(at).event);
        }
        None
    }

    /// The objects that the track holds.
    pub(crate) fn objects(&self) -> impl Iterator<Item = u32> {
        self.0.iter().map(|held| held.object)
    }
}
