/* arm - names of arm64 processors. They report only their core's designer and part number, but
 * chips with the same cores differ in clock, cache and memory. A cloud provider's own chip is
 * recognized by the machine's maker, and so gets its own name and node class. */
#include <string.h>

#include "agent/hardware/hardware_internal.h"
#include "common/insist.h"

static const struct {
    const char *vendor; /* implementer, as /proc/cpuinfo spells it */
    uint32_t part;
    const char *maker; /* the machine's maker, from the firmware's sys_vendor; NULL: any other */
    const char *name;
} names[] = {
    { "0x41", 0xd08, "Amazon EC2", "AWS Graviton" },
    { "0x41", 0xd0c, "Amazon EC2", "AWS Graviton2" },
    { "0x41", 0xd40, "Amazon EC2", "AWS Graviton3" },
    { "0x41", 0xd4f, "Amazon EC2", "AWS Graviton4" },
    { "0x41", 0xd4f, "Google", "Google Axion" },
    { "0x41", 0xd49, "Microsoft Corporation", "Azure Cobalt 100" },
    { "0x41", 0xd03, NULL, "Cortex-A53" },
    { "0x41", 0xd08, NULL, "Cortex-A72" },
    { "0x41", 0xd0b, NULL, "Cortex-A76" },
    { "0x41", 0xd0c, NULL, "Neoverse-N1" },
    { "0x41", 0xd40, NULL, "Neoverse-V1" },
    { "0x41", 0xd49, NULL, "Neoverse-N2" },
    { "0x41", 0xd4f, NULL, "Neoverse-V2" },
    { "0x41", 0xd84, NULL, "Neoverse-V3" },
    { "0x41", 0xd8e, NULL, "Neoverse-N3" },
    { "0xc0", 0xac3, NULL, "AmpereOne" },
    { "0xc0", 0xac4, NULL, "AmpereOne A" },
};

void hardware_name_arm(struct hardware_facts *f, struct str maker)
{
    if (f->arch != HARDWARE_ARCH_ARM64 || f->brand[0] != '\0') {
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (names[i].part == f->model && strcmp(names[i].vendor, f->vendor) == 0 &&
            (names[i].maker == NULL || str_eqs(str_trim(maker), names[i].maker))) {
            hardware_clean_text(f->brand, sizeof(f->brand), str_of(names[i].name));
            return;
        }
    }
}
