//! Interceptors for state that libc initialises lazily under internal locks: the time zone, locales and message
//! catalogues, `iconv` modules, user and host databases, and the syslog connection.
//!
//! The first caller reads files and allocates memory on behalf of all threads. While the environment is recorded, the
//! same thread must therefore come first in replay. This also applies to later calls, since a locale is loaded again
//! after its last user is gone. So each call is ordered as a whole, by an event on entry and one on exit. Without a
//! recorded environment, replay reads the files itself and nothing is done here.
//!
//! Host lookups are serialised, because libc's data on interfaces and name servers carries over from one to the next. They
//! overlap only while they wait for a name server.

mod preinit;
mod waiting;

use crate::libc_state::multithreaded_mode;
use crate::loader::{BESIDE_CONSTRUCTORS, Section};
use crate::real::Real;
use crate::variadic::{Call, entry, steps};
use core::ffi::CStr;
use relive_rt::Mode;
use relive_rt::state::control;
use relive_rt::state::object_clock::Internal;
use relive_sys::interpose::trampoline::Frame;

pub(crate) use preinit::{preinit_before_mpi, preinit_before_threads};

static TIME_ZONE: Section = Section::new(Internal::Locale);
static LOCALES: Section = Section::new(Internal::Locale);
static NAMES: Section = Section::new(Internal::Locale);
static HOSTS: Section = Section::new(Internal::Locale);
static HOST_RESULTS: Section = Section::new(Internal::Locale);
static LOG: Section = Section::new(Internal::Locale);

/// The libc state to which a call needs exclusive access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    TimeZone,
    /// Locales, which may load conversion modules. A library constructor may use a locale, so the loader's section is
    /// entered first.
    Locales,
    /// The user, group, service and similar databases. libc loads their NSS modules without passing the `dlopen`
    /// interceptor.
    Names,
    /// The host databases. A lookup may go over the network, and neither user lookups nor thread creation should wait
    /// for it.
    Hosts,
    /// The same with a static result, which libc keeps locked while it waits.
    HostResult,
    /// The syslog connection. `syslog` takes libc's lock of the time zone, for which a replay could wait for ever if
    /// another thread held it while waiting for its turn. So both share a section.
    Log,
}

impl Needs {
    /// The sections to enter, in order.
    fn sections(self) -> [Option<&'static Section>; 2] {
        match self {
            Needs::Locales => [Some(&BESIDE_CONSTRUCTORS), Some(&LOCALES)],
            // libc loads NSS modules for these, like `dlopen`.
            Needs::Names => [Some(&BESIDE_CONSTRUCTORS), Some(&NAMES)],
            Needs::HostResult if self.leaves_in_waits() => [Some(&HOST_RESULTS), Some(&HOSTS)],
            Needs::Hosts | Needs::HostResult => [None, Some(&HOSTS)],
            Needs::Log if control::quirks().runs_syslog_beside_time_zone => [None, Some(&LOG)],
            Needs::TimeZone | Needs::Log => [None, Some(&TIME_ZONE)],
        }
    }

    fn leaves_in_waits(self) -> bool {
        matches!(self, Needs::Hosts | Needs::HostResult) && !control::quirks().holds_hosts_in_waits
    }

    fn enter(self, pc: usize) {
        self.sections().into_iter().flatten().for_each(|section| section.enter(pc));
    }

    fn leave(self, pc: usize) {
        self.sections().into_iter().rev().flatten().for_each(|section| section.leave(pc));
    }
}

/// Static data of an entry point.
#[derive(Debug)]
struct Operation {
    real: Real,
    needs: Needs,
    /// Number of named arguments, for a variadic function.
    fixed: u32,
    makes: Makes,
}

/// The locale that a call creates, which must be pre-initialised when the call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Makes {
    Nothing,
    /// The global locale.
    GlobalLocale,
    /// The locale that the call returns.
    NewLocale,
}

type Running = Call<Operation>;

/// Values of [`Call::state`].
const START: usize = 0;
const RUNNING: usize = 1;

/// Slot of [`Call::own`]: nonzero if the call's sections were entered.
const INSIDE: usize = 0;

steps!(plain, step);
steps!(stacked stacked, step);
steps!(variadic counted, step_variadic);

unsafe extern "C" fn step_variadic(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the variadic assembly entry set up.
    unsafe {
        if (*call).state == START {
            let fixed = (*call).subject.fixed;
            (*call).frame.args[fixed as usize] = Call::list(call, fixed);
        }
        step(call)
    }
}

