# agent - one static binary. New sources and tests need no registration: the wildcards find them.
#
#   make                 build/agent (static-pie, stripped) and build/agent.debug (with symbols)
#   make ARCH=arm64                    the same for arm64 machines: build/arm64/agent
#   make example                       writes agent.conf.example
#   make clean
#
# tests/tests.mk has the tests and checks, tests/bench/bench.mk the benchmarks and demos, and
# packaging/packaging.mk installation and releases. Each lists its targets at its top.
#
# Variables: B (build directory), CC (GCC 16 or clang 22), ARCH (amd64 or arm64), WERROR=1, VERSION,
# OPTIMIZE (-O0 builds in less than half the time), SYMBOLS (-g1 leaves variables and types out of
# agent.debug, which saves a seventh of the time and changes no instruction).

MAKEFLAGS += --no-builtin-rules
.SUFFIXES:
.DELETE_ON_ERROR:
SHELL := /bin/bash

# Under sudo a second make does the work. Afterwards the user gets the files that root has made.
ifeq ($(MAKELEVEL)$(if $(SUDO_UID),-sudo),0-sudo)
.PHONY: under-sudo $(MAKECMDGOALS)
under-sudo:
	@trap 'packaging/chown-build $(or $(B),build)' EXIT; $(MAKE) --no-print-directory $(MAKECMDGOALS)
$(MAKECMDGOALS): under-sudo
	@:
else

VERSION := 0.7.0-dev
# make ARCH=arm64 on an amd64 machine: another linker (packaging/deps arm64), libraries in SYSROOT,
# and a build directory of its own. SYSROOT=/ where the libraries are installed as foreign packages.
BUILDER := $(patsubst aarch64,arm64,$(patsubst x86_64,amd64,$(shell uname -m)))
ARCH ?= $(BUILDER)
ifneq ($(ARCH),$(BUILDER))
ifneq ($(BUILDER) $(ARCH),amd64 arm64)
$(error ARCH=$(ARCH) cannot be built on this machine ($(BUILDER)): an amd64 machine builds for arm64, too)
endif
CROSS := aarch64-linux-gnu-
endif
B ?= build$(if $(CROSS),/$(ARCH))
SYSROOT ?= $(abspath $(B))/sysroot
CLANG ?= clang-22
# The sources are C23, and need GCC 16. Debian 12 and 13 have no such GCC, also none for arm64, but
# they have clang 22.
COMPILER := $(shell packaging/compiler)
ifeq ($(origin CC),default)
CC := $(if $(CROSS),$(CLANG) --target=aarch64-linux-gnu --gcc-toolchain=/usr --sysroot=$(SYSROOT),$(COMPILER))
endif
MACHINE := $(shell $(CC) -dumpmachine 2>/dev/null)
PYTHON ?= $(firstword $(wildcard /usr/bin/python3) python3)
JOBS ?= $(shell nproc)

# ---------------------------------------------------------------- flags

comma := ,

CALLBACKS := -Wno-unused-parameter # a call-back is given more than it may need
WARNINGS := -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wstrict-prototypes \
	-Wmissing-prototypes -Wundef -Wvla -Wformat=2 -Wcast-qual -Wpointer-arith -Wwrite-strings \
	-Wimplicit-fallthrough -Wswitch-enum -Wnull-dereference $(CALLBACKS)
# Constants are enums here, and clang warns of each that meets a double.
CLANG_WARNINGS := -Wno-enum-float-conversion
LANGUAGE := -std=c23 -D_GNU_SOURCE -fno-strict-aliasing -fno-common -ffp-contract=off
BRANCHES := $(if $(filter aarch64%,$(MACHINE)),-mbranch-protection=standard,-fcf-protection=full)
HARDEN := -fstack-protector-strong -fstack-clash-protection $(BRANCHES) -D_FORTIFY_SOURCE=2 -fPIE
# Paths of this checkout do not get into the binary: the same commit gives the same bytes anywhere.
INCLUDE := -I. -ffile-prefix-map=$(CURDIR)=. -ffile-prefix-map=$(B)/=build/
BASE := $(LANGUAGE) $(WARNINGS) $(INCLUDE) -g $(SYMBOLS) -MMD -MP $(if $(WERROR),-Werror)

OPTIMIZE ?= -O2
CC_obj := $(CC)
# How to unwind its functions is for debuggers: in agent.debug, not among what is loaded.
CFLAGS_obj := $(BASE) $(HARDEN) $(OPTIMIZE) -ffunction-sections -fdata-sections \
	-fno-asynchronous-unwind-tables $(if $(findstring clang,$(CC)),$(CLANG_WARNINGS))

# RELR packs half a megabyte of relative relocations into a few kilobytes (glibc 2.36 applies it).
# Debian 12's linker can do it for x86 only.
RELR := $(if $(filter x86_64%,$(MACHINE)),$(comma)-z$(comma)pack-relative-relocs)
LDFLAGS_static := -static-pie -Wl,-z,relro,-z,now,-z,noexecstack$(RELR) -Wl,--gc-sections \
	-Wl,-T,packaging/unwind.ld
# pkg-config --static is wrong for libuv and yajl. Debian 12 has libuv_a.a, and 13 libuv.a. The
# libcrypto of Debian 13 needs zstd and zlib behind it.
LIBUV = $(if $(filter /%,$(shell $(CC) -print-file-name=libuv_a.a)),libuv_a.a,libuv.a)
LIBS = -l:$(LIBUV) -l:libhttp_parser.a -lyajl_s -lseccomp -lsqlite3 -linih -lyaml -lpaho-mqtt3as \
	-lssl -lcrypto -lzstd -lz -lm

# ---------------------------------------------------------------- sources

