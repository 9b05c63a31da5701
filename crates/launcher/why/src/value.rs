//! `--value`: finds the variable or the address that the user has named, and follows it.

use super::WhyError;
use super::follow::{RawLink, follow};
use super::naming::Namer;
use super::number::{Hint, Number, Symptom, float_type};
use super::past::Past;
use super::report::{Action, Chain};
use iced_x86::Register::{self, R8, R9, R10, R11, R12, R13, R14, R15, RAX, RBP, RBX, RCX, RDI, RDX, RSI, RSP};
use relive_checkpoints::inspector::Step;
use relive_checkpoints::machine::Halted;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::thread_local;
use relive_debuginfo::names::lookup::{Found, LookupError, Storage};
use relive_debuginfo::names::values::Path;
use relive_debuginfo::names::{Scalar, ScalarKind, Symbols};

/// The largest variable that is watched. The process hashes it after each system call.
pub(crate) const BYTES_MAX: u64 = 1 << 16;

/// The register with this DWARF number.
fn register(number: u16) -> Option<Register> {
    const GENERAL: [Register; 16] = [RAX, RDX, RCX, RBX, RSI, RDI, RBP, RSP, R8, R9, R10, R11, R12, R13, R14, R15];
    match number {
        17..=32 => Some(Register::XMM0 + u32::from(number - 17)),
        _ => GENERAL.get(usize::from(number)).copied(),
    }
}

/// The size and type that `f32`, `f64` or a number of bytes stands for.
fn sized(form: &str) -> Option<(u64, Option<Scalar>)> {
    match form {
        "f32" => Some((4, float_type(4))),
        "f64" => Some((8, float_type(8))),
        bytes => Some((bytes.parse().ok()?, None)),
    }
}

fn register_name(whole: Register) -> String {
    format!("%{whole:?}").to_lowercase().replace("zmm", "xmm")
}

/// The argument of `--value` for `slot`.
pub(crate) fn selector(slot: Slot, is_float: bool) -> String {
    let form = if is_float { format!("f{}", slot.size * 8) } else { slot.size.to_string() };
    match slot.start {
        address if slot.is_memory() => format!("{address:#x}:{form}"),
        0 => format!("{}:{form}", register_name(slot.register)),
        offset => format!("{}+{offset}:{form}", register_name(slot.register)),
    }
}

/// The inverse of [`selector`] for a register.
fn in_register(text: &str) -> Option<(Slot, Option<Scalar>)> {
    let (place, form) = text.split_once(':').unwrap_or((text, "8"));
    let (name, offset) = place.split_once('+').unwrap_or((place, "0"));
    let whole = Register::values().find(|&it| (it.is_gpr64() || it.is_zmm()) && register_name(it) == name)?;
    let (size, scalar) = sized(form)?;
    Some((Slot::of(whole).part(offset.parse().ok()?, size).filter(|it| it.size == size && size <= 8)?, scalar))
}

/// Reads `0xADDRESS` or `0xADDRESS:BYTES`. The default size is that of the global there, or else what the alignment allows.
fn at_address(symbols: &Symbols, text: &str) -> Option<Found> {
    let mut parts = text.strip_prefix("0x")?.splitn(2, ':');
    let address = u64::from_str_radix(parts.next()?, 16).ok()?;
    let scalar = symbols.global(address).and_then(|global| global.scalar).filter(|scalar| scalar.offset == 0);
    let size = match parts.next() {
        Some(form @ ("f32" | "f64")) => {
            let (size, scalar) = sized(form)?;
            return Some(Found { storage: Storage::Memory(address), size, scalar });
        }
        Some(bytes) => bytes.parse().ok()?,
        None => scalar.as_ref().map_or(1 << address.trailing_zeros().min(3), |scalar| scalar.size),
    };
    Some(Found { storage: Storage::Memory(address), size, scalar: scalar.filter(|scalar| scalar.size == size) })
}

/// The chain of the value that `text` names before `step`.
pub(crate) fn chain(past: &mut Past<'_>, namer: &Namer<'_>, step: &Step, text: &str) -> Result<Chain, WhyError> {
    if text.starts_with('%') {
        let (slot, scalar) = in_register(text).ok_or_else(|| WhyError::BadAddress(text.to_owned()))?;
        return of_slot(past, namer, step, slot, (text, scalar));
    }
    let unknown = |cause| WhyError::Lookup { value: text.to_owned(), cause };
    let (_, stack) = past.stack_at(step.at)?;
    let found = if text.starts_with(|letter: char| letter.is_ascii_digit()) {
        at_address(namer.symbols(), text).ok_or_else(|| WhyError::BadAddress(text.to_owned()))?
    } else {
        let modules = &thread_local::Modules::new(past.inspector.auxv()?);
        let thread = &past.inspector.running_thread()?;
        let machine = Halted { modules, memory: past.inspector.memory()?, thread, frame_rule: None };
        Path::parse(text).and_then(|path| namer.symbols().locate(&path, &stack, &machine)).map_err(unknown)?.found
    };
    let Found { storage, size, scalar } = found;
    if !(1..=BYTES_MAX).contains(&size) {
        return Err(WhyError::BadSize { value: text.to_owned(), size });
    }
    let slot = match storage {
        Storage::Memory(address) if past.inspector.read(address, size as usize)?.len() < size as usize => {
            return Err(WhyError::Unmapped { value: text.to_owned(), address });
        }
        Storage::Memory(address) => Slot::memory(address, size),
        Storage::Register(number) => {
            Slot { size: size.min(8), ..Slot::of(register(number).ok_or(unknown(LookupError::OptimisedOut))?) }
        }
    };
    of_slot(past, namer, step, slot, (text, scalar))
}

fn of_slot(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    step: &Step,
    slot: Slot,
    (text, scalar): (&str, Option<Scalar>),
) -> Result<Chain, WhyError> {
    let is = |kind| scalar.as_ref().is_some_and(|scalar| scalar.kind == kind);
    let value = past.value(step, slot)?;
    let is_negative =
        is(ScalarKind::Float) && value.is_some_and(|bits| Number::new(bits, slot.size, true).value() < 0.0);
    let symptom = if is_negative { Symptom::Negative } else { Symptom::Unknown };
    let mut raw = follow(
        past,
        step,
        slot,
        Hint { is_pointer: is(ScalarKind::Pointer), is_float: is(ScalarKind::Float), symptom, ..Hint::NONE },
    )?;
    raw.links.retain(|link| link.at != step.at);
    if let Some(store) = raw.links.first_mut().filter(|link| link.action == Action::Stored) {
        store.is_local = false;
    }
    raw.links.insert(0, RawLink { value, ..RawLink::new(Action::Held, step.at, slot) });
    Ok(namer.chain(past, &raw, Some((text, scalar)))?)
}
