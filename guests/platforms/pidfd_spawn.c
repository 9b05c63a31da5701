/* Starts a child with pidfd_spawn (glibc 2.39), which prints the time and writes it to a file.
 *
 * pidfd_spawn FILE */
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

int main(int count, char **arguments)
{
    if (count != 2)
        return 2;
    char *command[] = {"/bin/sh", "-c", "date +%N | tee \"$0\"", arguments[1], NULL};
    int pidfd;
    siginfo_t info;
    int error = pidfd_spawn(&pidfd, command[0], NULL, NULL, command, environ);
    if (error == 0 && waitid(P_PIDFD, pidfd, &info, WEXITED) != 0)
        return 3;
    printf("pidfd_spawn: %s\n", strerror(error));
    return error != 0;
}
