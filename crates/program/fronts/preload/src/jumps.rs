//! Interceptors of `longjmp` and its variants. They remove the trampoline frames that the jump abandons from the
//! thread's frame list.
//!
//! A stale entry would be mistaken for a live frame after its memory has been reused. The usual case is a jump out of a
//! signal handler that interrupted an intercepted call, as shells do on `SIGINT`.

use crate::real::Real;
use crate::signals;
use relive_sys::detour;

macro_rules! jumps {
    ($($name:ident = $symbol:literal),* $(,)?) => {
        $(
            mod $name {
                use super::*;
use relive_sys::abi::jmp_buf;

                pub(super) static REAL: Real = Real::new($symbol, None);
                $crate::real::in_time!(REAL);

                pub(super) unsafe extern "C" fn before(
                    buffer: usize, _: usize, _: usize, _: usize, _: usize, _pc: usize,
                ) -> usize {
                    // SAFETY: `setjmp` has filled the program's buffer, or else the jump itself is undefined.
                    signals::leave_frames(unsafe { jmp_buf::stack_pointer(buffer as *const u64) });
                    REAL.address()
                }
            }
            detour!(here $name, $name::before);
        )*

        /// Resolves the real functions at start-up, because a jump may come from a handler that interrupted the dynamic
        /// linker.
        pub(crate) fn look_up() {
            $($name::REAL.look_up_if_present();)*
        }
    };
}

jumps! { longjmp = c"longjmp", _longjmp = c"_longjmp", siglongjmp = c"siglongjmp", __longjmp_chk = c"__longjmp_chk" }
