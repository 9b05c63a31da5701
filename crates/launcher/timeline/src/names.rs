//! Names of call sites and objects, from debug information.
//!
//! The logs define each site by a copy of the stack. [`Names::resolve`] unwinds those, and takes the innermost frame of
//! the user's own code as the site's place.

use crate::model::{Class, NONE, Object, Timeline};
use crate::source::RecordedPaths;
use crate::text::printable;
use relive_debuginfo::frames::{self, without_private_members};
use relive_debuginfo::locate::unwound;
use relive_debuginfo::names::{DEBUG_ROOT, Frame, Symbols, base_name};
use relive_debuginfo::stacks::{RawModule, RawStack, StackSnapshot};
use relive_eventlog::Record;
use relive_languages::Language;
use rustc_hash::FxHashMap;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::Path;

/// How many frames of the user's code a site keeps.
const FRAMES_MAX: usize = 32;

/// A line of source code, or else an offset in a module.
pub(crate) struct Place {
    pub(crate) frame: Frame,
    /// Such as `transfer() bank.c:31`.
    pub(crate) text: String,
    source: OnceCell<Option<String>>,
}

impl Place {
    /// The text of the line, if its file can be read.
    pub(crate) fn source(&self) -> Option<&str> {
        let read = || frames::source_line(&self.frame).map(printable);
        self.source.get_or_init(read).as_deref()
    }
}

#[derive(Default)]
struct Site {
    group: u32,
    /// The return address of the intercepted call, or 0.
    return_address: u64,
    stack: RawStack,
    /// The frames of the user's code, innermost first.
    frames: Vec<Frame>,
    place: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Names {
    sites: Vec<Site>,
    site_of: FxHashMap<(u32, u64), u32>,
    method_sites: FxHashMap<String, u32>,
    pub(crate) places: Vec<Place>,
    place_of: FxHashMap<String, u32>,
    /// By group: its code mappings, and then its index in `symbols`. Fork children share their parent's.
    mappings: BTreeMap<u32, Vec<RawModule>>,
    symbols_of: FxHashMap<u32, usize>,
    symbols: Vec<Symbols>,
    /// The modules of each of `symbols`.
    modules: Vec<Vec<RawModule>>,
}

impl Names {
    /// The index of the site with this number in the log of `group`.
    pub(crate) fn site(&mut self, group: u32, number: u64) -> u32 {
        if number == 0 {
            return NONE;
        }
        *self.site_of.entry((group, number)).or_insert_with(|| {
            self.sites.push(Site { group, ..Site::default() });
            self.sites.len() as u32 - 1
        })
    }

    /// A site that stands for an RPC method.
    pub(crate) fn method(&mut self, name: &str) -> u32 {
        self.method_sites.get(name).copied().unwrap_or_else(|| {
            let frame = Frame { function: Some(printable(name.to_owned())), ..Frame::default() };
            let place = Some(self.intern(frame, printable(name.to_owned())));
            self.sites.push(Site { group: NONE, place, ..Site::default() });
            *self.method_sites.entry(name.to_owned()).or_insert(self.sites.len() as u32 - 1)
        })
    }

