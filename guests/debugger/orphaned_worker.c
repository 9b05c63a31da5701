// The main thread of a child exits, so that /proc shows a zombie. Its other thread goes on answering the parent.
#include <pthread.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

static int questions[2];
static int answers[2];
static pthread_t first;
int answer;

static void *serve(void *unused) {
    pthread_join(first, NULL);
    for (int number; read(questions[0], &number, sizeof number) > 0;) {
        number++;
        if (write(answers[1], &number, sizeof number) < 0) break;
    }
    return unused;
}

__attribute__((noinline)) void halfway(void) { __asm__ volatile(""); }

int main(void) {
    if (pipe(questions) || pipe(answers)) return 1;
    if (fork() == 0) {
        pthread_t worker;
        close(questions[1]);
        first = pthread_self();
        pthread_create(&worker, NULL, serve, NULL);
        pthread_exit(NULL);
    }
    while (answer < 10) {
        int next;
        if (write(questions[1], &answer, sizeof answer) < 0 || read(answers[0], &next, sizeof next) <= 0) return 1;
        answer = next;
        if (answer == 5) halfway();
    }
    close(questions[1]);
    wait(NULL);
    printf("the last answer is %d\n", answer);
}
