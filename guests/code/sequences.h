// Functions that the assembler generates from a seed. In them, short instructions of every kind that
// relive patches follow each other closely, between branches, calls and padding.
//
// Each is `unsigned sequence(unsigned words[4], unsigned value)`, and its result and the words depend
// only on the arguments. Each starts at a multiple of SEQUENCE_BYTES from `sequences`.
#ifndef SEED
#define SEED 1
#endif
#define SEQUENCES 200
#define SEQUENCE_BYTES 512
#define TEXT_OF(tokens) #tokens
#define TEXT(macro) TEXT_OF(macro)

__asm__(".pushsection .text\n"
        ".set state, " TEXT(SEED) "\n"
        ".macro draw count\n"
        "    .set state, (state * 1103515245 + 12345) & 0x7fffffff\n"
        "    .set drawn, (state >> 12) % \\count\n"
        ".endm\n"
        ".macro instruction\n"
        "    draw 20\n"
        "    .if drawn < 4;      xchg %esi, (%rdi)\n"
        "    .elseif drawn == 4; xchg %esi, 4(%rdi)\n"
        "    .elseif drawn == 5; lock add %esi, (%rdi)\n"
        "    .elseif drawn == 6; lock xadd %esi, (%rdi)\n"
        "    .elseif drawn == 7; lock addl $7, 8(%rdi)\n"
        "    .elseif drawn < 10; rdtsc\n"
        "    .elseif drawn == 10; rdtscp\n"
        "    .elseif drawn == 11; cpuid\n"
        "    .elseif drawn == 12; mov $39, %eax; syscall; cmp $-4096, %rax\n"
        "    .elseif drawn == 13; mov $39, %eax; syscall; mov %eax, %edx; cmp $-4096, %eax\n"
        "    .elseif drawn == 14; rol %esi\n"
        "    .elseif drawn == 15; add 8(%rdi), %esi\n"
        "    .elseif drawn == 16; imul $1000003, %esi, %esi\n"
        "    .elseif drawn == 17; add %esi, 12(%rdi)\n"
        "    .elseif drawn == 18; nop\n"
        "    .else;               call 9f\n"
        "    .endif\n"
        ".endm\n"
        ".macro block\n"
        "    draw 6\n"
        "    .if drawn == 0;     test $4, %sil; jz 2f; instruction; instruction; 2:\n"
        "    .elseif drawn == 1; test $2, %sil; jnz 2f; instruction; jmp 3f; 2: instruction; 3:\n"
        "    .else;              instruction; instruction; instruction\n"
        "    .endif\n"
        ".endm\n"
        ".balign " TEXT(SEQUENCE_BYTES) "\n"
        "sequences:\n"
        ".rept " TEXT(SEQUENCES) "\n"
        "    .cfi_startproc\n"
        "    mov $3, %r8d\n"
        "    push %rbx\n"
        "    instruction\n"
        "1:  block; block; block; block; block\n"
        "    dec %r8d\n"
        "    jnz 1b\n"
        "    instruction\n"
        "    mov %esi, %eax\n"
        "    pop %rbx\n"
        "    ret\n"
        "    .balign 16\n"
        "9:  inc %esi\n"
        "    ret\n"
        "    .cfi_endproc\n"
        "    .balign " TEXT(SEQUENCE_BYTES) "\n"
        ".endr\n"
        ".popsection\n");
