//! Tests a thread whose last action is to accept a signal.
//!
//! In a replay the thread does not wait for the kernel, and may exit before the signal is sent. The sender must still
//! get the recorded result. This must work on the first attempt, without the retry that follows a divergence.

use relive_testing::sandbox::Sandbox;

const TAKERS: &str = r"
#include <pthread.h>
#include <signal.h>

static sigset_t wanted;

static void *taker(void *argument) { sigwaitinfo(&wanted, 0); return argument; }

int main(void) {
    pthread_t takers[32];
    sigaddset(&wanted, SIGUSR1);
    pthread_sigmask(SIG_BLOCK, &wanted, 0);
    for (int round = 0; round < 40; round++) {
        for (int who = 0; who < 32; who++) pthread_create(&takers[who], 0, taker, 0);
        for (int who = 0; who < 32; who++)
            if (pthread_sigqueue(takers[who], SIGUSR1, (union sigval){0})) return 1;
        for (int who = 0; who < 32; who++) pthread_join(takers[who], 0);
    }
}
";

#[test(full)]
fn a_signal_that_was_sent_does_not_fail_in_a_replay() {
    let sandbox = Sandbox::new();
    let program = sandbox.build_with("takers", TAKERS, &["-D_GNU_SOURCE"]);
    let recorded = sandbox.relive(["record", "-q", &*program.to_string_lossy()]);
    assert_eq!(recorded.status, Some(0), "{recorded:?}");
    for _ in 0..5 {
        let replayed = sandbox.relive(["replay", "--verbose"]);
        assert!(replayed.status == Some(0) && !replayed.stderr.contains("diverged"), "{replayed:?}");
    }
}
