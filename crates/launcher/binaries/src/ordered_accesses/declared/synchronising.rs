//! Chooses the accesses to order in a file whose atomic ones are not all known: those of each function that synchronises.
//!
//! Atomic loads and stores are seldom far from a locked instruction, a lock or a wait. The choice is only a means to make more
//! recordings replay, and no verdict rests on it. `docs/internals/atomics.md` has the rules.

use super::binary::Binary;
use super::function::{Access, Function, Place};
use iced_x86::{FlowControl, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register};
use std::collections::{BTreeSet, HashMap, HashSet};

/// Parts of the names of functions that wait, and of those that lock or wake. They are compared in lower case.
const WAITING: [&str; 10] = [
    "cond_wait",
    "cond_timedwait",
    "cond_clockwait",
    "cnd_wait",
    "condition_variable4wait",
    "futex",
    "sem_wait",
    "sem_timedwait",
    "sleep",
    "yield",
];
const LOCKING: [&str; 10] = [
    "mutex",
    "rwlock",
    "pthread_spin",
    "pthread_cond",
    "condition_variable",
    "barrier_wait",
    "sem_",
    "mtx_",
    "cnd_",
    "syscall",
];
/// The most instructions of a loop that spins, and of a function that only wraps a call or publishes a variable.
const SPIN_INSTRUCTIONS_MAX: usize = 8;
const WRAPPER_INSTRUCTIONS_MAX: usize = 16;
const SMALL_INSTRUCTIONS_MAX: usize = 64;
/// A test follows its load within this many instructions.
const TEST_DISTANCE_MAX: usize = 3;
/// Few types are so large that two have a field of the same size at this displacement or beyond.
const RARE_DISPLACEMENT: u64 = 256;

/// How a function takes part in synchronisation. The later ones include the earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    None,
    Synchronises,
    Waits,
}

/// What the functions that synchronise have in common with others.
#[derive(Default)]
struct Shared {
    /// The static variables that they test.
    tested: HashSet<u64>,
    /// The static variables whose address a waiting function takes.
    addressed: HashSet<u64>,
    /// The displacement and the size of each field that a waiting function tests.
    fields: HashSet<(u64, usize)>,
}

/// Whether the file starts OpenMP's parallel regions. Their bodies call barriers and compute, so the rule would cost much
/// there, and the runtime's own accesses are ordered anyway.
pub(super) fn calls_openmp(binary: &Binary<'_>) -> bool {
    binary.imports().any(|(name, _)| name.starts_with("GOMP_") || name.starts_with("__kmpc_"))
}

/// The file offsets of the accesses.
pub(super) fn accesses(binary: &Binary<'_>) -> BTreeSet<u64> {
    let mut callees = imported_roles(binary);
    let all = binary.functions();
    let small =
        all.iter().filter(|code| code.bytes.len() <= WRAPPER_INSTRUCTIONS_MAX * 8).map(|&code| Function::decode(code));
    let wrappers: Vec<(u64, Role)> = small
        .filter(|function| function.instructions.len() <= WRAPPER_INSTRUCTIONS_MAX)
        .filter_map(|function| Some((function.address(), calls(&function, &callees).max()?)))
        .collect();
    callees.extend(wrappers);
    let mut shared = Shared::default();
    let mut found = BTreeSet::new();
    let mut others = Vec::new();
    for code in all {
        let function = Function::decode(code);
        let role = role_of(&function, &callees);
        if role == Role::None {
            others.push(code);
            continue;
        }
        shared.add(binary, &function, role);
        found.extend(candidates(binary, &function).map(|access| access.offset));
    }
    for function in others.into_iter().map(Function::decode) {
        let is_whole = function.instructions.len() <= SMALL_INSTRUCTIONS_MAX
            && addresses(&function).any(|variable| shared.addressed.contains(&variable));
        let wanted = candidates(binary, &function).filter(|access| is_whole || shared.includes(&function, access));
        found.extend(wanted.map(|access| access.offset));
    }
    found
}

