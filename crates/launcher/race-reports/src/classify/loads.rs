//! Finds out from the instructions after a load what the code does with the loaded value.
//!
//! [`Classifier`] asks where neither debug information nor source says whether the load is atomic. The search follows the
//! value through registers and stack slots, along all direct jumps, for a limited number of instructions.

use iced_x86::{FlowControl, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register};
use relive_debuginfo::code::is_locked;
use std::collections::{BTreeSet, VecDeque};

/// The number of instructions that one search looks at.
const STEPS_MAX: usize = 2000;

type Decode<'a> = dyn Fn(u64) -> Option<Instruction> + 'a;

/// What code does with a loaded value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadUse {
    /// It only computes with it, stores it or passes it on. No later access can rely on such a load for its order.
    #[default]
    Data,
    /// It branches on it, uses it as an address or returns it, as after a load that acquires.
    Control,
    /// It is a step of a synchronisation algorithm: see [`use_of`].
    Synchronising,
}

/// How far a path has come through a loop that polls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Loaded,
    Tested,
    Paused,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Register(Register),
    Flags,
    /// A base register and an offset.
    Stack(Register, u64),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Path {
    ip: u64,
    /// `None` once the path has an effect that other threads can see.
    stage: Option<Stage>,
    /// The places whose contents depend on the loaded value.
    derived: BTreeSet<Place>,
}

/// The places that an instruction reads and writes.
#[derive(Default)]
struct Effects {
    reads: Vec<Place>,
    writes: Vec<Place>,
    addresses: Vec<Place>,
    changes_shared_memory: bool,
}

fn effects(instruction: &Instruction) -> Effects {
    let reads = |access| !matches!(access, OpAccess::Write | OpAccess::CondWrite | OpAccess::None);
    let writes = |access| !matches!(access, OpAccess::Read | OpAccess::CondRead | OpAccess::None);
    let mut factory = InstructionInfoFactory::new();
    let info = factory.info(instruction);
    let mut found = Effects::default();
    let mut add = |place, access| {
        found.reads.extend(reads(access).then_some(place));
        found.writes.extend(writes(access).then_some(place));
    };
    for used in info.used_registers() {
        add(Place::Register(used.register().full_register()), used.access());
    }
    for used in info.used_memory() {
        if super::moves::is_frame_slot(used.base(), used.displacement()) {
            add(Place::Stack(used.base(), used.displacement()), used.access());
        } else {
            found.changes_shared_memory |= writes(used.access());
        }
        found.addresses.extend([used.base(), used.index()].map(|it| Place::Register(it.full_register())));
    }
    found.reads.extend((instruction.rflags_read() != 0).then_some(Place::Flags));
    found.writes.extend((instruction.rflags_modified() != 0).then_some(Place::Flags));
    found
}

/// The base, index, displacement and size of the instruction's memory operand.
pub(super) fn operand(instruction: &Instruction) -> (Register, Register, u64, usize) {
    let size = instruction.memory_size().size();
    (instruction.memory_base(), instruction.memory_index(), instruction.memory_displacement64(), size)
}

fn is_load(instruction: &Instruction) -> bool {
    is_move(instruction) && instruction.op1_kind() == OpKind::Memory
}

/// Whether the instruction only moves a scalar.
pub(super) fn is_move(instruction: &Instruction) -> bool {
    use Mnemonic::{Mov, Movd, Movq, Movsd, Movss, Movsx, Movsxd, Movzx, Vmovd, Vmovq, Vmovsd, Vmovss};
    let moves = [Mov, Movzx, Movsx, Movsxd, Movd, Movq, Movss, Movsd, Vmovd, Vmovq, Vmovss, Vmovsd];
    moves.contains(&instruction.mnemonic()) && !is_locked(instruction)
}