    pub(crate) fn define_site(&mut self, index: u32, record: &Record<'_>) {
        let words: Vec<u64> = record.payload.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)).collect();
        if let (Some(site), relive_eventlog::Op::Backtrace) = (self.sites.get_mut(index as usize), record.op) {
            site.stack.addresses = words;
        } else if let (Some(site), Some((&registers, words))) =
            (self.sites.get_mut(index as usize), words.split_first_chunk())
        {
            site.return_address = record.object;
            site.stack.snapshot = Some(StackSnapshot { registers, words: words.to_vec() });
        }
    }

    pub(crate) fn add_module(&mut self, group: u32, record: &Record<'_>, paths: Option<&dyn RecordedPaths>) {
        let file = String::from_utf8_lossy(record.payload).into_owned();
        let recorded = paths.and_then(|paths| paths.recorded(Path::new(&file)));
        self.mappings.entry(group).or_default().push(RawModule {
            file,
            recorded: recorded.map(|path| path.to_string_lossy().into_owned()),
            start: record.object,
            end: record.key,
            bias: record.object.wrapping_sub(record.detail),
            ..RawModule::default()
        });
    }

    /// The file name of the module that made the call at a site. Only valid before [`Names::resolve`].
    pub(crate) fn calling_module(&self, site: u32) -> Option<&str> {
        let site = self.sites.get(site as usize)?;
        let mut modules = self.mappings.get(&site.group)?.iter().rev();
        let module = modules.find(|module| (module.start..module.end).contains(&site.return_address))?;
        Some(base_name(module.recorded.as_ref().unwrap_or(&module.file)))
    }

    /// Finds the place of every site. Returns advice on the files that lack symbols.
    pub(crate) fn resolve(&mut self) -> Vec<String> {
        let mut distinct: Vec<(Vec<RawModule>, Vec<usize>)> = Vec::new();
        for (group, mappings) in std::mem::take(&mut self.mappings) {
            let index = distinct.iter().position(|known| known.0 == mappings).unwrap_or_else(|| {
                distinct.push((mappings, Vec::new()));
                distinct.len() - 1
            });
            self.symbols_of.insert(group, index);
        }
        for (index, site) in self
            .sites
            .iter()
            .enumerate()
            .filter(|(_, site)| site.stack.snapshot.is_some() || !site.stack.addresses.is_empty())
        {
            self.symbols_of.get(&site.group).into_iter().for_each(|&at| distinct[at].1.push(index));
        }
        for (mappings, sites) in distinct {
            let (modules, stacks) =
                unwound(&mappings, sites.iter().filter_map(|&it| self.sites[it].stack.snapshot.as_ref()));
            let symbols = Symbols::new(&modules, &[DEBUG_ROOT.into()], &[]);
            let mut stacks = stacks.into_iter();
            for index in sites {
                let logged = std::mem::take(&mut self.sites[index].stack);
                let stack = if logged.snapshot.is_some() { stacks.next().unwrap_or_default() } else { logged };
                let frames = own_frames(&stack, self.sites[index].return_address, &modules, &symbols);
                let place = frames.first().map(|frame| self.intern(frame.clone(), frames::describe(frame)));
                self.sites[index] = Site { stack, frames, place, ..self.sites[index] };
            }
            self.symbols.push(symbols);
            self.modules.push(modules);
        }
        let mut advice: Vec<String> = self.symbols.iter().flat_map(Symbols::advice).map(printable).collect();
        advice.sort();
        advice.dedup();
        advice
    }

    /// The language of the runtime that `group` has mapped.
    pub(crate) fn language(&self, group: u32) -> Option<Language> {
        Language::of_modules(&self.modules[*self.symbols_of.get(&group)?]).map(|(language, _)| language)
    }

    /// Removes the frames of the virtual machine of `group` from its sites. Returns whether it has one.
    pub(crate) fn leave_out_virtual_machine(&mut self, group: u32) -> bool {
        let modules = self.symbols_of.get(&group).map(|&index| &self.modules[index]);
        let Some(machine) = modules.and_then(|modules| frames::VirtualMachine::find(modules)) else { return false };
        for index in 0..self.sites.len() {
            if self.sites[index].group == group {
                let frames = machine.outside(&self.sites[index].frames);
                self.sites[index].place =
                    frames.first().map(|frame| self.intern(frame.clone(), frames::describe(frame)));
                self.sites[index].frames = frames;
            }
        }
        true
    }

    /// The frames of the instruction at `address` in `group`.
    pub(crate) fn positions(&self, group: u32, address: u64) -> Vec<Frame> {
        self.symbols_of.get(&group).map_or_default(|&index| self.symbols[index].positions(address))
    }

    /// Whether `group` has waited in tokio's scheduler.
    pub(crate) fn has_tokio(&self, group: u32) -> bool {
        let mut frames = self.sites.iter().filter(|site| site.group == group).flat_map(|site| &site.frames);
        frames.any(|frame| frames::function(frame).starts_with("tokio::runtime::"))
    }

    fn intern(&mut self, frame: Frame, text: String) -> u32 {
        *self.place_of.entry(format!("{text}\0{:?}", frame.file)).or_insert_with(|| {
            self.places.push(Place { frame, text, source: OnceCell::new() });
            self.places.len() as u32 - 1
        })
    }

    /// The index of a site's place, or [`NONE`].
    pub(crate) fn place_index(&self, site: u32) -> u32 {
        self.sites.get(site as usize).and_then(|site| site.place).unwrap_or(NONE)
    }

    pub(crate) fn place(&self, site: u32) -> Option<&Place> {
        self.places.get(self.place_index(site) as usize)
    }

    /// The frames of the user's code at a site, innermost first.
    pub(crate) fn frames(&self, site: u32) -> &[Frame] {
        self.sites.get(site as usize).map_or(&[], |site| &site.frames)
    }

    pub(crate) fn of_object(&self, timeline: &Timeline, object: &Object) -> String {
        let number = object.address;
        match object.class {
            Class::Thread => timeline.track(number as u32).name.clone(),
            Class::Signal => signal_name(number).map_or_else(|| format!("signal {number}"), str::to_owned),
            Class::Syscall => {
                relive_syscall_table::find(number as usize).map_or_else(|| number.to_string(), |it| it.name.to_owned())
            }
            Class::MpiFunction => relive_mpi_table::find_by_id(number as u32).map_or_default(|entry| entry.to_string()),
            _ => printable(self.variable(timeline, object).unwrap_or_else(|| {
                let argument = self.place(object.first_use.1).and_then(Place::source).and_then(argument_in);
                format!("{}@{number:#x}", argument.unwrap_or_default()).trim_start_matches('@').to_owned()
            })),
        }
    }

    /// The global at `address`, or the variable there in a frame of `site`.
    pub(crate) fn variable_at(&self, site: u32, address: u64) -> Option<String> {
        let site = self.sites.get(site as usize)?;
        let symbols = &self.symbols[*self.symbols_of.get(&site.group)?];
        let global = symbols.global(address).and_then(|global| global.name);
        let name = global.or_else(|| Some(symbols.local(&site.stack, address)?.name))?;
        Some(printable(without_private_members(&name)))
    }

    /// The global variable or the variable on a stack that holds `object`.
    fn variable(&self, timeline: &Timeline, object: &Object) -> Option<String> {
        let (track, site) = object.first_use;
        let track = timeline.tracks.get(track as usize)?;
        let symbols = &self.symbols[*self.symbols_of.get(&track.group)?];
        if let Some(global) = symbols.global(object.address) {
            let offset = || {
                frames::module_offset(&Frame { module: Some(global.module), offset: global.offset, ..Frame::default() })
            };
            return Some(global.name.as_deref().map_or_else(offset, without_private_members));
        }
        // A local variable is usually in a frame of the thread that uses it first, or of that thread's creator.
        let creation = track.events.first().and_then(|start| timeline.events.get(timeline.event(start).link as usize));
        let sites = [site, creation.map_or(NONE, |event| event.site)];
        let local = |site: u32| symbols.local(&self.sites.get(site as usize)?.stack, object.address);
        sites.into_iter().find_map(local).map(|local| without_private_members(&local.name))
    }
}

