//! The state of each thread, and the interceptors that name new threads.
//!
//! A thread is named by its creator's name and by how many threads and processes that one has created before. The name
//! is therefore the same in a replay, and leads to the thread's tape.

use crate::control::{self, Control, Slot};
use crate::tape::{Mapped, Writer};
use crate::text::Text;
use crate::{event_log, libc, process};
use core::cell::{Cell, RefCell};
use core::ffi::{CStr, c_int, c_void};
use core::sync::atomic::{AtomicPtr, AtomicU32, Ordering};
use relive_eventlog::Op;
use relive_sys::linux::syscall;
use relive_tape::control::slot;
use relive_tape::header::{Ending, Kind, NAME_BYTES};

/// The pthread key of the state, plus one. 0 before [`set_up`].
static KEY: AtomicU32 = AtomicU32::new(0);

/// A thread's position in the thread tree of its program.
#[derive(Clone, Copy)]
pub(crate) struct Name {
    pub(crate) text: Text<NAME_BYTES>,
    /// A hash of the whole name; `text` may be cut.
    pub(crate) path: u64,
    /// The `path` of its creator.
    pub(crate) parent: Option<u64>,
}

/// A tape that is being replayed.
#[derive(Clone, Copy)]
pub(crate) struct Reader {
    pub(crate) rest: &'static [u8],
    pub(crate) slot: Slot,
    pub(crate) done: u64,
}

/// The state of a thread. Only that thread and its signal handlers use it.
pub(crate) struct Thread {
    /// The thread has had an event. It may still have no tape: the recording has stopped, or had none for it.
    is_open: Cell<bool>,
    pub(crate) writer: RefCell<Option<Writer>>,
    pub(crate) reader: Cell<Option<Reader>>,
    /// The file that `reader` reads.
    file: Cell<Option<Mapped>>,
    pub(crate) name: Cell<Name>,
    pub(crate) event_log: event_log::Slot,
    children: Cell<u64>,
    /// How often the key's destructor has run.
    destructions: Cell<u32>,
    start: Option<(Start, *mut c_void)>,
}

/// The start function of a pthread. That of a C11 thread returns an `int` in the same register.
type Start = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

impl Name {
    pub(crate) const ROOT: Self = Self { text: Text::letter(b'0'), path: 0, parent: None };

    fn child(&self, number: u64) -> Self {
        let text = Text::of(format_args!("{}.{number}", self.text.as_str()));
        Self { text, path: relive_tape::hash(self.path, &number.to_le_bytes()), parent: Some(self.path) }
    }
}

impl Thread {
    fn allocate(name: Name, start: Option<(Start, *mut c_void)>) -> Option<*mut Self> {
        let state = libc::map(None, size_of::<Self>(), true).ok()?.cast::<Self>();
        let fresh = Self {
            is_open: Cell::new(false),
            writer: RefCell::new(None),
            reader: Cell::new(None),
            file: Cell::new(None),
            name: Cell::new(name),
            event_log: event_log::Slot::default(),
            children: Cell::new(0),
            destructions: Cell::new(0),
            start,
        };
        // SAFETY: the fresh mapping has the size of the state.
        unsafe { state.write(fresh) };
        Some(state)
    }

    /// The id of the thread's tape.
    pub(crate) fn id(&self) -> u64 {
        process::tape_id(Kind::Thread, self.name.get().path)
    }

    #[cold]
    fn open_tape(&self, control: Control) {
        process::open(control);
        if !control.is_replay() {
            let created = Writer::create(control, &process::header(Kind::Thread, &self.name.get()));
            self.writer.replace(created.ok().flatten());
        } else if let Some(slot) = control.find(self.id()).filter(|slot| slot.claim()) {
            let file = Mapped::open(control, self.id());
            self.reader.set(Some(Reader { rest: file.records, slot, done: 0 }));
            self.file.set(Some(file));
        }
        self.is_open.set(true);
    }

    /// Counts a new thread or process.
    fn count_child(&self) {
        self.children.update(|children| children + 1);
        event_log::creates(&self.name_of_last_child());
    }

    fn name_of_last_child(&self) -> Name {
        self.name.get().child(self.children.get())
    }

    /// Records that the thread has no more events. In a replay, checks that.
    pub(crate) fn end(&self) {
        // If a signal handler exits in the middle of a record, the tape ends as that of an interrupted thread.
        let Ok(writer) = self.writer.try_borrow() else { return };
        if let Some(writer) = &*writer {
            writer.set_ending(Ending::Exited(0));
        } else if process::is_started()
            && let Some(slot) = control::get().find(self.id())
        {
            if !slot.is_drained() {
                let (done, events) = (slot.get(slot::DONE), slot.get(slot::EVENTS));
                control::get().diverge(self.id(), format_args!("ends after {done} of its {events} recorded events"));
            }
            slot.set(slot::ENDING, Ending::Exited(0).to_word());
        }
    }
}

/// The calling thread's state; `None` if relive has not seen the thread start.
#[inline]
pub(crate) fn current() -> Option<&'static Thread> {
    let key = KEY.load(Ordering::Relaxed).checked_sub(1)?;
    // SAFETY: the key holds null or this thread's state.
    unsafe { libc::pthread_getspecific(key).cast::<Thread>().as_ref() }
}

/// The calling thread's state, with its tape opened.
#[inline]
pub(crate) fn with_tape() -> &'static Thread {
    let Some(thread) = current() else {
        control::get().refuse(format_args!(
            "a thread that neither pthread_create nor thrd_create has started uses a shared object; let a thread of the \
             program do that"
        ))
    };
    if !thread.is_open.get() {
        thread.open_tape(control::get());
    }
    thread
}

