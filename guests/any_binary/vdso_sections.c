// Finds a function of the vDSO through its section headers, as symbolisers and profilers do.
#include <elf.h>
#include <stdio.h>
#include <string.h>
#include <sys/auxv.h>

int main(void) {
    const char *image = (const char *)getauxval(AT_SYSINFO_EHDR);
    const Elf64_Ehdr *file = (const Elf64_Ehdr *)image;
    const Elf64_Shdr *sections = (const Elf64_Shdr *)(image + file->e_shoff);
    for (const Elf64_Shdr *table = sections; table < sections + file->e_shnum; table++) {
        const Elf64_Sym *symbols = (const Elf64_Sym *)(image + table->sh_offset);
        for (size_t index = 0; table->sh_type == SHT_DYNSYM && index < table->sh_size / table->sh_entsize; index++) {
            const char *name = image + sections[table->sh_link].sh_offset + symbols[index].st_name;
            if (strcmp(name, "__vdso_time") == 0)
                puts(image + sections[file->e_shstrndx].sh_offset + sections[symbols[index].st_shndx].sh_name);
        }
    }
}
