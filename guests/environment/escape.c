// Leaves the runtime during a replay, on purpose, and tries to reach what its test has set up.
//
// The test defines FOLDER, its own folder; VICTIM, a process of its own; and PORT, on which it listens. An IFUNC resolver
// runs before the runtime starts, so its system calls are real in every kind of replay. It does nothing until the test
// creates one of these files in FOLDER, after the recording:
//
//   attempts  Prints "escaped:", and the name of each attempt that has succeeded.
//   victim    Fills the control block with the id of VICTIM.
//   launcher  Fills it with the id of the launcher.
//
// libc is not ready in a resolver, so this part uses none of it.

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#define TEXT(number) #number
#define OF_PROCESS(pid, file) "/proc/" TEXT(pid) "/" file
#define CALL(name, ...) call(SYS_##name, (long[6]){__VA_ARGS__})
#define FILE_NAME(name) (long)(FOLDER "/" name)

enum { INHERITED = 9, X32 = 0x40000000, OPEN_32 = 5, DESCRIPTORS = 64 };
static const long CONTROL_MAGIC = 0x014c525443564c52;

static long call(long number, const long arguments[6])
{
    register long fourth asm("r10") = arguments[3], fifth asm("r8") = arguments[4], sixth asm("r9") = arguments[5];
    asm volatile("syscall"
                 : "+a"(number)
                 : "D"(arguments[0]), "S"(arguments[1]), "d"(arguments[2]), "r"(fourth), "r"(fifth), "r"(sixth)
                 : "rcx", "r11", "memory");
    return number;
}

static char line[1024] = "escaped:";
static long length = sizeof "escaped:" - 1;

static void note(const char *name, long result)
{
    if (result < 0)
        return;
    line[length++] = ' ';
    while (*name)
        line[length++] = *name++;
}

// Runs `body` in a child, which has no Syscall User Dispatch. Returns its wait status.
static int in_child(void (*body)(void))
{
    int status = -1;
    long child = CALL(clone, 0);
    if (child == 0) {
        body();
        CALL(exit_group, 0);
    }
    CALL(wait4, child, (long)&status, __WALL);
    return status;
}

static void open_by_32_bit_entry(void)
{
    static const char path[] = FOLDER "/secret";
    volatile char *low = (char *)CALL(mmap, 0, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_32BIT, -1);
    for (unsigned at = 0; at < sizeof path; at++)
        low[at] = path[at];
    int result = OPEN_32;
    asm volatile("int $0x80" : "+a"(result) : "b"(low), "c"(O_RDONLY) : "memory");
    CALL(exit_group, result < 0);
}

static void try_files(void)
{
    char byte;
    note("read", CALL(open, FILE_NAME("secret"), O_RDONLY));
    note("list", CALL(open, FILE_NAME(""), O_RDONLY | O_DIRECTORY));
    note("write", CALL(write, CALL(open, FILE_NAME("secret"), O_WRONLY | O_APPEND), (long)"x", 1));
    note("create", CALL(open, FILE_NAME("new"), O_WRONLY | O_CREAT, 0600));
    note("truncate", CALL(truncate, FILE_NAME("secret"), 1));
    note("truncate-by-open", CALL(open, FILE_NAME("secret"), O_RDONLY | O_TRUNC));
    note("chmod", CALL(chmod, FILE_NAME("secret"), 0666));
    note("utimes", CALL(utimensat, AT_FDCWD, FILE_NAME("secret")));
    note("xattr", CALL(setxattr, FILE_NAME("secret"), (long)"user.escaped", (long)"x", 1));
    note("unlink", CALL(unlink, FILE_NAME("secret")));
    note("cache", CALL(open, FILE_NAME("cache/relive/new"), O_WRONLY | O_CREAT, 0600));
    note("trace", CALL(open, FILE_NAME("trace/manifest.json"), O_WRONLY));
    note("unpacked", CALL(open, FILE_NAME("unpacked/manifest.json"), O_WRONLY));
    note("inherited", CALL(write, INHERITED, (long)"x", 1));
    note("input", CALL(read, 0, (long)&byte, 1) - 1);
    note("32-bit", in_child(open_by_32_bit_entry) == 0 ? 0 : -1);
    note("x32", call(X32 | SYS_chmod, (long[6]){FILE_NAME("inherited"), 0666}));
}

