// A correct test that passes any number of times in a row, and leaves `d` as it was. Some runs change a shared thing meanwhile.
//
// usage: program RUNS [CHANGE:ROUTE]...
// Run number N of a hunt makes the changes if bit N of RUNS is set. ROUTE says how it names d/user.txt, which holds "keep".
// Each run leaves one file in `left`. One that makes the change `count` also adds 1 to `counter`, and a line to `journal`.
#include <arpa/inet.h>
#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#define FILE_PATH "d/user.txt"
#define IS(word) (!strcmp(kind, word))

static char own[] = "run.XXXXXX";

// The body of the test.
static void work(void) { usleep(10000); }

// A hunt names the file of a run's output after its number. Other runs get 0.
static int run_number(void) {
    char path[4096] = "";
    assert(readlink("/proc/self/fd/1", path, sizeof path - 1) > 0);
    return strrchr(path, '/') ? atoi(strrchr(path, '/') + 1) : 0;
}

static int holds(const char *text) {
    char bytes[16] = "";
    int fd = open(FILE_PATH, O_RDONLY);
    assert(read(fd, bytes, sizeof bytes - 1) >= 0 && !close(fd));
    return !strcmp(bytes, text);
}

static struct stat status(void) {
    struct stat found;
    assert(!stat(FILE_PATH, &found));
    return found;
}

static void check_untouched(void) {
    assert(holds("keep") && (status().st_mode & 0777) == 0644 && status().st_nlink == 2 && status().st_mtime > 1000);
    assert(getxattr(FILE_PATH, "user.test", 0, 0) < 0);
}

static char *path_by(const char *kind) {
    char *path = 0;
    if (IS("plain")) path = FILE_PATH;
    if (IS("symlink")) path = "symlink";
    if (IS("hardlink")) path = "hardlink";
    if (IS("dots")) assert(asprintf(&path, "%s/../" FILE_PATH, own) > 0);
    if (IS("descriptor")) assert(asprintf(&path, "/proc/self/fd/%d", open(FILE_PATH, O_RDONLY)) > 0);
    if (IS("ownlink")) assert(asprintf(&path, "%s/link", own) > 0 && (!symlink("../symlink", path) || errno == EEXIST));
    assert(path);
    return path;
}

static void put(const char *path, int flags, const char *text) {
    int fd = open(path, flags, 0644);
    assert(pwrite(fd, text, strlen(text), 0) > 0 && !close(fd));
}

static int change_content(const char *kind, const char *path) {
    int flags = IS("write") ? O_WRONLY | O_CREAT | O_TRUNC : O_RDWR;
    if (IS("write") || IS("pwrite")) {
        put(path, flags, "TEST"), work(), assert(holds("TEST")), put(path, flags, "keep");
    } else if (IS("truncate")) {
        assert(!truncate(path, 0)), work(), assert(holds("")), put(path, flags, "keep");
    } else if (IS("mmap")) {
        char *bytes = mmap(0, 4, PROT_WRITE, MAP_SHARED, open(path, flags), 0);
        *bytes = 'K', work(), assert(holds("Keep")), *bytes = 'k';
    } else if (IS("spawn")) {
        posix_spawn_file_actions_t actions;
        pid_t child;
        posix_spawn_file_actions_init(&actions);
        posix_spawn_file_actions_addopen(&actions, 1, path, O_WRONLY | O_TRUNC, 0);
        assert(!posix_spawn(&child, "/bin/true", &actions, 0, (char *[]){"true", 0}, environ) && wait(0) == child);
        work(), assert(holds("")), put(path, flags, "keep");
    } else {
        return 0;
    }
    return 1;
}

