//! Tests the recovery of the program's state for signal handlers while the tool's code runs: in checks, cold paths and
//! routines.
//!
//! From any instruction of the cache, the program must be able to continue natively with the recovered state and
//! produce the right result.

use crate::observe::{Observed, RecordingSink, engine, engines};
use crate::process::{Code, Distance, TestHost};
use crate::program::{FLAGS_STEP, Program, Step, differences, long, steps};
use iced_x86::code_asm::{dword_ptr, ptr, rax, rdi, rsi, rsp};
use proptest::test_runner::{Config, TestRunner};
use relive_accesses::TrackedFunction;
use relive_dbi::{Context, Engine, Tool};
use std::cell::Cell;

const TRAP: u64 = 0x100;

/// The trap handler's state for this thread.
struct Stepping {
    recover: Box<dyn Fn(&mut Context) -> bool>,
    contains: Box<dyn Fn(u64) -> bool>,
    /// The number of traps after which the program continues natively.
    escape: usize,
    escaped: bool,
    /// Count only the traps inside the cache.
    inside: bool,
    traps: usize,
    /// Traps in the cache at which nothing could be recovered.
    unknown: usize,
}

impl Stepping {
    fn new<T: Tool>(engine: &'static Engine<TestHost, T>, escape: usize, inside: bool) -> Self {
        // SAFETY: the handler runs on the attached thread.
        let recover = Box::new(move |context: &mut Context| unsafe { engine.recover(context) });
        let contains = Box::new(move |pc| engine.contains(pc));
        Self { recover, contains, escape, escaped: false, inside, traps: 0, unknown: 0 }
    }
}

thread_local! {
    static STEPPING: Cell<*mut Stepping> = const { Cell::new(std::ptr::null_mut()) };
}

extern "C" fn on_trap(_signal: i32, _info: *mut libc::siginfo_t, context: *mut libc::ucontext_t) {
    // SAFETY: the kernel passes a valid context, `STEPPING` belongs to this thread, and the handler is not reentered.
    let (registers, stepping) = unsafe { (&mut (*context).uc_mcontext.gregs, &mut *STEPPING.get()) };
    let inside = (stepping.contains)(registers[libc::REG_RIP as usize] as u64);
    stepping.traps += usize::from(inside || !stepping.inside);
    if stepping.escaped || stepping.traps < stepping.escape {
        return;
    }
    let mut found = Context {
        general: crate::process::INDEX.map(|index| registers[index as usize] as u64),
        flags: registers[libc::REG_EFL as usize] as u64,
        ip: registers[libc::REG_RIP as usize] as u64,
    };
    if !(stepping.recover)(&mut found) {
        stepping.unknown += usize::from(inside);
        return;
    }
    stepping.escaped = true;
    for (index, value) in crate::process::INDEX.into_iter().zip(found.general) {
        registers[index as usize] = value as i64;
    }
    registers[libc::REG_EFL as usize] = (found.flags & !TRAP) as i64;
    registers[libc::REG_RIP as usize] = found.ip as i64;
}

/// Single-steps the program, and continues it natively at trap number `escape`.
fn step<T: Tool>(
    program: &mut Program,
    engine: &'static Engine<TestHost, T>,
    observed: &mut impl FnMut(crate::process::Code) -> u64,
    escape: usize,
) -> (Vec<u64>, Stepping) {
    let mut stepping = Stepping::new(engine, escape, false);
    STEPPING.set(&raw mut stepping);
    let memory = program.run(0x202 | TRAP, observed);
    STEPPING.set(std::ptr::null_mut());
    (memory, stepping)
}

