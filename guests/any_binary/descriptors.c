// Lists its open descriptors.
#define _GNU_SOURCE
#include <dirent.h>
#include <pthread.h>
#include <stdio.h>

int main(void) {
    DIR *folder = opendir("/proc/thread-self/fd");
    for (struct dirent *entry; (entry = readdir(folder));) printf("%s ", entry->d_name);
    puts("");
}
