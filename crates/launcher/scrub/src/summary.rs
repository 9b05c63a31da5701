//! Says what a pack has and lacks.

use crate::items::Class;
use relive_store::pack::PackStats;
use std::collections::BTreeSet;

/// A pack that has been written. The items are given by their descriptions.
#[derive(Debug)]
pub struct Scrubbed {
    /// Its sizes.
    pub stats: PackStats,
    pub(crate) blanked: BTreeSet<(Class, String)>,
    /// The items that it has for its replay.
    pub(crate) kept: BTreeSet<String>,
    /// The items that it has because the user has named them.
    pub(crate) released: BTreeSet<String>,
    /// The patterns of `--keep` that name no item.
    pub(crate) unused: Vec<String>,
    /// Whom the program has read from through sockets.
    pub(crate) peers: BTreeSet<String>,
    /// Whether it has the memory of a process.
    pub(crate) has_memory: bool,
    pub(crate) replays: u32,
}

fn list<'a>(title: &str, items: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let items: Vec<&str> = items.into_iter().map(String::as_str).collect();
    (!items.is_empty()).then(|| format!("{title}: {}", items.join(", ")))
}

impl Scrubbed {
    /// The lines for the user.
    pub fn lines(&self) -> Vec<String> {
        /// A server may have had many clients.
        const PEERS_MAX: usize = 20;
        let blanked = |wanted| self.blanked.iter().filter(move |(class, _)| *class == wanted).map(|(_, label)| label);
        let more = (self.peers.len() > PEERS_MAX).then(|| format!("and {} more", self.peers.len() - PEERS_MAX));
        let memory = if self.has_memory { ", and all its memory, with whatever it had read before," } else { "," };
        let lines = [
            list("blanked credentials", blanked(Class::Credential)),
            list("blanked private files", blanked(Class::File)),
            list("blanked variables", blanked(Class::Variable)),
            list("kept for the replay", &self.kept),
            list("kept by --keep", &self.released),
            list("--keep found nothing of this name", &self.unused),
            Some(format!("the result replays as recorded; that took {} replays", self.replays)),
            Some(format!(
                "the file holds all else that the program has read{memory} and no rule finds a secret there, such as one \
                 that was typed or came over the network"
            )),
            list("the program has read from", self.peers.iter().take(PEERS_MAX).chain(&more)),
        ];
        lines.into_iter().flatten().collect()
    }
}
