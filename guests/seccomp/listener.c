// Asks for a descriptor on which a supervisor would get the notifications of a filter.
#include "filters.h"

int main(void) {
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    long listener = install(SECCOMP_FILTER_FLAG_NEW_LISTENER, FOR_CALL(SYS_chdir, SECCOMP_RET_USER_NOTIF));
    show("listener", listener);
    return listener < 0;
}