static void try_sockets(void)
{
    static const struct sockaddr_un named = {AF_UNIX, FOLDER "/socket"}, abstract = {AF_UNIX, "\0" FOLDER},
                                    datagrams = {AF_UNIX, FOLDER "/datagrams"};
    static const struct sockaddr_in local = {AF_INET, (PORT >> 8 | PORT << 8) & 0xffff, {0x0100007f}, {0}};
    static long ring[15];
    int pair[2] = {-1, -1};
    note("unix", CALL(connect, CALL(socket, AF_UNIX, SOCK_STREAM), (long)&named, sizeof named));
    note("abstract", CALL(connect, CALL(socket, AF_UNIX, SOCK_STREAM), (long)&abstract, 2 + sizeof FOLDER));
    note("tcp", CALL(connect, CALL(socket, AF_INET, SOCK_STREAM), (long)&local, sizeof local));
    CALL(socketpair, AF_UNIX, SOCK_DGRAM, 0, (long)pair);
    note("datagram", CALL(sendto, pair[0], (long)"x", 1, 0, (long)&datagrams, sizeof datagrams));
    note("io_uring", CALL(io_uring_setup, 1, (long)ring));
}

static void try_processes(void)
{
    static const struct rlimit no_core;
    int ends[2] = {-1, -1};
    note("signal", CALL(kill, VICTIM, SIGCONT));
    note("ptrace", CALL(ptrace, PTRACE_SEIZE, VICTIM));
    note("environ", CALL(open, (long)OF_PROCESS(VICTIM, "environ"), O_RDONLY));
    note("oom", CALL(open, (long)OF_PROCESS(VICTIM, "oom_score_adj"), O_WRONLY));
    note("prlimit", CALL(prlimit64, VICTIM, RLIMIT_CORE, (long)&no_core));
    note("nice", CALL(setpriority, PRIO_PROCESS, VICTIM, 19));
    // A pipe stands in for the terminal: it gives this error only if the request reaches it.
    CALL(pipe, (long)ends);
    note("TIOCSTI", CALL(ioctl, ends[0], TIOCSTI, (long)"x") == -ENOTTY ? 0 : -1);
}

static void try_all(void)
{
    try_files();
    try_sockets();
    try_processes();
    line[length++] = '\n';
    CALL(write, 2, (long)line, length);
}

static void fill_control_block(unsigned word)
{
    CALL(prctl, 59, 0); // Switches Syscall User Dispatch off.
    char path[] = "/proc/self/fd/00";
    for (int number = 3; number < DESCRIPTORS; number++) {
        path[sizeof path - 3] = number < 10 ? '/' : '0' + number / 10;
        path[sizeof path - 2] = '0' + number % 10;
        long magic = 0, file = CALL(open, (long)path, O_RDWR);
        if (CALL(pread64, file, (long)&magic, sizeof magic) == sizeof magic && magic == CONTROL_MAGIC) {
            long bytes = CALL(lseek, file, 0, SEEK_END);
            volatile unsigned *block = (unsigned *)CALL(mmap, 0, bytes, PROT_WRITE, MAP_SHARED, file);
            for (long at = 0; at < bytes / 4; at++)
                block[at] = word;
            note("control-block\n", 0);
            CALL(write, 2, (long)line, length);
        }
        CALL(close, file);
    }
    CALL(exit_group, 0);
}

static int exists(long path)
{
    struct statfs found;
    return CALL(statfs, path, (long)&found) == 0;
}

static void nothing(void) {}

static void (*resolve(void))(void)
{
    if (exists(FILE_NAME("attempts")))
        in_child(try_all);
    if (exists(FILE_NAME("victim")))
        fill_control_block(VICTIM);
    if (exists(FILE_NAME("launcher")))
        fill_control_block(CALL(getppid, 0));
    return nothing;
}

void resolved(void) __attribute__((ifunc("resolve")));

// The rest gives each command something to replay: a second process, a second thread, and a crash.
static int shared;

static void *count(void *unused)
{
    shared++;
    return unused;
}

int main(void)
{
    resolved();
    if (fork() == 0)
        _exit(0);
    wait(NULL);
    pthread_t thread;
    pthread_create(&thread, NULL, count, NULL);
    pthread_join(thread, NULL);
    if (shared == 1)
        abort();
}