/// The frames of `stack` that reports show.
fn own_frames(stack: &RawStack, return_address: u64, modules: &[RawModule], symbols: &Symbols) -> Vec<Frame> {
    let is_own_module = |address: u64| {
        let module = modules.iter().find(|module| (module.start..module.end).contains(&address));
        module.is_some_and(|it| {
            !frames::is_system_module(&Frame { module: Some(it.path().to_owned()), ..Frame::default() })
        })
    };
    let unwound = stack.addresses.iter().enumerate().map(|(index, &address)| (address, !stack.exact.contains(&index)));
    let mut addresses: Vec<(u64, bool)> = unwound.filter(|&(address, _)| is_own_module(address)).collect();
    if addresses.is_empty() && is_own_module(return_address) {
        addresses.push((return_address, true));
    }
    let all = addresses.into_iter().flat_map(|(address, is_call)| symbols.frames(address, is_call));
    shown_frames(all)
}

/// The frames outside system libraries and their headers, with printable names. Frames without a line are left out only
/// beyond the last one that has a line, where they just start the program or the thread.
pub fn shown_frames(all: impl Iterator<Item = Frame>) -> Vec<Frame> {
    tidied(all.filter(|frame| !frames::is_system(frame) && !is_of_shared_objects(frame)).collect())
}

