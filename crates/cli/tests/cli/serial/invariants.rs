//! Breaks invariants of the runtime by writing to the control block of a session, and checks what becomes of the program.

use relive_testing::sandbox::{Run, Sandbox};
use relive_trace::control::Control;
use relive_trace::control::scheduler::{Member, member};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::mem::offset_of;
use std::os::unix::fs::FileExt;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

/// Shares memory, so that its domain is in the control block. It first prints `argv[1]` bytes. Then one thread reads a byte
/// while two others wait for it.
const PROGRAM: &str = r#"
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
static sem_t start;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static char zeros[1 << 20];
static long total;
static void *work(void *unused)
{
    sem_wait(&start);
    for (int i = 0; i < 1000; i++) {
        pthread_mutex_lock(&mutex);
        total++;
        sched_yield();
        pthread_mutex_unlock(&mutex);
    }
    return NULL;
}
int main(int argc, char **argv)
{
    pthread_t threads[2];
    char byte;
    mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (argc > 1)
        fwrite(zeros, 1, atoi(argv[1]), stdout);
    sem_init(&start, 0, 0);
    for (int i = 0; i < 2; i++)
        pthread_create(&threads[i], NULL, work, NULL);
    if (read(0, &byte, 1) < 0)
        return 1;
    for (int i = 0; i < 2; i++)
        sem_post(&start);
    for (int i = 0; i < 2; i++)
        pthread_join(threads[i], NULL);
    printf("total %ld\n", total);
    return 7;
}
"#;

fn sandbox() -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("program", PROGRAM);
    sandbox
}

fn wait_for<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_mins(1);
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "still waiting for {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn control_block_of(launcher: &Child) -> File {
    wait_for("the control block", || {
        let mut paths = fs::read_dir(format!("/proc/{}/fd", launcher.id())).ok()?.flatten().map(|entry| entry.path());
        let path =
            paths.find(|path| fs::read_link(path).is_ok_and(|it| it.to_string_lossy().contains("relive-control")));
        File::options().read(true).write(true).open(path?).ok()
    })
}

fn state_of(control: &File, index: usize) -> Option<u32> {
    word_at(control, offset_of!(Control, scheduler.members) + index * size_of::<Member>() + offset_of!(Member, state))
}

fn word_at(control: &File, offset: usize) -> Option<u32> {
    let mut word = [0; 4];
    control.read_exact_at(&mut word, offset as u64).ok()?;
    Some(u32::from_ne_bytes(word))
}

/// Records the program, and writes `bytes` to the control block while all its threads wait.
fn record_with_damage(sandbox: &Sandbox, offset: usize, bytes: &[u8]) -> Run {
    let mut launcher = sandbox.start(["record", "--level", "serial", "./program"], Stdio::piped());
    let control = control_block_of(&launcher);
    let blocked = [member::IN_KERNEL, member::WAITING, member::WAITING].map(Some);
    wait_for("all threads to wait", || ([0, 1, 2].map(|index| state_of(&control, index)) == blocked).then_some(()));
    // The last of them gives up the domain after it has stored its state.
    let holder = offset_of!(Control, scheduler.shared.holder);
    wait_for("the domain to be free", || word_at(&control, holder).filter(|&holder| holder == 0));
    control.write_all_at(bytes, offset as u64).unwrap();
    launcher.stdin.take().unwrap().write_all(b"x").unwrap();
    sandbox.finish(launcher)
}

fn assert_ends_only_the_recording(offset: usize, bytes: &[u8], statement: &str) {
    let sandbox = sandbox();
    let recorded = record_with_damage(&sandbox, offset, bytes);
    assert_eq!((recorded.status, recorded.stdout.as_str()), (Some(7), "total 2000\n"), "{recorded:?}");
    let lines: Vec<&str> = recorded.stderr.lines().collect();
    let [message, summary] = lines[..] else { panic!("{recorded:?}") };
    assert!(message.contains(&format!("the invariant \"{statement}\" is broken")), "{recorded:?}");
    assert!(summary.contains("stopped early"), "{recorded:?}");

    let replayed = sandbox.relive(["replay"]);
    assert_eq!(replayed.stdout, "", "{replayed:?}");
    assert!(replayed.stderr.contains("relive had an internal error"), "{replayed:?}");
    let analysed = sandbox.relive(["races"]);
    assert_ne!(analysed.status, Some(0), "{analysed:?}");
    assert!(format!("{analysed:?}").contains("relive had an internal error"), "{analysed:?}");
}

#[test(full)]
fn a_repeated_ticket_ends_the_recording_and_the_program_goes_on() {
    let ticket = offset_of!(Control, scheduler.shared.ticket);
    assert_ends_only_the_recording(ticket, &0u64.to_ne_bytes(), "the tickets of a domain grow");
}

#[test(full)]
fn a_holder_that_waits_ends_the_recording_and_is_replaced() {
    let holder = offset_of!(Control, scheduler.shared.holder);
    let second_member = 2u32.to_ne_bytes();
    assert_ends_only_the_recording(holder, &second_member, "the holder of a domain is a thread that can run");
}

#[test]
fn a_broken_invariant_ends_a_replay_without_a_second_attempt() {
    let sandbox = sandbox();
    let recorded = sandbox.relive(["record", "--level", "serial", "./program", "1000000"]);
    assert_eq!(recorded.status, Some(7), "{}", recorded.stderr);

    // The only thread cannot end its run until its output has been read.
    let mut launcher = sandbox.start(["replay"], Stdio::null());
    launcher.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let ticket = offset_of!(Control, scheduler.turn.ticket);
    control_block_of(&launcher).write_all_at(&1_000_000u64.to_ne_bytes(), ticket as u64).unwrap();
    let replayed = sandbox.finish(launcher);
    assert_eq!(replayed.status, Some(125), "{}", replayed.stderr);
    let message =
        "internal error: the invariant \"a domain stays at the ticket of a run until that run ends\" is broken";
    assert!(replayed.stderr.contains(message), "{}", replayed.stderr);
    assert!(!replayed.stdout.contains("total"));

    assert_eq!(sandbox.relive(["replay"]).status, Some(7));
}
