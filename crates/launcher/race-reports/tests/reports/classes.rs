//! Tests the classes of the instructions that the installed compilers produce. In the programs in `classes/`, a
//! function's name starts with the class of its access.

use iced_x86::{Mnemonic, OpKind, Register};
use object::read::elf::ElfSymbol64;
use object::{LittleEndian, Object, ObjectSymbol, SymbolKind};
use relive_debuginfo::code::CodeFile;
use relive_debuginfo::names::ElfBytes;
use relive_debuginfo::stacks::RawModule;
use relive_race_reports::Options;
use relive_race_reports::classify::{Class, Classifier};
use relive_testing::needs;
use std::path::Path;
use std::process::Command;

/// The instructions that access memory outside the stack, in a function and the library functions that it calls.
fn accesses(file: &ElfBytes<'_>, code: &CodeFile, function: &ElfSymbol64<'_, '_, LittleEndian>) -> Vec<u64> {
    let mut found = Vec::new();
    let mut address = function.address();
    while address < function.address() + function.size() {
        let instruction = code.instruction(address).unwrap();
        if instruction.is_call_near() {
            let callee = file.symbols().find(|it| it.address() == instruction.near_branch_target());
            if let Some(callee) = callee
                && ["atomic", "use_count"].iter().any(|word| callee.name().unwrap().contains(word))
            {
                found.extend(accesses(file, code, &callee));
            }
        } else if instruction.op_kinds().any(|kind| kind == OpKind::Memory)
            && !matches!(instruction.mnemonic(), Mnemonic::Lea | Mnemonic::Nop)
            && !matches!(instruction.memory_base(), Register::RSP | Register::RBP)
        {
            found.push(address);
        }
        address = instruction.next_ip();
    }
    found
}

/// `relaxed` is the class that a relaxed operation gets in this build.
fn check(build: &str, source: &str, relaxed: &Class) {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("program");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/reports/classes").join(source);
    let (compiler, flags) = build.split_once(' ').unwrap();
    let status = Command::new(compiler).args(flags.split(' ')).arg("-o").arg(&program).arg(source).status();
    assert!(status.unwrap().success(), "{build}");
    let bytes = std::fs::read(&program).unwrap();
    let file = ElfBytes::parse(&bytes).unwrap();
    let code = CodeFile::open(&program).unwrap();
    let options = Options::default();
    let module = RawModule { file: program.display().to_string(), end: 1 << 32, ..RawModule::default() };
    let classifier = Classifier::new(&[module], &options);
    let mut checked = 0;
    let mut wrong = Vec::new();
    for function in file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text) {
        let name = function.name().unwrap();
        let expected = match name.split('_').next() {
            Some("plain") => &Class::Plain,
            Some("ordering") => &Class::Ordering,
            Some("relaxed") => relaxed,
            _ => continue,
        };
        let found: Vec<_> = accesses(&file, &code, &function).into_iter().map(|it| classifier.classify(it)).collect();
        if !found.contains(expected) || found.iter().any(|class| class != expected && *class != Class::Plain) {
            wrong.push(format!("{name}: {found:?}"));
        }
        checked += 1;
    }
    assert!(checked >= 7 && wrong.is_empty(), "{build}: of {checked} functions, {wrong:#?}");
}

#[test]
fn of_gcc() {
    for level in ["-O0", "-O2 -fno-ipa-icf"] {
        check(&format!("gcc -g {level}"), "atomics.c", &Class::Relaxed);
        check(&format!("g++ -g {level}"), "atomics.cpp", &Class::Relaxed);
    }
}

#[test]
fn of_clang() {
    needs::CLANG.require();
    for level in ["-O0", "-O2"] {
        check(&format!("clang -g {level}"), "atomics.c", &Class::Relaxed);
        check(&format!("clang++ -g {level}"), "atomics.cpp", &Class::Relaxed);
    }
}

#[test]
fn of_rustc() {
    let rustc = "rustc -Crelocation-model=static -Crelro-level=off";
    for debug in ["-g", "-Cdebuginfo=line-tables-only"] {
        check(&format!("{rustc} {debug} -O"), "atomics.rs", &Class::Relaxed);
        check(&format!("{rustc} {debug}"), "atomics.rs", &Class::Ordering);
    }
}
