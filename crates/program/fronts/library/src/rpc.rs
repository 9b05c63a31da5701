//! The functions of the interface for RPC processors. `relive-rpc` decides what to record; this file stores it.

use crate::control::{self, Slot};
use crate::tape::{Exists, Mapped, Writer};
use crate::text::Text;
use crate::thread::Name;
use crate::{libc, process};
use relive_eventlog::{LogFile, Op, Record, ticks};
use relive_interface::{LogRpcEvent, Recorded, Rpc, RpcEvent, RpcExtension, Slice, Tape};
use relive_tape::control::{slot, text};
use relive_tape::header::{Ending, Header, Kind};

pub(crate) static FUNCTIONS: Rpc = Rpc { open, append, recorded, describe_wait, diverge };

/// See [`relive_interface::RPC_EXTENSION_SYMBOL`].
#[unsafe(export_name = "relive_rpc_extension")]
static EXTENSION: RpcExtension = RpcExtension { overwrite, allows_other_data, warn };

/// What a [`Tape`] points to. It is never freed.
struct Processor {
    writer: Option<Writer>,
    slot: Option<Slot>,
    event_log: Option<(LogFile<'static>, relive_eventlog::Writer)>,
}

unsafe extern "C" fn open(name: Slice) -> Tape {
    // SAFETY: the caller passes its processor's name.
    let (name, control) = (text(unsafe { name.get() }), control::get());
    let id = relive_tape::processor_id(name.as_bytes());
    let taken = || control.refuse(format_args!("two processors are named `{name}`; give each its own name"));
    process::open(control);
    let processor = if control.is_replay() {
        let Some(slot) = control.find(id).filter(|slot| slot.get(slot::PART) == control::part()) else {
            control.diverge(
                0,
                format_args!("processor `{name}` starts, but this command did not start it in the recording"),
            )
        };
        if !slot.claim() {
            taken();
        }
        let file = control.event_log().and_then(LogFile::open);
        let event_log = file.map(|file| (file, relive_eventlog::Writer::new(slot.index as u32)));
        Processor { writer: None, slot: Some(slot), event_log }
    } else {
        let named = Name { text: Text::of(format_args!("{name}")), ..Name::ROOT };
        match Writer::create(control, &Header { id, ..process::header(Kind::Processor, &named) }) {
            Ok(writer) => Processor { writer, slot: None, event_log: None },
            Err(Exists) => taken(),
        }
    };
    let Ok(memory) = libc::map(None, size_of::<Processor>(), true) else {
        control.refuse(format_args!("there is no memory for processor `{name}`"))
    };
    // SAFETY: the fresh mapping has the size of the state.
    unsafe { memory.cast::<Processor>().write(processor) };
    memory.cast()
}

unsafe extern "C" fn append(tape: Tape, records: Slice, events: u64) {
    // SAFETY: the handle comes from `open`, calls on it do not overlap, and the caller passes its bytes.
    let (processor, records) = unsafe { (&mut *tape.cast::<Processor>(), records.get()) };
    if let Some(writer) = &mut processor.writer {
        writer.append_bytes(records);
        writer.set_events(events);
    }
    processor.slot.iter().for_each(|slot| slot.set(slot::DONE, events));
}

unsafe extern "C" fn overwrite(tape: Tape, offset: usize, bytes: Slice) {
    // SAFETY: the handle comes from `open`, and calls on it do not overlap.
    if let Some(writer) = unsafe { &mut (*tape.cast::<Processor>()).writer } {
        // SAFETY: the caller passes its bytes.
        writer.overwrite(offset, unsafe { bytes.get() });
    }
}

extern "C" fn allows_other_data() -> bool {
    control::get().allows_other_data()
}

unsafe extern "C" fn warn(message: Slice) {
    // SAFETY: the caller passes its text.
    control::get().warn(format_args!("{}", text(unsafe { message.get() })));
}

/// See [`relive_interface::EventLogLookup`].
#[unsafe(no_mangle)]
extern "C" fn relive_rpc_event_log() -> Option<LogRpcEvent> {
    control::get().event_log().and(Some(log_event))
}

unsafe extern "C" fn log_event(tape: Tape, event: RpcEvent, texts: Slice) {
    // SAFETY: the handle comes from `open`, calls on it do not overlap, and the caller passes its bytes.
    let (processor, payload) = unsafe { (&mut *tape.cast::<Processor>(), texts.get()) };
    if let Some((file, writer)) = &mut processor.event_log {
        writer.append(file, &Record { stamp: ticks(), detail: event as u64, payload, ..Record::new(Op::Rpc) });
    }
}

extern "C" fn recorded(index: usize, into: &mut Recorded) -> bool {
    let control = control::get();
    let Some(slot) = control.slots().filter(|slot| slot.is(Kind::Processor)).nth(index) else { return false };
    let file = Mapped::open(control, slot.get(slot::ID));
    *into = Recorded {
        name: Slice::new(file.name()),
        records: Slice::new(file.records),
        events: slot.get(slot::EVENTS),
        has_exited: matches!(slot.recorded_ending(), Ending::Exited(_)),
    };
    true
}

unsafe extern "C" fn describe_wait(tape: Tape, note: Slice) {
    // SAFETY: the handle comes from `open`, and the caller passes its text.
    let (processor, note) = unsafe { (&*tape.cast::<Processor>(), text(note.get())) };
    if let Some(slot) = processor.slot {
        slot.write_note(format_args!("{note}"));
        slot.set(slot::WAITERS, (!note.is_empty()).into());
    }
}

unsafe extern "C" fn diverge(message: Slice) -> ! {
    // SAFETY: the caller passes its text.
    control::get().diverge(0, format_args!("{}", text(unsafe { message.get() })))
}
