/* What the kernel does besides what a call's arguments say. Prints the same in each run.
 * usage: unnamed CASE */
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define PAGE 4096
#define MUST(holds) do { if (!(holds)) { perror(#holds); exit(1); } } while (0)

/* Makes the file "data": a page of a, one of b, and ten bytes of c. */
static int data(void)
{
	char text[2 * PAGE + 10];
	for (size_t at = 0; at < sizeof text; at++)
		text[at] = (char)('a' + at / PAGE);
	int file = open("data", O_WRONLY | O_CREAT | O_TRUNC, 0600);
	MUST(write(file, text, sizeof text) == sizeof text);
	return file;
}

static char *map(int pages, int rights, int flags, int first)
{
	char *mapped = mmap(NULL, (size_t)pages * PAGE, rights, flags, open("data", O_RDONLY), first * PAGE);
	MUST(mapped != MAP_FAILED);
	return mapped;
}

static void *change(void *file)
{
	MUST(pwrite(*(int *)file, "XYZ", 3, PAGE - 1) == 3 && write(*(int *)file, "end", 3) == 3);
	return NULL;
}

static void written(void)
{
	int file = data();
	pthread_t writer;
	char *private = map(8, PROT_READ | PROT_WRITE, MAP_PRIVATE, 0), *shared = map(8, PROT_READ, MAP_SHARED, 1);
	private[0] = 'p';
	MUST(pthread_create(&writer, NULL, change, &file) == 0 && pthread_join(writer, NULL) == 0);
	MUST(pwrite(file, "far", 3, 5 * PAGE) == 3);
	printf("%.4s %.4s %s %s\n", private + PAGE - 1, shared, shared + PAGE, private + 5 * PAGE);
}

static void dropped(void)
{
	data();
	char *all[] = { map(8, PROT_READ, MAP_PRIVATE, 0), map(8, PROT_READ | PROT_WRITE, MAP_PRIVATE, 0), map(8, PROT_READ, MAP_PRIVATE, 0) };
	MUST(mprotect(all[2], 2 * PAGE, PROT_READ | PROT_WRITE) == 0);
	for (int i = 0; i < 3; i++) {
		if (i > 0)
			memcpy(all[i] + PAGE - 1, "XY", 2);
		MUST(madvise(all[i] + PAGE, 7 * PAGE, MADV_DONTNEED) == 0);
		printf("%.3s %s\n", all[i] + PAGE - 1, all[i] + 2 * PAGE);
	}
}

static void grown(void)
{
	data();
	char *mapped = mremap(map(1, PROT_READ, MAP_SHARED, 0), PAGE, 100 * PAGE, MREMAP_MAYMOVE);
	printf("%.2s %s\n", mapped + PAGE - 1, mapped + 2 * PAGE);
}

static void zeros(void)
{
	int zero = open("/dev/zero", O_RDWR);
	int *private = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE, zero, 0);
	int *shared = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, zero, 0);
	if (fork() == 0) {
		*private = *shared = 5;
		_exit(0);
	}
	wait(NULL);
	printf("%d %d\n", *private, *shared);
}

__attribute__((noipa)) static int answer(void)
{
	return 1;
}

static void own_memory(void)
{
	static volatile char text[4] = "old";
	int before = answer();
	/* Its number is that of a descriptor by which writes changed no memory. */
	close(data());
	int memory = open("/proc/self/mem", O_RDWR);
	MUST(lseek(memory, (off_t)text, SEEK_SET) > 0 && write(memory, "new", 3) == 3);
	/* mov eax, 42; ret */
	MUST(pwrite(dup(memory), "\xb8\x2a\0\0\0\xc3", 6, (off_t)answer) == 6);
	printf("%s %d %d\n", (char *)text, before, answer());
}

/* As a conservative collector does. */
static void listed(void)
{
	const char *lists[] = { "/proc/self/maps", "/proc/thread-self/smaps" };
	for (int i = 0; i < 2; i++) {
		FILE *list = fopen(lists[i], "r");
		char line[PAGE], rights[5], *start, *end;
		int found = 0;
		while (fgets(line, sizeof line, list))
			if (sscanf(line, "%p-%p %4s", (void **)&start, (void **)&end, rights) == 3 && rights[1] == 'w') {
				(void)*(volatile char *)start, (void)*(volatile char *)(end - 1);
				found += (start <= line && line < end) + (start <= (char *)list && (char *)list < end);
			}
		printf("stack and heap: %d\n", found);
	}
}

