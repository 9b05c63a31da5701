/* Where the starter lies: relive_sys::start::STARTER. A script, because linkers disagree about the option. */
ENTRY(_start)
PHDRS
{
  fixed PT_LOAD FILEHDR PHDRS FLAGS(4);
  text PT_LOAD FLAGS(5);
  data PT_LOAD FLAGS(6);
  stack PT_GNU_STACK FLAGS(6);
}
SECTIONS
{
  . = 0x1FFF00000000 + SIZEOF_HEADERS;
  .rodata : { *(.rodata .rodata.*) } :fixed
  .eh_frame_hdr : { *(.eh_frame_hdr) } :fixed
  .eh_frame : { *(.eh_frame) } :fixed
  . = ALIGN(0x1000);
  .text : { *(.text .text.*) } :text
  etext = .;
  . = ALIGN(0x1000);
  .data : { *(.data .data.* .data.rel.ro .data.rel.ro.*) } :data
  .got : { *(.got .got.*) } :data
  .tdata : { *(.tdata .tdata.* .tbss .tbss.*) } :data
  .bss : { *(.bss .bss.* COMMON) } :data
  /DISCARD/ : { *(.comment) *(.note.*) *(.gcc_except_table*) }
}