/// Makes the calling thread the root of the tree, unless there is one. It runs before the process has a second thread.
pub(crate) fn set_up() {
    if KEY.load(Ordering::Relaxed) != 0 {
        return;
    }
    let mut key = 0;
    let root = Thread::allocate(Name::ROOT, None);
    // SAFETY: the handlers have the types that libc expects, and this library is never unloaded.
    unsafe {
        let Some(root) = root.filter(|_| libc::pthread_key_create(&raw mut key, destroy) == 0) else { return };
        libc::pthread_setspecific(key, root.cast());
        libc::pthread_atfork(before_fork, None, in_forked_child);
    }
    KEY.store(key + 1, Ordering::Relaxed);
}

/// The key's destructor. It acts in glibc's last round, because the program's destructors may still have events.
unsafe extern "C" fn destroy(state: *mut c_void) {
    const PTHREAD_DESTRUCTOR_ITERATIONS: u32 = 4;
    // SAFETY: the key held this thread's state, and nothing uses the state or its tape after the last round.
    unsafe {
        let thread = &*state.cast::<Thread>();
        thread.destructions.update(|count| count + 1);
        if thread.destructions.get() < PTHREAD_DESTRUCTOR_ITERATIONS {
            libc::pthread_setspecific(KEY.load(Ordering::Relaxed) - 1, state);
            return;
        }
        // glibc has cleared the key, through which the log finds its thread.
        libc::pthread_setspecific(KEY.load(Ordering::Relaxed) - 1, state);
        event_log::ends(Op::Finish);
        libc::pthread_setspecific(KEY.load(Ordering::Relaxed) - 1, core::ptr::null_mut());
        thread.end();
        thread.writer.take();
        if let Some(file) = thread.file.take() {
            file.close();
        }
        syscall::munmap(state as usize, size_of::<Thread>());
    }
}

extern "C" fn before_fork() {
    if let Some(thread) = current() {
        thread.count_child();
    }
}

extern "C" fn in_forked_child() {
    if let Some(thread) = current() {
        thread.name.set(thread.name_of_last_child());
        thread.children.set(0);
        // A signal handler may have forked in the middle of a record.
        if let Ok(mut writer) = thread.writer.try_borrow_mut() {
            *writer = None;
        }
        thread.reader.set(None);
        thread.is_open.set(false);
        thread.event_log.reset();
        process::become_forked_child(thread.name.get());
    }
}

/// The start function of every new thread. `pthread_exit` unwinds through it.
unsafe extern "C" fn run(state: *mut c_void) -> *mut c_void {
    // SAFETY: `create` has made the state for this thread, with the program's start function and argument.
    unsafe {
        libc::pthread_setspecific(KEY.load(Ordering::Relaxed) - 1, state);
        let (start, argument) = (*state.cast::<Thread>()).start.unwrap_unchecked();
        event_log::starts();
        start(argument)
    }
}

/// Creates a thread through `real`, which takes a start function and its argument and returns 0 on success.
fn create(start: Start, argument: *mut c_void, real: impl FnOnce(Start, *mut c_void) -> c_int) -> c_int {
    set_up();
    let name = current().map(|creator| {
        creator.count_child();
        creator.name_of_last_child()
    });
    let Some(state) = name.and_then(|name| Thread::allocate(name, Some((start, argument)))) else {
        return real(start, argument);
    };
    let error = real(run, state.cast());
    if error != 0 {
        // SAFETY: no thread has got the state.
        unsafe { syscall::munmap(state as usize, size_of::<Thread>()) };
    }
    error
}

/// The address of the definition of `name` that this library interposes.
fn next(cache: &AtomicPtr<c_void>, name: &CStr) -> *mut c_void {
    if cache.load(Ordering::Relaxed).is_null() {
        // SAFETY: the name is a C string.
        cache.store(unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) }, Ordering::Relaxed);
    }
    cache.load(Ordering::Relaxed)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    id: *mut c_void,
    attributes: *mut c_void,
    start: Start,
    argument: *mut c_void,
) -> c_int {
    type Real = unsafe extern "C" fn(*mut c_void, *mut c_void, Start, *mut c_void) -> c_int;
    static REAL: AtomicPtr<c_void> = AtomicPtr::new(core::ptr::null_mut());
    // SAFETY: libc defines the function with this type, and the program keeps its contract.
    unsafe {
        let real = core::mem::transmute::<*mut c_void, Real>(next(&REAL, c"pthread_create"));
        create(start, argument, |start, argument| real(id, attributes, start, argument))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn thrd_create(id: *mut c_void, start: Start, argument: *mut c_void) -> c_int {
    type Real = unsafe extern "C" fn(*mut c_void, Start, *mut c_void) -> c_int;
    static REAL: AtomicPtr<c_void> = AtomicPtr::new(core::ptr::null_mut());
    // SAFETY: libc defines the function with this type, and the program keeps its contract.
    unsafe {
        let real = core::mem::transmute::<*mut c_void, Real>(next(&REAL, c"thrd_create"));
        create(start, argument, |start, argument| real(id, start, argument))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(id: u64, result: *mut c_void) -> c_int {
    type Real = unsafe extern "C" fn(u64, *mut c_void) -> c_int;
    static REAL: AtomicPtr<c_void> = AtomicPtr::new(core::ptr::null_mut());
    event_log::joins(id, true);
    // SAFETY: libc's function has this type, and gets the caller's arguments.
    let error = unsafe { core::mem::transmute::<*mut c_void, Real>(next(&REAL, c"pthread_join"))(id, result) };
    event_log::joins(if error == 0 { id } else { 0 }, false);
    error
}