static void passed(void)
{
	int ends[2], descriptors[2] = { data(), 1 };
	union { struct cmsghdr head; char room[CMSG_SPACE(sizeof descriptors)]; } control = { { CMSG_LEN(sizeof descriptors), SOL_SOCKET, SCM_RIGHTS } };
	struct iovec byte = { &(char){ 0 }, 1 };
	struct mmsghdr message = { { NULL, 0, &byte, 1, &control, sizeof control, 0 }, 0 };
	MUST(socketpair(AF_UNIX, SOCK_DGRAM, 0, ends) == 0);
	memcpy(CMSG_DATA(&control.head), descriptors, sizeof descriptors);
	for (int many = 0; many < 2; many++) {
		MUST(sendmsg(ends[0], &message.msg_hdr, 0) == 1);
		MUST((many ? recvmmsg(ends[1], &message, 1, 0, NULL) : recvmsg(ends[1], &message.msg_hdr, 0)) == 1);
		memcpy(descriptors, CMSG_DATA(&control.head), sizeof descriptors);
		dprintf(descriptors[0], "to the file\n");
		dprintf(descriptors[1], "to the output\n");
	}
	dup2(descriptors[1], 63);
	execlp("bash", "bash", "-c", "echo inherited >&63", (char *)NULL);
}

/* The filter forbids a call that the program does not make, and a recording does. */
static void filtered(void)
{
	struct sock_filter rules[] = {
		BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pwrite64, 0, 1),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
	};
	struct sock_fprog filter = { 4, rules };
	MUST(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) == 0);
	MUST(syscall(SYS_seccomp, SECCOMP_SET_MODE_STRICT, 1, NULL) < 0 && errno == EINVAL);
	MUST(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_TSYNC, NULL) < 0 && errno == EFAULT);
	MUST(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_TSYNC, &filter) == 0);
	grown();
}

static void traced(void)
{
	printf("%ld %ld\n", ptrace(PTRACE_ATTACH, getpid()), ptrace(PTRACE_ATTACH, getpid()));
}

static long by_call(clockid_t clock)
{
	struct timespec now;
	MUST(syscall(SYS_clock_gettime, clock, &now) == 0);
	return now.tv_sec * 1000000000 + now.tv_nsec;
}

static volatile sig_atomic_t rang;

static void ring(int number)
{
	rang = number;
}

/* What needs no call lies between two calls, and a signal gets through to who does nothing else. */
static void clocks(void)
{
	struct timespec fine;
	for (clockid_t clock = CLOCK_REALTIME; clock <= CLOCK_BOOTTIME; clock++) {
		long before = by_call(clock);
		MUST(clock_gettime(clock, &fine) == 0);
		long now = fine.tv_sec * 1000000000 + fine.tv_nsec;
		MUST(before <= now && now <= by_call(clock));
	}
	struct timeval day;
	long before = by_call(CLOCK_REALTIME) / 1000;
	MUST(gettimeofday(&day, NULL) == 0);
	long now = day.tv_sec * 1000000 + day.tv_usec;
	MUST(before <= now && now <= by_call(CLOCK_REALTIME) / 1000);
	time_t kept[2] = {0, 7}, first = syscall(SYS_time, NULL), told = time(kept), again = time(NULL);
	MUST(first <= told && told == kept[0] && kept[1] == 7 && told <= again && again <= syscall(SYS_time, NULL));
	signal(SIGALRM, ring);
	ualarm(2000, 0);
	while (!rang)
		clock_gettime(CLOCK_MONOTONIC, &fine);
	puts("in order");
}

int main(int argc, char **argv)
{
#define CASE(name) if (argc == 2 && strcmp(argv[1], #name) == 0) return name(), 0
	CASE(written);
	CASE(dropped);
	CASE(grown);
	CASE(zeros);
	CASE(own_memory);
	CASE(listed);
	CASE(passed);
	CASE(filtered);
	CASE(traced);
	CASE(clocks);
	return 2;
}