SRC := $(wildcard agent/*/*.c agent/*/*/*.c common/*.c common/*/*.c)
HDR := $(wildcard agent/*/*.h agent/*/*/*.h common/*.h common/*/*.h)
UI := $(sort $(wildcard agent/ui/*.html agent/ui/*.css agent/ui/*.js agent/ui/*.svg)) \
	$(wildcard agent/api/openapi.json)

GEN := $(B)/gen/version.c $(B)/gen/ui.c $(B)/gen/zoneinfo.c
objects = $(patsubst %.c,$(B)/$1/%.o,$(SRC)) $(B)/$1/gen/version.o $(B)/$1/gen/ui.o \
	$(B)/$1/gen/zoneinfo.o

# ---------------------------------------------------------------- the product

.PHONY: all
all: $(B)/agent

$(B)/agent: $(B)/agent.debug
	@$(CROSS)objcopy --strip-all $< $@.tmp
	@$(CROSS)objcopy --add-gnu-debuglink=$< $@.tmp
	@mv $@.tmp $@
	@echo "  AGENT   $@ ($$(stat -c %s $@) bytes)"

# The linker warns of dlopen, getaddrinfo, gethostbyname, getpwuid_r and getgrgid_r in static programs;
# main() and sys_* files see to it that none of these loads a second libc. Any other warning is shown, and
# is an error with WERROR=1. The map says what was linked: packaging/gen-sbom reads it.
$(B)/agent.debug: $(B)/obj/agent/main.o $(B)/libagent.a $(B)/obj/.flags packaging/link packaging/unwind.ld
	@echo "  LINK    $@"
	@packaging/link $(if $(WERROR),--werror) $(CC_obj) $(LDFLAGS_static) -Wl,-Map=$(B)/agent.map \
		-o $@ $< $(B)/libagent.a $(LIBS)

$(B)/libagent.a: $(call objects,obj)
$(B)/%.a:
	@echo "  AR      $@"
	@rm -f $@; ar rcs $@ $^

# Debian's -dev packages for that architecture, unpacked and not installed.
$(SYSROOT)/usr/include:
	@packaging/sysroot $(ARCH) $(SYSROOT)

# A flavour is a compiler, CC_name, with its flags, CFLAGS_name. Its objects go to $(B)/name.
define flavour
# Objects are made again when their compiler or flags change.
$(B)/$1/.flags: FORCE | $(if $(CROSS),$(SYSROOT)/usr/include)
	@mkdir -p $$(@D); echo '$$(CC_$1) $$(CFLAGS_$1)' | cmp -s - $$@ || \
		echo '$$(CC_$1) $$(CFLAGS_$1)' > $$@
$(B)/$1/%.o: %.c $(B)/$1/.flags
	@mkdir -p $$(@D); echo "  CC $1  $$<"
	@$$(CC_$1) $$(CFLAGS_$1) $$(if $$(filter agent/% common/%,$$<),$$(if $$(filter $$(BANNED_LATER),$$<),,$$(FIRST_$1))) -c -o $$@ $$<
$(B)/$1/gen/%.o: $(B)/gen/%.c $(B)/$1/.flags
	@mkdir -p $$(@D); echo "  CC $1  $$<"
	@$$(CC_$1) $$(CFLAGS_$1) -c -o $$@ $$<
endef
$(eval $(call flavour,obj))

# No run waits for this code, so it is made small rather than fast.
$(addprefix $(B)/obj/,agent/cli/%.o agent/hardware/%.o common/conf%.o common/settings%.o): \
	private CFLAGS_obj += $(OPTIMIZE:-O2=-Os)

$(B)/gen/version.c: FORCE
	@mkdir -p $(@D); new=$$(packaging/gen-version $(VERSION)); \
		echo "$$new" | cmp -s - $@ || echo "$$new" > $@

$(B)/gen/ui.c: packaging/gen-ui $(UI) $(B)/gen/.ui
	@mkdir -p $(@D); packaging/gen-ui $(UI) > $@

# The time zones of this machine's tzdata, for hosts that have none.
ZONEINFO ?= /usr/share/zoneinfo
HOSTCC ?= $(if $(CROSS),$(COMPILER),$(CC))
$(B)/gen/gen-zoneinfo: packaging/gen-zoneinfo.c
	@mkdir -p $(@D); $(HOSTCC) -std=gnu23 -O1 -Wall -Wextra -o $@ $< -lzstd
$(B)/gen/zoneinfo.bin: $(B)/gen/gen-zoneinfo
	@$< $(ZONEINFO) $@
$(B)/gen/zoneinfo.c: $(B)/gen/zoneinfo.bin
	@printf '%s\n' '#include <stddef.h>' '#include <stdint.h>' '' 'const uint8_t zoneinfo_pack[] = {' \
		'#embed "zoneinfo.bin"' '};' 'const size_t zoneinfo_pack_len = sizeof zoneinfo_pack;' > $@

# The list of the files, so that a removed one is noticed too.
$(B)/gen/.ui: FORCE
	@mkdir -p $(@D); echo '$(UI)' | cmp -s - $@ || echo '$(UI)' > $@

.PHONY: FORCE
FORCE:

# The example is tracked, for readers; check-example sees to it that it is the program's own.
.PHONY: example
example: $(B)/agent
	$(B)/agent config example > agent.conf.example

include tests/tests.mk tests/bench/bench.mk packaging/packaging.mk

# ---------------------------------------------------------------- housekeeping

.PHONY: clean
clean:
	rm -rf $(B)

# Test programs' objects are kept between runs.
.SECONDARY:

-include $(shell find $(B) -type f -name '*.d' 2>/dev/null)

endif # under sudo
