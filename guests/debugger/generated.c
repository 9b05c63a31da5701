/* Runs generated code that increments a counter, before and after a call of `between`. */
#include <string.h>
#include <sys/mman.h>

int counter;
void (*increment)(int *);

__attribute__((noinline)) void between(void)
{
	__asm__ volatile("");
}

int main(void)
{
	/* incl (%rdi); ret */
	static const unsigned char code[] = { 0xff, 0x07, 0xc3 };
	void *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	increment = (void (*)(int *))memcpy(page, code, sizeof code);
	increment(&counter);
	between();
	increment(&counter);
	increment(&counter);
	return counter != 3;
}
