//! The names of functions as the linker has them. They need no debug information, and stubs have them too.

use super::layout::Layout;
use super::past::{Past, word};
use iced_x86::{Instruction, Mnemonic};
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSymbol, ObjectSymbolTable, ReadCache, RelocationTarget, SymbolKind};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::operation::Operation;
use relive_debuginfo::stacks::RawModule;
use std::collections::HashMap;
use std::fs::File;

/// For each module that has been read, by its start: the names of its functions and of the words that hold its imports.
#[derive(Default)]
pub(crate) struct Names(HashMap<u64, HashMap<u64, String>>);

fn names_of(module: &RawModule) -> Option<HashMap<u64, String>> {
    let contents = ReadCache::new(File::open(&module.file).ok()?);
    let file = ElfFile64::<LittleEndian, _>::parse(&contents).ok()?;
    let imports = file.dynamic_relocations().into_iter().flatten().filter_map(|(address, relocation)| {
        let RelocationTarget::Symbol(index) = relocation.target() else { return None };
        Some((address, file.dynamic_symbol_table()?.symbol_by_index(index).ok()?))
    });
    let functions = file.symbols().filter(|it| it.is_definition() && it.kind() == SymbolKind::Text);
    let all = functions.map(|it| (it.address(), it)).chain(imports);
    Some(
        all.filter_map(|(address, it)| Some((address.wrapping_add(module.bias), it.name().ok()?.to_owned()))).collect(),
    )
}

impl Names {
    fn at(&mut self, layout: &Layout, address: u64) -> Option<String> {
        if let Some(name) = layout.go_function(address) {
            return Some(name.to_owned());
        }
        let module = layout.unwinder.module(address)?;
        self.0.entry(module.start).or_insert_with(|| names_of(module).unwrap_or_default()).get(&address).cloned()
    }
}

/// The function to which a call or a jump goes, unless a variable decides that.
pub(crate) fn callee(past: &mut Past<'_>, branch: &Instruction) -> Result<Option<String>, EngineError> {
    /// `endbr64` and a jump.
    const STUB_BYTES: u64 = 16;
    if !matches!(branch.mnemonic(), Mnemonic::Call | Mnemonic::Jmp) {
        return Ok(None);
    }
    if branch.is_ip_rel_memory_operand() {
        let address = branch.ip_rel_memory_address();
        let target = word(&past.inspector.read(address, 8)?);
        return Ok(past.names.at(&past.layout, address).or_else(|| past.names.at(&past.layout, target?)));
    }
    let target = branch.near_branch_target();
    if let Some(name) = past.names.at(&past.layout, target) {
        return Ok(Some(name));
    }
    let first = past
        .instructions(target..target.saturating_add(STUB_BYTES))?
        .into_iter()
        .find(|it| it.mnemonic() != Mnemonic::Endbr64);
    let stub = first.filter(|it| it.mnemonic() == Mnemonic::Jmp && it.is_ip_rel_memory_operand());
    stub.map_or(Ok(None), |jump| callee(past, &jump))
}

/// The call of libm in which the step `inside` lies, and what it computes.
pub(crate) fn call_of_libm(past: &mut Past<'_>, inside: &Step) -> Result<Option<(Step, Operation)>, EngineError> {
    /// A call of libm has at most this many steps.
    const STEPS_MAX: usize = 4000;
    let mut next = *inside;
    for _ in 0..STEPS_MAX {
        let Some(step) = past.previous(&next)? else { break };
        if !past.layout.is_in_libm(step.at.ip) {
            let name = match callee(past, &step.instruction)? {
                None if past.layout.is_in_libm(next.at.ip) => past.layout.name_in_libm(next.at.ip),
                name => name,
            };
            if let Some(operation) = name.as_deref().and_then(Operation::of_function) {
                // This may be the linker's stub, which has no line.
                let call = past.previous(&step)?.filter(|it| it.instruction.near_branch_target() == step.at.ip);
                return Ok(Some((call.unwrap_or(step), operation)));
            }
            if name.is_some() || step.instruction.mnemonic() == Mnemonic::Call {
                break;
            }
        }
        next = step;
    }
    Ok(None)
}

/// Whether a function reports a failed assertion, or a failed check that a compiler has added.
pub(crate) fn reports_check(name: &str) -> bool {
    const PREFIXES: &str = "__stack_chk_fail __assert __asan_report __ubsan_handle _gfortran_runtime_error \
        _gfortran_os_error runtime.morestack runtime.panic runtime.throw";
    const MANGLED: [&str; 5] = ["9panicking", "__throw_", "_assert_fail", "unwrap_failed", "expect_failed"];
    name == "abort" || PREFIXES.split(' ').any(|it| name.starts_with(it)) || MANGLED.iter().any(|it| name.contains(it))
}

/// Whether a function is another way for the program to leave its path for good.
pub(crate) fn never_returns(name: &str) -> bool {
    const NAMES: &str = "exit _exit _Exit quick_exit pthread_exit err errx __cxa_throw __cxa_rethrow _Unwind_Resume \
        runtime.gopanic os.Exit";
    const PARTS: [&str; 5] = ["longjmp", "_gfortran_stop", "_gfortran_error_stop", "7process4exit", "St9terminate"];
    NAMES.split(' ').any(|it| it == name) || PARTS.iter().any(|it| name.contains(it))
}

/// Whether a program calls this function in order to fail. Otherwise a failure inside it is not the caller's decision.
pub(crate) fn fails_on_purpose(name: &str) -> bool {
    const WORDS: [&str; 10] = ["abort", "assert", "error", "exit", "fail", "fatal", "kill", "panic", "raise", "throw"];
    reports_check(name) || never_returns(name) || WORDS.iter().any(|word| name.to_lowercase().contains(word))
}
