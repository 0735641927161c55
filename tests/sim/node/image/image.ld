/* Gathers the variables of a node, so that thread.c can copy them in one piece. bounds.c marks the ends. */
SECTIONS
{
    .data.rel.ro : { *(.data.rel.ro .data.rel.ro.*) }
    /* All nodes share the checksum's tables, a block of zeros and the settings of the log, which are large and the same. */
    .data.shared : { *:crc32c.o(.data .data.* .bss) *:file_space.o(.bss) *:log.o(.data .data.* .bss) }
    .data.node : { *(.data.image_first) *(EXCLUDE_FILE(*bounds.o) .data* .bss .bss.*) *(.data.image_last) }
    .tdata : { *(.tdata.image_first) *(.tdata .tdata.rel* .tbss) *(.tdata.image_last) }
}