impl Path {
    /// Steps over `instruction`, and returns what that shows of the use of `load`.
    fn step(&mut self, instruction: &Instruction, load: &Instruction) -> LoadUse {
        if self.stage == Some(Stage::Paused) && is_load(instruction) && operand(instruction) == operand(load) {
            return LoadUse::Synchronising;
        }
        let Effects { reads, writes, addresses, changes_shared_memory } = effects(instruction);
        let is_derived = |places: &[Place]| places.iter().any(|place| self.derived.contains(place));
        let flow = instruction.flow_control();
        let depends = is_derived(&reads);
        let branches = depends && flow == FlowControl::ConditionalBranch;
        // After a store, rax more likely holds what is left of a computation.
        let returns =
            flow == FlowControl::Return && self.stage.is_some() && is_derived(&[Place::Register(Register::RAX)]);
        let controls = branches || returns || is_derived(&addresses);
        for place in writes {
            _ = if depends { self.derived.insert(place) } else { self.derived.remove(&place) };
        }
        let calls = matches!(flow, FlowControl::Call | FlowControl::IndirectCall);
        if calls {
            self.derived.retain(survives_call);
        }
        self.stage = match self.stage {
            _ if calls || changes_shared_memory => None,
            Some(Stage::Loaded) if branches => Some(Stage::Tested),
            Some(Stage::Tested) if instruction.mnemonic() == Mnemonic::Pause => Some(Stage::Paused),
            stage => stage,
        };
        // The answer is `Control` at least, so only the stage still matters.
        if branches {
            self.derived.clear();
        }
        if controls { LoadUse::Control } else { LoadUse::Data }
    }

    fn can_show_more(&self) -> bool {
        !self.derived.is_empty() || self.stage > Some(Stage::Loaded)
    }
}

fn survives_call(place: &Place) -> bool {
    use Register::{R12, R13, R14, R15, RBP, RBX};
    matches!(place, Place::Stack(..) | Place::Register(RBX | RBP | R12 | R13 | R14 | R15))
}

fn successors(instruction: &Instruction) -> Vec<u64> {
    match instruction.flow_control() {
        FlowControl::Next | FlowControl::Call | FlowControl::IndirectCall => vec![instruction.next_ip()],
        FlowControl::ConditionalBranch => vec![instruction.next_ip(), instruction.near_branch_target()],
        FlowControl::UnconditionalBranch => vec![instruction.near_branch_target()],
        _ => Vec::new(),
    }
}

/// What the code does with the value of `load`. `decode` returns the instruction at an address.
///
/// A load synchronises if it polls: the code branches on the value, executes `pause` and loads it again, and changes no
/// shared memory in between. So does one that reads the next link of a polled list, or the owner of a recursive lock.
pub(super) fn use_of(load: &Instruction, decode: &Decode<'_>) -> LoadUse {
    match follow(load, decode) {
        LoadUse::Synchronising => LoadUse::Synchronising,
        _ if checks_owner(load, decode) || follows_polled_link(load, decode) => LoadUse::Synchronising,
        other => other,
    }
}

/// Whether the code compares the value with a register, takes a lock in the same object, and stores that register there.
fn checks_owner(load: &Instruction, decode: &Decode<'_>) -> bool {
    /// The number of instructions from the comparison to the store.
    const DISTANCE_MAX: usize = 8;
    let Some(compare) = decode(load.next_ip()).filter(|it| it.mnemonic() == Mnemonic::Cmp) else { return false };
    let owner = match [compare.op0_register(), compare.op1_register()] {
        [loaded, other] | [other, loaded] if loaded == load.op0_register() && other != Register::None => other,
        _ => return false,
    };
    let mut paths = vec![(compare.next_ip(), false)];
    for _ in 0..DISTANCE_MAX {
        for (ip, has_lock) in std::mem::take(&mut paths) {
            let Some(next) = decode(ip) else { continue };
            if has_lock && is_move(&next) && next.op1_register() == owner && operand(&next) == operand(load) {
                return true;
            }
            let has_lock = has_lock || is_locked(&next) && next.memory_base() == load.memory_base();
            paths.extend(successors(&next).into_iter().map(|ip| (ip, has_lock)));
        }
    }
    false
}