/// The frames in the standard library of Go, Python or Java, for a thread that has none of the user's.
pub(crate) fn standard_frames(all: &[Frame]) -> Vec<Frame> {
    let is_shown = |frame: &&Frame| {
        let extension = frame.file.as_deref().and_then(|file| file.rsplit('.').next());
        let is_plumbing = |function: &str| ["runtime.", "_bootstrap"].iter().any(|prefix| function.starts_with(prefix));
        matches!(extension, Some("go" | "py" | "java")) && !frame.function.as_deref().is_some_and(is_plumbing)
    };
    tidied(all.iter().filter(is_shown).cloned().collect())
}

fn tidied(mut own: Vec<Frame>) -> Vec<Frame> {
    if let Some(last) = own.iter().rposition(|frame| frame.line.is_some()) {
        own.truncate(last + 1);
    }
    own.truncate(FRAMES_MAX);
    for frame in &mut own {
        for text in [&mut frame.function, &mut frame.file, &mut frame.module] {
            *text = text.take().map(printable);
        }
    }
    own
}

/// Whether the frame lies in `relive-sync` or `relive.h`.
fn is_of_shared_objects(frame: &Frame) -> bool {
    let function = frame.function.as_deref().unwrap_or_default().trim_start_matches('<');
    function.starts_with("relive_sync::") || frame.file.as_deref().is_some_and(|file| base_name(file) == "relive.h")
}

/// The expression for the object in a line such as `pthread_mutex_lock(&from->lock);`.
fn argument_in(line: &str) -> Option<String> {
    let call = ["pthread_", "sem_", "mtx_", "cnd_", "lock_guard", "unique_lock", "relive_"]
        .iter()
        .find_map(|name| line.find(name))?;
    let arguments = line[call..].split_once('(')?.1;
    let argument = arguments.split([',', ')']).next()?.trim().trim_start_matches('&');
    // An index says nothing about which element this is.
    let parts: Vec<&str> = argument.split('[').map(|part| part.rsplit(']').next().unwrap_or(part)).collect();
    Some(parts.join("[]")).filter(|argument| !argument.is_empty() && !argument.contains('('))
}

fn signal_name(number: u64) -> Option<&'static str> {
    let crashes = [(4, "SIGILL"), (5, "SIGTRAP"), (6, "SIGABRT"), (7, "SIGBUS"), (8, "SIGFPE"), (11, "SIGSEGV")];
    crashes.into_iter().find(|crash| crash.0 == number).map(|crash| crash.1)
}

#[cfg(test)]
mod tests {
    use super::{argument_in, without_private_members};

    #[test]
    fn a_lock_has_the_name_that_the_program_uses() {
        assert_eq!(without_private_members("accounts[2].lock.__data.__lock"), "accounts[2].lock");
        assert_eq!(without_private_members("guard._M_mutex.__data.__lock"), "guard");
        assert_eq!(without_private_members("_IO_2_1_stdout_"), "stdout");
        assert_eq!(argument_in("if (x) pthread_cond_wait(&q->full, &q->lock);").as_deref(), Some("q->full"));
        assert_eq!(argument_in("std::lock_guard<std::mutex> one(from.mutex);").as_deref(), Some("from.mutex"));
        assert_eq!(argument_in("sem_post(&all[i + 1].ready);").as_deref(), Some("all[].ready"));
        assert_eq!(argument_in("pthread_mutex_lock(lock_of(key));"), None);
    }
}