unsafe extern "C" fn step(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    if call.state == START {
        call.state = RUNNING;
        let applies = control::has_environment() && multithreaded_mode() != Mode::Off;
        call.own[INSIDE] = usize::from(applies);
        if applies {
            prepare(call.subject.needs, call.frame.pc);
            call.subject.needs.enter(call.frame.pc);
        }
        call.frame.watch(unwound);
        if applies && call.subject.needs.leaves_in_waits() {
            waiting::begin();
        }
        return call.subject.real.address();
    }
    call.frame.unwatch();
    if call.own[INSIDE] != 0 {
        match call.subject.makes {
            Makes::Nothing => {}
            Makes::GlobalLocale => preinit::global_locale(),
            Makes::NewLocale => preinit::new_locale(call.frame.result),
        }
        if call.subject.needs.leaves_in_waits() {
            waiting::end();
        }
        call.subject.needs.leave(call.frame.pc);
    }
    0
}

unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: the frame that `step` registered is the first field of its `Call`.
    let call = unsafe { &mut *frame.cast::<Running>() };
    if call.own[INSIDE] == 0 {
        return;
    }
    // SAFETY: as above.
    let was_waiting = call.subject.needs.leaves_in_waits() && unsafe { waiting::unwound(frame) };
    match call.subject.needs.sections() {
        [outer, _] if was_waiting => outer.into_iter().for_each(|section| section.leave(call.frame.pc)),
        _ => call.subject.needs.leave(call.frame.pc),
    }
}

/// Pre-initialises libc state that this call uses indirectly and that belongs to another section.
fn prepare(needs: Needs, pc: usize) {
    let (other, begin): (_, fn()) = match needs {
        Needs::Hosts | Needs::HostResult => (Needs::Names, preinit::names),
        Needs::Log if control::quirks().runs_syslog_beside_time_zone => (Needs::TimeZone, preinit::time_zone),
        _ => return,
    };
    other.enter(pc);
    begin();
    other.leave(pc);
}

const fn name(terminated: &'static str) -> &'static CStr {
    match CStr::from_bytes_with_nul(terminated.as_bytes()) {
        Ok(name) => name,
        Err(_) => panic!("a symbol name must end with its only NUL"),
    }
}

const fn operation(real: &'static str, needs: Needs, fixed: u32, makes: Makes) -> Operation {
    Operation { real: Real::new(name(real), None), needs, fixed, makes }
}

macro_rules! operations {
    ($steps:ident: $($needs:ident $makes:ident => $($name:ident)*;)*) => {$($(
        entry!($name, $steps, Operation =
            operation(concat!(stringify!($name), "\0"), Needs::$needs, 0, Makes::$makes));
    )*)*};
}

operations! { plain:
    TimeZone Nothing => tzset localtime localtime_r gmtime gmtime_r ctime ctime_r mktime timelocal timegm;
    TimeZone Nothing => strftime strftime_l __strftime_l wcsftime wcsftime_l __wcsftime_l strptime strptime_l;

    Locales GlobalLocale => setlocale;
    Locales NewLocale => newlocale __newlocale;
    Locales Nothing => duplocale __duplocale freelocale __freelocale iconv_open iconv_close;
    Locales Nothing => bindtextdomain bind_textdomain_codeset textdomain;
    Locales Nothing => gettext dgettext __dgettext dcgettext __dcgettext ngettext dngettext dcngettext;
    Locales Nothing => strerror strerror_r __strerror_r __xpg_strerror_r strerror_l strsignal gai_strerror hstrerror;

    Names Nothing => getpwnam getpwnam_r getpwuid getpwuid_r getpwent getpwent_r setpwent endpwent;
    Names Nothing => getgrnam getgrnam_r getgrgid getgrgid_r getgrent getgrent_r setgrent endgrent initgroups getgrouplist;
    Names Nothing => getspnam getspnam_r getspent getspent_r setspent endspent getlogin getlogin_r;
    Names Nothing => getservbyname getservbyname_r getservbyport getservbyport_r getservent getservent_r setservent endservent;
    Names Nothing => getprotobyname getprotobyname_r getprotobynumber getprotobynumber_r;
    Names Nothing => getprotoent getprotoent_r setprotoent endprotoent;
    Names Nothing => getrpcbyname getrpcbyname_r getrpcbynumber getrpcbynumber_r getrpcent getrpcent_r setrpcent endrpcent;
    Names Nothing => setnetgrent endnetgrent innetgr;

    HostResult Nothing => gethostbyname gethostbyname2 gethostbyaddr getnetbyname getnetbyaddr;
    Hosts Nothing => getaddrinfo gethostbyname_r gethostent gethostent_r sethostent endhostent getnetbyname_r;
    Hosts Nothing => __res_init res_query __res_query res_search __res_search res_querydomain __res_querydomain;

    Log Nothing => openlog closelog vsyslog __vsyslog_chk;
}

operations! { stacked:
    Hosts Nothing => getnameinfo gethostbyname2_r gethostbyaddr_r getnetbyaddr_r;
    Names Nothing => getnetgrent_r;
}

entry!(syslog, counted, Operation = operation("vsyslog\0", Needs::Log, 2, Makes::Nothing));
entry!(__syslog_chk, counted, Operation = operation("__vsyslog_chk\0", Needs::Log, 3, Makes::Nothing));
