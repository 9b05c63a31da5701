// deny CALL RESULT PROGRAM…: executes a program under a filter that has this result for the call with this number.
#include "filters.h"

int main(int count, char **words) {
    if (count < 4) return 2;
    confine(FOR_CALL(atoi(words[1]), strtoul(words[2], NULL, 0)));
    execvp(words[3], words + 3);
    show("execve", -1);
    return 5;
}