/// Whether the load's base register comes from a load just before it that polls the same member.
fn follows_polled_link(load: &Instruction, decode: &Decode<'_>) -> bool {
    /// The size of a loop that backs off. It can't be decoded backwards, so each byte is tried.
    const LOOP_BYTES_MAX: u64 = 256;
    let member = |it: &Instruction| (it.memory_index(), it.memory_displacement64(), it.memory_size());
    let gives_base =
        |it: &Instruction| is_load(it) && it.op0_register() == load.memory_base() && member(it) == member(load);
    let mut before = (load.ip().saturating_sub(LOOP_BYTES_MAX)..load.ip()).filter_map(decode).filter(gives_base);
    before.any(|link| follow(&link, decode) == LoadUse::Synchronising)
}

/// Follows the value of `load` along all paths.
fn follow(load: &Instruction, decode: &Decode<'_>) -> LoadUse {
    let first =
        Path { ip: load.next_ip(), stage: Some(Stage::Loaded), derived: effects(load).writes.into_iter().collect() };
    let (mut pending, mut seen) = (VecDeque::from([first]), BTreeSet::new());
    let mut found = LoadUse::Data;
    while let Some(mut path) = pending.pop_front() {
        if found == LoadUse::Synchronising || seen.len() == STEPS_MAX {
            return found.max(LoadUse::Control);
        }
        if seen.insert(path.clone())
            && let Some(instruction) = decode(path.ip)
        {
            found = found.max(path.step(&instruction, load));
            if path.can_show_more() {
                pending.extend(successors(&instruction).into_iter().map(|ip| Path { ip, ..path.clone() }));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::LoadUse::{Control, Data, Synchronising};
    use iced_x86::{Decoder, DecoderOptions};

    const LOAD: [u8; 2] = [0x8B, 0x07]; // mov eax, [rdi]
    const TEST: [u8; 2] = [0x85, 0xC0]; // test eax, eax
    const TEST_OTHER: [u8; 2] = [0x85, 0xC9]; // test ecx, ecx
    const LEAVE: [u8; 2] = [0x75, 0x70]; // jne
    const PAUSE: [u8; 2] = [0xF3, 0x90];
    const STORE: [u8; 2] = [0x89, 0x06]; // mov [rsi], eax
    const FOLLOW: [u8; 2] = [0x8B, 0x08]; // mov ecx, [rax]
    const CALL: [u8; 2] = [0xFF, 0xD2]; // call rdx
    const RETURN: [u8; 2] = [0x90, 0xC3];
    const COMPARE: [u8; 2] = [0x39, 0xC1]; // cmp ecx, eax
    const LOCK: [u8; 2] = [0x87, 0x17]; // xchg [rdi], edx
    const OWN: [u8; 2] = [0x89, 0x0F]; // mov [rdi], ecx

    #[test]
    fn the_use_of_a_load_follows_from_the_code_after_it() {
        let cases: [(&[[u8; 2]], _); 12] = [
            (&[LOAD, TEST, LEAVE, PAUSE, LOAD], Synchronising),
            (&[LOAD, TEST, LEAVE, LOAD], Control),
            (&[LOAD, TEST, LEAVE, PAUSE, STORE, LOAD], Control),
            (&[LOAD, TEST, LEAVE, PAUSE, CALL, LOAD], Control),
            (&[LOAD, COMPARE, LEAVE, LOCK, OWN], Synchronising),
            (&[LOAD, COMPARE, LEAVE, OWN], Control),
            (&[LOAD, TEST, LEAVE, LOCK, OWN], Control),
            (&[LOAD, FOLLOW], Control),
            (&[LOAD, RETURN], Control),
            (&[LOAD, TEST_OTHER, LEAVE, PAUSE, LOAD], Data),
            (&[LOAD, STORE, RETURN], Data),
            (&[LOAD, CALL, TEST, LEAVE], Data),
        ];
        for (code, expected) in cases {
            let decode = |ip: u64| {
                let bytes = code.as_flattened().get(ip as usize..)?;
                Some(Decoder::with_ip(64, bytes, ip, DecoderOptions::NONE).decode()).filter(|it| !it.is_invalid())
            };
            assert_eq!(super::use_of(&decode(0).unwrap(), &decode), expected, "{code:x?}");
        }
    }
}