/// The roles of imported functions, by the address of their slot in the global offset table and by that of their stub.
fn imported_roles(binary: &Binary<'_>) -> HashMap<u64, Role> {
    let role = |name: &str| {
        let name = name.to_ascii_lowercase();
        let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        let only_sets_up = name.ends_with("_init") || name.ends_with("_destroy") || name.contains("attr_");
        match () {
            () if only_sets_up => None,
            () if has(&WAITING) => Some(Role::Waits),
            () => has(&LOCKING).then_some(Role::Synchronises),
        }
    };
    let mut roles: HashMap<u64, Role> = binary.imports().filter_map(|(name, slot)| Some((slot, role(name)?))).collect();
    let stubs: Vec<_> =
        binary.stubs().into_iter().filter_map(|(stub, slot)| Some((stub, *roles.get(&slot)?))).collect();
    roles.extend(stubs);
    roles
}

/// The roles of the functions that `function` calls, jumps to or takes from the global offset table.
fn calls<'a>(function: &'a Function<'_>, callees: &'a HashMap<u64, Role>) -> impl Iterator<Item = Role> + 'a {
    let target = |it: &Instruction| match it.op0_kind() {
        OpKind::NearBranch64 => it.near_branch_target(),
        _ if it.is_ip_rel_memory_operand() => it.ip_rel_memory_address(),
        _ => 0,
    };
    function.instructions.iter().filter_map(move |it| callees.get(&target(it)).copied())
}

fn role_of(function: &Function<'_>, callees: &HashMap<u64, Role>) -> Role {
    let own = |(index, it): (usize, &Instruction)| match it.mnemonic() {
        Mnemonic::Pause => Role::Waits,
        Mnemonic::Mfence | Mnemonic::Syscall => Role::Synchronises,
        Mnemonic::Xchg if it.op_kinds().any(|kind| kind == OpKind::Memory) => Role::Synchronises,
        _ if it.has_lock_prefix() => Role::Synchronises,
        _ if ends_spin(function, index) => Role::Waits,
        _ => Role::None,
    };
    function.instructions.iter().enumerate().map(own).chain(calls(function, callees)).max().unwrap_or(Role::None)
}

/// Whether the instruction `last` closes a short loop that writes no memory, and loads from the same address in each round.
/// A compiler would move an ordinary load out of such a loop.
fn ends_spin(function: &Function<'_>, last: usize) -> bool {
    let (all, jump) = (&function.instructions, &function.instructions[last]);
    if jump.op0_kind() != OpKind::NearBranch64 || jump.near_branch_target() >= jump.ip() {
        return false;
    }
    let Some(first) =
        (last.saturating_sub(SPIN_INSTRUCTIONS_MAX)..last).find(|&at| all[at].ip() == jump.near_branch_target())
    else {
        return false;
    };
    let mut factory = InstructionInfoFactory::new();
    let mut changed = Vec::new();
    for instruction in &all[first..=last] {
        let info = factory.info(instruction);
        let leaves =
            matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall | FlowControl::Return);
        if leaves || info.used_memory().iter().any(|it| !only_reads(it.access())) {
            return false;
        }
        changed.extend(
            info.used_registers().iter().filter(|it| !only_reads(it.access())).map(|it| it.register().full_register()),
        );
    }
    (first..last).filter_map(|index| function.access(index)).any(|access| {
        let load = &all[access.index];
        let is_fixed =
            [load.memory_base(), load.memory_index()].iter().all(|it| !changed.contains(&it.full_register()));
        is_fixed && matches!(access.place, Place::Static(_) | Place::Other) && is_tested(function, &access)
    })
}

fn only_reads(access: OpAccess) -> bool {
    matches!(access, OpAccess::Read | OpAccess::CondRead | OpAccess::NoMemAccess | OpAccess::None)
}

/// The plain accesses of `function` to integers, except those to its frame, to constants and to thread-local storage.
fn candidates<'a>(binary: &'a Binary<'_>, function: &'a Function<'_>) -> impl Iterator<Item = Access> + 'a {
    function.accesses().filter(|access| {
        let instruction = &function.instructions[access.index];
        let has_vector = (0..instruction.op_count()).any(|at| instruction.op_register(at).is_vector_register());
        let may_be_shared = match access.place {
            Place::Static(address) => binary.is_variable(address),
            Place::Other => true,
            Place::Frame(..) | Place::ThreadLocal => false,
        };
        may_be_shared && !access.is_locked && !has_vector && instruction.memory_size().size() <= size_of::<u64>()
    })
}

