//! Writes a pack without the secrets that its replay can do without.

use crate::items::{Class, Item, Items, join_similar_files};
use crate::places::{self, Texts};
use crate::records::Records;
use crate::replays::Replays;
use crate::stage::{self, Stage};
use crate::trials::{Setting, Trials};
use crate::{Error, Scrubbed, Survey, choice, report};
use relive_processes::draft::DeferredSignals;
use relive_processes::redact::Pattern;
use relive_processes::shell;
use relive_store::{pack, packed, unpack};
use relive_trace::record::DELIVERY;
use relive_trace::recording::Recording;
use std::collections::BTreeSet;
use std::path::Path;

/// Packs the trace in `folder` into the file `to`, which must not exist. The items that `keep` names stay as they are.
/// `progress` is called with the bytes written and the total. A failure or a termination signal leaves no file.
///
/// # Errors
/// [`Error`] if the trace cannot be packed, does not replay, or needs a credential.
pub fn pack(
    folder: &Path,
    to: &Path,
    keep: &[Pattern],
    replays: &Replays<'_>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Scrubbed, Error> {
    let _signals = DeferredSignals::new()?;
    let scratch = unpack::scratch_folder(replays.cache())?;
    let copy = scratch.path().join("trace");
    pack::lay_out(folder, &copy)?;
    stage::inherit(&copy, folder, &Recording::open(folder)?)?;
    let observed = replays.observe(&copy, scratch.path()).map_err(|error| match error {
        Error::Replay(cause) => Error::Refused { folder: folder.to_owned(), cause: cause.into() },
        other => other,
    })?;
    if let Some(headline) = observed.divergence {
        return Err(Error::Diverges { folder: folder.to_owned(), headline });
    }
    let mut items = Items::default();
    let Survey { recording, files, sources, snapshots, later_snapshots } =
        &Survey::take(&mut items, folder, &observed)?;
    let mut stage = Stage::new(&copy, files, recording, later_snapshots)?;
    let registers = Records::new(files, recording, recording)?.of_call(DELIVERY)?;
    let texts = Texts { whole: std::mem::take(&mut stage.texts), sources, snapshots, registers };
    places::find(&mut items, files, &texts)?;
    let fixed = places::in_programs(&mut items, files, &texts, &stage.fixed)?;
    let fixed =
        fixed.into_iter().map(|(item, path)| (&items.all[item], path)).filter(|(item, _)| !item.is_released(keep));
    refuse(folder, fixed.map(|(item, path)| (item, format!("{}, which is in {}", item.label(), shown(path, &copy)))))?;
    stage.blank_notes(|text| {
        String::from_utf8_lossy(&report::blanked(&items, text.as_bytes(), keep, Class::Variable)).into()
    })?;
    let (released, items): (Vec<_>, Vec<_>) =
        items.all.into_iter().filter(|item| !item.places.is_empty()).partition(|item| item.is_released(keep));
    let items = join_similar_files(items);
    let setting =
        Setting { replays, scratch: scratch.path(), files, recording, observed: &observed, sources, items: &items };
    let mut trials = Trials::new(setting, stage);
    let kept = choice::choose(&items, &mut |kept, check| trials.passes(kept, check))?;
    let credentials = kept.iter().map(|&number| &items[number]).filter(|item| item.class == Class::Credential);
    refuse(folder, credentials.map(|item| (item, item.label())))?;
    if !trials.settle(&kept)? {
        return Err(Error::Unsteady(folder.to_owned()));
    }
    trials.stage.finish()?;
    let blanked = items.iter().enumerate().filter(|(number, _)| !kept.contains(number));
    let unused =
        keep.iter().filter(|&pattern| !released.iter().any(|item| item.is_released(std::slice::from_ref(pattern))));
    Ok(Scrubbed {
        stats: pack::pack(&copy, to, progress)?,
        blanked: blanked.map(|(_, item)| (item.class, item.label())).collect(),
        kept: kept.iter().map(|&number| items[number].label()).collect(),
        released: released.iter().map(Item::label).collect(),
        unused: unused.map(|pattern| String::from_utf8_lossy(pattern.text()).into_owned()).collect(),
        peers: sources.peers(),
        has_memory: !snapshots.is_empty(),
        replays: replays.count(),
    })
}

/// Fails if there are such credentials, each with its description.
fn refuse<'a>(folder: &Path, credentials: impl Iterator<Item = (&'a Item, String)>) -> Result<(), Error> {
    let (labels, names): (BTreeSet<_>, BTreeSet<_>) = credentials.map(|(item, label)| (label, item.name())).unzip();
    let options: Vec<_> = names.into_iter().map(|name| format!("--keep {}", shell::word(name.as_ref()))).collect();
    if labels.is_empty() {
        return Ok(());
    }
    let credentials = Vec::from_iter(labels).join(", and ");
    Err(Error::Needs { folder: folder.to_owned(), credentials, options: options.join(" ") })
}

/// A file of the `copy` as the user knows it.
fn shown(path: &Path, copy: &Path) -> String {
    match path.strip_prefix(packed::root(copy)) {
        Ok(original) => format!("/{}", original.display()),
        Err(_) => format!("the trace's {}", path.file_name().unwrap_or_default().display()),
    }
}
