/* Leaves out OpenSSL's unwind tables, most of a megabyte. Nothing unwinds through OpenSSL: the
 * program has no exceptions, and cancels no thread. */
SECTIONS { /DISCARD/ : { *libcrypto.a:*(.eh_frame) *libssl.a:*(.eh_frame) } } INSERT AFTER .bss;