#[test]
fn the_program_can_continue_natively_from_checks_and_routines() {
    const ESCAPES_MIN: usize = 100;
    let _traps = crate::oracle::handle(on_trap);
    let engines = engines();
    let mut escapes = 0;
    let config = Config { cases: 1, failure_persistence: None, ..Config::default() };
    let program = std::cell::RefCell::new((Program::new(), &mut escapes));
    let check = |steps: Vec<Step>| {
        let (program, escapes) = &mut *program.borrow_mut();
        let steps: Vec<_> = steps.into_iter().filter(|step| step.0 % 32 != FLAGS_STEP).collect();
        program.rewrite(&steps);
        let native = program.run(0x202, |code| code.call([0; 6]));
        for engine in &engines {
            engine.flush(&program.code.range());
            let mut observed = Observed::new(engine);
            // Translate all blocks before the first trap.
            program.run(0x202, |code| observed.call(code, [0; 6]));
            observed.take();
            let mut run = |code| observed.call(code, [0; 6]);
            let (_, whole) = step(program, engine, &mut run, usize::MAX);
            let escape_traps = (1..15).chain((15..whole.traps).step_by(1 + whole.traps / 20));
            for trap in escape_traps.take_while(|&trap| trap < whole.traps) {
                // Start with an empty shadow, so that the checks take their cold paths.
                observed.take();
                let mut run = |code| observed.call(code, [0; 6]);
                let (memory, stepping) = step(program, engine, &mut run, trap);
                assert_eq!(stepping.unknown, 0);
                **escapes += usize::from(stepping.escaped);
                // The program's epilogue stores the flags, which include the trap flag if the run was still translated
                // at that point.
                let mut wrong = differences(&memory, &native);
                wrong.retain(|(_, found, expected)| found ^ expected != TRAP);
                assert_eq!(wrong, [], "escaped at trap {trap} of {}", whole.traps);
            }
        }
        Ok(())
    };
    // Single-stepping is slow, so the default run takes a second program only if the first had too few escapes.
    for _ in 0..2 {
        if let Err(why) = TestRunner::new(config.clone()).run(&steps(5..15), check) {
            panic!("{why}");
        }
        if !long() && *program.borrow().1 > ESCAPES_MIN {
            break;
        }
    }
    assert!(escapes > ESCAPES_MIN, "{escapes}");
}

#[test]
fn the_program_can_continue_natively_from_call_tracking() {
    let _traps = crate::oracle::handle(on_trap);
    let function = Code::new(|a, _| {
        a.lea(rax, ptr(rdi + rsi)).unwrap();
        a.ret().unwrap();
    });
    // The trap flag is set from before the call until after it.
    let caller = Code::new(|a, _| {
        a.sub(rsp, 8).unwrap();
        a.pushfq().unwrap();
        a.or(dword_ptr(rsp), TRAP as i32).unwrap();
        a.popfq().unwrap();
        a.nop().unwrap();
        a.call(function.0 as u64).unwrap();
        a.pushfq().unwrap();
        a.and(dword_ptr(rsp), !(TRAP as i32)).unwrap();
        a.popfq().unwrap();
        a.add(rsp, 8).unwrap();
        a.ret().unwrap();
    });
    let followed = TrackedFunction { number: 7, arguments: 6, list: None, floating: false };
    let functions = vec![(function.0 as u64, followed)];
    let sink = RecordingSink { functions, library: function.range(), ..RecordingSink::default() };
    let engine = engine(Distance::Near, None, sink);
    let mut observed = Observed::new(engine);
    let mut call = |escape| {
        let mut stepping = Stepping::new(engine, escape, true);
        STEPPING.set(&raw mut stepping);
        let result = observed.call(caller, [40, 2, 0, 0, 0, 0]);
        STEPPING.set(std::ptr::null_mut());
        assert_eq!((result, stepping.unknown), (42, 0), "escaped at trap {escape}");
        stepping
    };
    call(usize::MAX);
    let traps = call(usize::MAX).traps;
    let reported = || engine.tool().sink().returned.lock().unwrap().len();
    assert_eq!(reported(), 2, "both calls were tracked");
    let escapes = (1..traps).filter(|&trap| call(trap).escaped).count();
    assert!(escapes > 30 && reported() > 2, "{escapes}, {}", reported());
}