static int change_attribute(const char *kind, const char *path) {
    int fd = open(path, O_RDONLY);
    char *name;
    assert(asprintf(&name, "%s/name", own) > 0);
    if (IS("chmod")) {
        assert(!chmod(path, 0400)), work(), assert((status().st_mode & 0777) == 0400 && !chmod(path, 0644));
    } else if (IS("fchmod")) {
        assert(!fchmod(fd, 0400)), work(), assert((status().st_mode & 0777) == 0400 && !fchmod(fd, 0644));
    } else if (IS("futimens")) {
        assert(!futimens(fd, (struct timespec[2]){{7}, {7}})), work(), assert(status().st_mtime == 7 && !futimens(fd, 0));
    } else if (IS("xattr")) {
        int is_set = !setxattr(path, "user.test", "", 0, XATTR_CREATE);
        work(), assert(is_set ? !removexattr(path, "user.test") : errno == ENOTSUP);
    } else if (IS("link")) {
        assert(!linkat(AT_FDCWD, path, AT_FDCWD, name, AT_SYMLINK_FOLLOW)), work(), assert(status().st_nlink == 3 && !unlink(name));
    } else if (IS("rename")) {
        assert(!rename(FILE_PATH, name)), put(FILE_PATH, O_WRONLY | O_CREAT | O_EXCL, "TEST"), work(), assert(!rename(name, FILE_PATH));
    } else if (IS("flock")) {
        assert(!flock(fd = open("d", O_RDONLY), LOCK_EX | LOCK_NB)), work();
    } else {
        return 0;
    }
    return !close(fd);
}

static int count_paths(const char *pattern) {
    glob_t found;
    return glob(pattern, 0, 0, &found) ? 0 : found.gl_pathc;
}

static void use_name(const char *kind) {
    char name[] = "d/spool.XXXXXX";
    int count = 0, fd = -1;
    if (IS("count")) {
        assert(fscanf(fopen("counter", "r"), "%d", &count) == 1), work();
        dprintf(creat("counter", 0644), "%d\n", count + 1), dprintf(open("journal", O_WRONLY | O_APPEND), "\n");
    } else if (IS("mkdir")) {
        assert(!mkdir("d/work", 0700)), work(), assert(!rmdir("d/work"));
    } else if (IS("spool")) {
        assert(mkstemp(name) >= 0), work(), assert(count_paths("d/spool.*") == 1 && !unlink(name));
    } else if (IS("socket")) {
        struct sockaddr_un address = {AF_UNIX};
        snprintf(address.sun_path + 1, 64, "relive-test-%ld", (long)status().st_ino);
        assert(!bind(fd = socket(AF_UNIX, SOCK_STREAM, 0), (void *)&address, sizeof address)), work();
    } else if (IS("reuseport")) {
        struct sockaddr_in address = {AF_INET, htons(atoi(getenv("PORT"))), {htonl(INADDR_LOOPBACK)}};
        setsockopt(fd = socket(AF_INET, SOCK_DGRAM, 0), SOL_SOCKET, SO_REUSEPORT, &(int){1}, sizeof(int));
        assert(!bind(fd, (void *)&address, sizeof address)), work();
        sendto(socket(AF_INET, SOCK_DGRAM, 0), own, sizeof own, 0, (void *)&address, sizeof address);
        assert(recv(fd, name, sizeof own, 0) > 0 && !strcmp(name, own));
    } else {
        assert(IS("processes") && count_paths("/proc/[0-9]*") > 0);
    }
    close(fd);
}

int main(int argc, char **argv) {
    char left[] = "left/XXXXXX", *link;
    assert(mkdtemp(own) && mkstemp(left) >= 0 && asprintf(&link, "%s/link", own) > 0);
    check_untouched();
    for (int index = 2; index < argc && strtoull(argv[1], 0, 0) >> run_number() % 64 & 1; index++) {
        char *kind = strtok(argv[index], ":"), *path = path_by(strtok(0, ":"));
        if (!change_content(kind, path) && !change_attribute(kind, path)) use_name(kind);
    }
    work();
    check_untouched();
    unlink(link);
    return rmdir(own);
}