fn is_test(instruction: &Instruction) -> bool {
    matches!(instruction.mnemonic(), Mnemonic::Cmp | Mnemonic::Test)
}

/// Whether `access` is a test, or a load of a register that is tested soon.
fn is_tested(function: &Function<'_>, access: &Access) -> bool {
    let (own, later) = function.instructions[access.index..].split_first().expect("the access is an instruction");
    let loaded = own.op0_register().full_register();
    let tests_it = |it: &Instruction| {
        is_test(it) && [it.op0_register(), it.op1_register()].map(Register::full_register).contains(&loaded)
    };
    is_test(own) || loaded != Register::None && later.iter().take(TEST_DISTANCE_MAX).any(tests_it)
}

/// The static data whose address `function` takes.
fn addresses<'a>(function: &'a Function<'_>) -> impl Iterator<Item = u64> + 'a {
    let taking =
        function.instructions.iter().filter(|it| it.mnemonic() == Mnemonic::Lea && it.is_ip_rel_memory_operand());
    taking.map(Instruction::ip_rel_memory_address)
}

fn field(instruction: &Instruction) -> Option<(u64, usize)> {
    let is_field = instruction.memory_index() == Register::None;
    is_field.then(|| (instruction.memory_displacement64(), instruction.memory_size().size()))
}

impl Shared {
    fn add(&mut self, binary: &Binary<'_>, function: &Function<'_>, role: Role) {
        for access in candidates(binary, function).filter(|access| is_tested(function, access)) {
            match access.place {
                Place::Static(variable) => _ = self.tested.insert(variable),
                _ if role == Role::Waits => self.fields.extend(field(&function.instructions[access.index])),
                _ => {}
            }
        }
        if role == Role::Waits {
            self.addressed.extend(addresses(function).filter(|&address| binary.is_variable(address)));
        }
    }

    /// Whether an access of a function that does not synchronise may belong to one of a function that does.
    fn includes(&self, function: &Function<'_>, access: &Access) -> bool {
        let instruction = &function.instructions[access.index];
        let is_store = instruction.op0_kind() == OpKind::Memory && !is_test(instruction);
        if let Place::Static(variable) = access.place {
            return self.tested.contains(&variable) && (is_store || is_tested(function, access));
        }
        let Some(field @ (displacement, _)) = field(instruction).filter(|_| is_store) else { return false };
        // Zero is what each constructor stores.
        let sets_flag = instruction.mnemonic() == Mnemonic::Mov && matches!(instruction.try_immediate(1), Ok(1..=3));
        self.fields.contains(&field) && (sets_flag || (RARE_DISPLACEMENT..1 << 31).contains(&displacement))
    }
}

#[cfg(test)]
mod tests {
    use super::super::function::tests::function;
    use super::{HashMap, Role, role_of};

    #[test]
    fn a_function_has_the_role_of_its_instructions_and_callees() {
        let role = |code: &[u8]| role_of(&function(code), &HashMap::from([(0x2005, Role::Waits)]));
        // again: mov eax, [rdi]; test eax, eax; jz again
        assert_eq!(role(b"\x8B\x07\x85\xC0\x74\xFA"), Role::Waits);
        // again: mov rdi, [rdi]; test rdi, rdi; jnz again
        assert_eq!(role(b"\x48\x8B\x3F\x48\x85\xFF\x75\xF8"), Role::None, "it walks a list");
        // again: mov [rsi], eax; cmp [rdi], eax; jz again
        assert_eq!(role(b"\x89\x06\x39\x07\x74\xFA"), Role::None, "the store may change what it loads");
        // lock inc dword [rdi]
        assert_eq!(role(b"\xF0\xFF\x07"), Role::Synchronises);
        // call 0x2005
        assert_eq!(role(b"\xE8\x00\x10\x00\x00"), Role::Waits);
        assert_eq!(role(b"\xE8\x00\x20\x00\x00"), Role::None);
    }
}
