//! Parses the output of `jhsdb jstack`.

use crate::{Claim, Holder, Lock, LogicalThread, NativeThread, Role, Wait};
use relive_debuginfo::names::Frame;

/// The packages of the JDK, and of test frameworks.
const STANDARD: [&str; 7] = ["java.", "javax.", "jdk.", "sun.", "com.sun.", "org.junit.", "junit."];
/// A thread that has nothing but the JDK's frames, and one of these, only serves the virtual machine.
const HOUSEKEEPING: [&str; 2] = ["java.lang.ref.", "jdk.internal.ref."];

/// A frame as an exception prints it: `java.base/a.B.c(B.java:3)`.
pub(crate) fn frame(text: &str) -> Option<Frame> {
    let (name, place) = text.split_once('(')?;
    let (file, line) = place.split(')').next()?.split_once(':').unzip();
    let mut frame = named(name.rsplit('/').next()?, line.and_then(|line| line.parse().ok()));
    frame.file = file.map(str::to_owned).or(frame.file);
    Some(frame)
}

/// A frame of the method `name`, in the file that its outermost class has by convention.
fn named(name: &str, line: Option<u32>) -> Frame {
    let class = name.rsplit_once('.').map_or(name, |(class, _)| class);
    Frame {
        function: Some(name.to_owned()),
        file: class.split('$').next().map(|outermost| outermost.replace('.', "/") + ".java"),
        line,
        is_standard: STANDARD.iter().any(|package| name.starts_with(package)) || class.contains("$$Lambda"),
        ..Frame::default()
    }
}

/// A monitor, or a lock of `java.util.concurrent`: `<0x69ec19460> (a java.lang.Object)`.
#[derive(Clone, Debug)]
struct Object<'a> {
    address: u64,
    class: &'a str,
}

impl<'a> Object<'a> {
    fn in_line(line: &'a str) -> Option<Self> {
        let (address, rest) = line.split_once("<0x")?.1.split_once("> (a ")?;
        let class = rest.split([')', ' ']).next()?;
        let is_standard = class.starts_with("java.") || class.starts_with("java/");
        let class = class.rsplit(['.', '/']).next()?;
        // A thread parks on a private class inside the lock that the user knows.
        let class = if is_standard { class.split('$').next()? } else { class };
        Some(Self { address: u64::from_str_radix(address, 16).ok()?, class })
    }

    fn name(&self) -> String {
        format!("{}@{:#x}", self.class, self.address)
    }
}

#[derive(Debug, Default)]
struct Thread<'a> {
    name: &'a str,
    native: Option<String>,
    state: &'a str,
    is_in_native_code: bool,
    /// Its native thread does not wait for another one. Its state is out of date if it has just been woken.
    is_awake: bool,
    stack: Vec<Frame>,
    /// Its monitors, each with the index of the frame that has entered it.
    entered: Vec<(Object<'a>, usize)>,
    awaited: Option<Object<'a>>,
}

impl<'a> Thread<'a> {
    fn read(&mut self, line: &'a str) {
        if let Some(state) = line.strip_prefix("   java.lang.Thread.State: ") {
            self.state = state.split(' ').next().unwrap_or_default();
        } else if let Some(state) = line.strip_prefix("   JavaThread state: ") {
            self.is_in_native_code = state == "_thread_in_native";
        } else if let Some((name, rest)) = line.strip_prefix(" - ").and_then(|call| call.split_once('(')) {
            let number = rest.split_once("line=").and_then(|(_, rest)| rest.split([' ', ',']).next()?.parse().ok());
            self.stack.push(named(name, number));
        } else if line.starts_with("\t- locked ") || line.starts_with("\t- waiting to lock ") {
            // Some versions of the tool mix these two up.
            self.entered.extend(Object::in_line(line).map(|object| (object, self.stack.len().saturating_sub(1))));
        } else if line.starts_with("\t- ") {
            self.awaited = self.awaited.take().or(Object::in_line(line));
        }
    }

    fn is_in(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.stack.iter().filter_map(|frame| frame.function.as_deref()).any(is_wanted)
    }

    /// The tool lists the monitor that a thread is about to enter as its last one, and the one that it waits on too.
    fn correct(&mut self) {
        if self.awaited.is_none() && self.is_in(|function| function.starts_with("java.lang.Object.wait")) {
            // A compiled frame does not say which monitor the thread has released, so it is known to hold none.
            self.entered.dedup_by_key(|(object, _)| object.address);
            if let [(only, _)] = &std::mem::take(&mut self.entered)[..] {
                self.awaited = Some(only.clone());
            }
        } else if self.awaited.is_none() && self.state == "BLOCKED" {
            self.awaited = self.entered.iter().rfind(|(_, frame)| *frame == 0).map(|(object, _)| object.clone());
        }
        let awaited = self.awaited.as_ref().map(|object| object.address);
        self.entered.retain(|(object, _)| Some(object.address) != awaited);
    }

