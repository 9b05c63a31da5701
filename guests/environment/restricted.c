// Runs a command under a restriction that some machines have.
//
// usage: restricted execmem|readv|writev|old|landlock COMMAND [ARGUMENT...]
//
//   execmem        No memory becomes executable, as with MemoryDenyWriteExecute= of systemd before Linux 6.3.
//   readv, writev  process_vm_readv or process_vm_writev is refused, as in some containers.
//   old            There is no Syscall User Dispatch, as before Linux 5.11.
//   landlock       There is no Landlock, as before Linux 5.13.

#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SET_SYSCALL_USER_DISPATCH = 59, LANDLOCK_CREATE_RULESET = 444 };

// Makes `call` fail with `error` if the bits `mask` of one of its arguments equal `value`.
static int refuse(unsigned call, unsigned argument, unsigned mask, unsigned value, unsigned error)
{
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 4),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args) + 8 * argument),
        BPF_STMT(BPF_ALU | BPF_AND | BPF_K, mask),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | error),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program);
}

static int restrict_to(const char *name)
{
    if (strcmp(name, "execmem") == 0)
        return refuse(SYS_mprotect, 2, PROT_EXEC, PROT_EXEC, EPERM)
            || refuse(SYS_mmap, 2, PROT_EXEC | PROT_WRITE, PROT_EXEC | PROT_WRITE, EPERM);
    if (strcmp(name, "landlock") == 0)
        return refuse(LANDLOCK_CREATE_RULESET, 0, 0, 0, ENOSYS);
    if (strcmp(name, "old") == 0)
        return refuse(SYS_prctl, 0, ~0u, SET_SYSCALL_USER_DISPATCH, EINVAL);
    return refuse(strcmp(name, "readv") == 0 ? SYS_process_vm_readv : SYS_process_vm_writev, 0, 0, 0, EPERM);
}

int main(int count, char **arguments)
{
    if (count < 3)
        return 2;
    if (restrict_to(arguments[1]) == 0)
        execvp(arguments[2], arguments + 2);
    perror(arguments[1]);
    return 127;
}