    fn role(&self) -> Role {
        let serves = self.is_in(|function| HOUSEKEEPING.iter().any(|package| function.starts_with(package)));
        if !self.stack.iter().all(|frame| frame.is_standard) {
            Role::Program
        } else if self.name.starts_with("VirtualThread-") {
            Role::Driver
        } else if self.stack.is_empty() || serves {
            // A thread that is starting or ending has no frames either.
            if self.is_awake { Role::Driver } else { Role::Housekeeping }
        } else {
            Role::Program
        }
    }

    fn shows_virtual_threads(&self) -> bool {
        self.name.starts_with("VirtualThread-")
            || self.is_in(|function| function.starts_with("java.lang.VirtualThread"))
    }
}

/// The tool's own search for deadlocks knows the holders of the locks of `java.util.concurrent` too. It prints a name in
/// quotation marks, a line about the lock, and `which is held by "NAME"`.
fn holder_in_report<'a>(text: &'a str, waiter: &str) -> Option<&'a str> {
    let after = text.split_once(&format!("\n\"{waiter}\":\n"))?.1;
    after.lines().nth(1)?.trim().strip_prefix("which is held by \"")?.strip_suffix('"')
}

/// Names need not be unique in Java, so a repeated one gets a number.
fn name_of(threads: &[Thread<'_>], index: usize) -> String {
    let name = threads[index].name;
    match threads[..index].iter().filter(|earlier| earlier.name == name).count() {
        0 => format!("thread \"{name}\""),
        count => format!("thread \"{name}\" ({})", count + 1),
    }
}

fn holder(text: &str, threads: &[Thread<'_>], waiter: &Thread<'_>, object: &Object<'_>) -> Option<Holder> {
    let has_entered = |thread: &Thread<'_>| thread.entered.iter().any(|(entered, _)| entered.address == object.address);
    let reported = || {
        let name = holder_in_report(text, waiter.name)?;
        let is_unique = |name: &str| threads.iter().filter(|thread| thread.name == name).count() == 1;
        threads.iter().position(|thread| thread.name == name && is_unique(name) && is_unique(waiter.name))
    };
    let entered: Vec<usize> = (0..threads.len()).filter(|&index| has_entered(&threads[index])).collect();
    let index = if let [only] = entered[..] { only } else { reported()? };
    let is_interruptible = waiter.is_in(|function| function.ends_with(".lockInterruptibly"));
    Some(Holder::named(name_of(threads, index), if is_interruptible { Claim::Took } else { Claim::Owns }))
}

fn wait(text: &str, threads: &[Thread<'_>], thread: &Thread<'_>) -> Wait {
    let called = thread.stack.iter().take_while(|frame| frame.is_standard).last();
    let called = called.and_then(|frame| frame.function.clone()).unwrap_or_default();
    let lock = |class, object: &Object<'_>| {
        let holders = vec![holder(text, threads, thread, object)?];
        Some(Wait::Lock(Lock { class, name: object.name(), state: None, holders }))
    };
    match (thread.state, &thread.awaited) {
        // A monitor without a known holder may have just become free.
        ("BLOCKED", Some(object)) => {
            lock("monitor", object).unwrap_or_else(|| Wait::Unknown(format!("waits for monitor {}", object.name())))
        }
        ("BLOCKED", None) => Wait::Unknown("waits for a monitor".to_owned()),
        ("WAITING", _) if thread.is_awake => Wait::Running,
        ("WAITING", Some(object)) if holder_in_report(text, thread.name).is_some() => {
            lock("lock", object).unwrap_or(Wait::in_call(called))
        }
        ("WAITING", _) => Wait::in_call(called),
        ("TIMED_WAITING", _) => Wait::Timed(format!("waits in {called}(), for a limited time")),
        _ if thread.is_in_native_code => Wait::Unknown("is in native code".to_owned()),
        _ if thread.is_awake => Wait::Running,
        // Java calls a thread runnable that waits for the initialiser of a class.
        _ => Wait::Unknown("waits in the virtual machine".to_owned()),
    }
}

/// The id of the native thread in the first line of a Java thread. Older versions print it in hexadecimal.
fn native_id(heading: &str) -> Option<u32> {
    let number = heading.split_once(" nid=")?.1.split(' ').next()?;
    number.strip_prefix("0x").map_or_else(|| number.parse(), |digits| u32::from_str_radix(digits, 16)).ok()
}

pub(super) fn threads(text: &str, natives: &[NativeThread]) -> Vec<LogicalThread> {
    let mut threads: Vec<Thread<'_>> = Vec::new();
    for line in text.lines() {
        if let Some((name, heading)) = line.strip_prefix('"').and_then(|rest| rest.rsplit_once("\" #")) {
            let id = native_id(heading);
            let native = natives.iter().find(|native| Some(native.id) == id);
            let is_awake = native.is_some_and(|native| native.awaited.is_none());
            threads.push(Thread {
                name,
                native: native.map(|native| native.name.clone()),
                is_awake,
                ..Thread::default()
            });
        } else if let Some(thread) = threads.last_mut() {
            thread.read(line);
        }
    }
    threads.iter_mut().for_each(Thread::correct);
    let logical = |(index, thread): (usize, &Thread<'_>)| LogicalThread {
        name: name_of(&threads, index),
        native: thread.native.clone(),
        stack: thread.stack.clone(),
        role: thread.role(),
        wait: wait(text, &threads, thread),
        ..LogicalThread::default()
    };
    let mut all: Vec<LogicalThread> = threads.iter().enumerate().map(logical).collect();
    if threads.iter().any(Thread::shows_virtual_threads) {
        all.push(LogicalThread::unread("the program has virtual threads, which relive does not read"));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::{NativeThread, Role, Wait, threads};

    const DUMP: &str = "\"main\" #1 prio=5\n   java.lang.Thread.State: BLOCKED (on object monitor)\n \
        - a.B$C.f(int) @bci=28, line=16 (Interpreted frame)\n\t- locked <0x10> (a java.lang.Object)\n\
        \t- locked <0x20> (a a.D)\n\n\"other\" #2 prio=5\n   java.lang.Thread.State: TIMED_WAITING (sleeping)\n \
        - java.lang.Thread.sleep(long) @bci=0 (Interpreted frame)\n - a.B.g() @bci=1, line=7 (Compiled frame)\n\
        \t- locked <0x20> (a a.D)\n\n\"Signal Dispatcher\" #4 daemon\n   java.lang.Thread.State: RUNNABLE\n";

    #[test]
    fn a_blocked_thread_waits_for_its_last_monitor() {
        let [main, other, dispatcher] = &threads(DUMP, &[])[..] else { panic!("three threads") };
        let Wait::Lock(lock) = &main.wait else { panic!("{main:?}") };
        assert_eq!((&*lock.name, &lock.holders[0].thread), ("D@0x20", &other.name));
        assert_eq!((main.stack[0].file.as_deref(), main.stack[0].line), (Some("a/B.java"), Some(16)));
        assert_eq!((other.role, dispatcher.role), (Role::Program, Role::Housekeeping));
    }

    #[test]
    fn the_labels_of_monitors_do_not_count() {
        let mislabelled = DUMP.replace("locked <0x10>", "waiting to lock <0x10>");
        assert_eq!(threads(&mislabelled, &[]), threads(DUMP, &[]));
    }

    #[test]
    fn a_thread_in_a_compiled_wait_is_no_holder() {
        let dump = DUMP.replace("Thread.sleep", "Object.wait");
        assert_eq!(threads(&dump, &[])[0].wait, Wait::Unknown("waits for monitor D@0x20".to_owned()));
    }

    #[test]
    fn a_thread_that_has_just_been_woken_runs() {
        let dump = DUMP.replace("TIMED_WAITING", "WAITING").replace("#2", "#2 nid=0x11");
        let wait = |awaited| threads(&dump, &[NativeThread { id: 17, awaited, ..Default::default() }]).remove(1).wait;
        assert_eq!(wait(None), Wait::Running);
        assert!(matches!(wait(Some(8)), Wait::Others { .. }));
    }

    #[test]
    fn virtual_threads_are_unread() {
        let all = threads(&DUMP.replace("Signal Dispatcher", "VirtualThread-unblocker"), &[]);
        assert_eq!([all[2].role, all[3].role], [Role::Driver, Role::Unread]);
    }

    #[test]
    fn a_dump_that_lacks_any_piece_has_no_more_threads() {
        for start in 0..DUMP.len() {
            for end in (start..DUMP.len()).step_by(11) {
                assert!(threads(&[&DUMP[..start], &DUMP[end..]].concat(), &[]).len() <= 3);
            }
        }
    }
}
