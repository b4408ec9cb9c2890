# Tests and checks. The Makefile includes this file.
#
#   make unit [T=test_json] [PART=core|scenarios]   unit tests under ASan and UBSan
#   make unit-tsan                     the same under ThreadSanitizer
#   make coverage [FILE=common/str.c]  lines that the unit tests run
#   make fuzz-smoke                    every fuzz target, FUZZ_RUNS executions each
#   make fuzz [TARGET=http1] [SECONDS=60]   every fuzz target, or one, for a time
#   make sim [SIM_ARGS='--seed 7']     thousands of nodes on a virtual clock
#   make soak SEEDS=100 [SEED=n|new]   the simulators' scenarios with as many seeds, from SEED on
#   make soak MINUTES=30 [SEED=n]      real nodes under load: faults, a team's day, limits; a table for each
#   make system [K=expression] [FILES=paths] [PART=core|rest|heavy] [MARKS=expression]   pytest against build/agent
#   make system SAN=address|thread     the same with a sanitized agent process
#   make system-address system-thread  the part of that which stresses the event loop
#   make systemd-root                  what tests/system/systemd boots; without it those tests skip (root)
#   make upgrade                       a rolling upgrade from the release before, under load (root)
#   make upgrade-old                   the data of the releases before that (root)
#   make upgrade-all                   both, side by side (root)
#   make static                        structural checks, format, linters
#   make quick [SINCE=main]            what a change touched, in about two minutes (root)
#   make check                         the main tests, in ten minutes; installs what they need (root)
#   make check-more                    what .ci/run adds to them (root)
#   make check-slow                    what is too slow for that (root); these three take STEPS=names
#   make check-all                     all three
#   make check-fresh [CODENAME=trixie] [SKIP='make check']   README's commands, in a new root of Debian
#   make check-vm [GUEST=base] [PART=quick|slow]   the virtual machine lab (tests/vm)
#   make check-arm64                   the same for arm64, and a cluster of both architectures
#   make check-kubernetes [PART=members|runners] [FAMILY=ipv4|ipv6] [KUBERNETES_BIN=folder]   packaging/fleet in the lab (root)
#   make check-clients                 the system tests that need clients from npm
#   make format                        clang-format on every C file

# ---------------------------------------------------------------- flavours

SANITIZE := -fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer

# make check and .ci/run compile two flavours: the product and `san`. `san` serves the unit tests, the
# sanitized agent, the fuzzers and clang's warnings. Optimising it would take longer than its tests
# run. `cov` is for make coverage; `tsan` and `clang`, the product by clang, are for make check-slow.
# banned.h comes first in `san` only: it includes much, and would hide a missing #include.
FIRST_san := -include common/banned.h
# Whose headers have members of banned names: these include banned.h themselves, behind them.
BANNED_LATER := agent/triggers/sensors/uv_mqtt.c agent/cli/sys_dependencies.c
# -g1 gives line numbers, which are enough for a sanitizer. For a debugger: make unit SYMBOLS=-g2
CC_san := $(CLANG)
CFLAGS_san := $(BASE) $(CLANG_WARNINGS) -g1 $(SYMBOLS) -fPIE -O0 $(SANITIZE) \
	-fsanitize=fuzzer-no-link -fno-sanitize-coverage=stack-depth
CC_tsan := $(CLANG)
CFLAGS_tsan := $(BASE) $(CLANG_WARNINGS) -g1 $(SYMBOLS) -fPIE -O0 -fsanitize=thread
CC_cov := gcc
CFLAGS_cov := $(filter-out -Wnull-dereference,$(BASE)) -fPIE -O0 --coverage
CC_clang := $(CLANG)
CFLAGS_clang := $(BASE) $(CLANG_WARNINGS) $(HARDEN) -O2
# There are 200 test programs, and lld links them several times as fast as GNU ld.
LINK_san := $(CLANG) -fuse-ld=lld-22 $(SANITIZE)
LINK_tsan := $(CLANG) -fuse-ld=lld-22 -fsanitize=thread
LIBS_mixed = -Wl,-Bstatic $(filter-out -lm,$(LIBS)) -Wl,-Bdynamic -lm -lpthread -ldl

$(foreach f,san tsan cov clang,$(eval $(call flavour,$f)))
# It calls functions of an enum as functions of unsigned. C allows that, and clang reports it.
$(B)/san/common/fields.o: private CFLAGS_san += -fno-sanitize=function
# Optimising these files saves more time in the tests than it costs the compiler. To renew the list,
# run the programs of $(B)/san/unit under `perf record`, and take the files with a second or more.
HOT := $(wildcard $(patsubst %,%.c, \
	$(addprefix common/,buf* cur* fields heap http1 ids json* map mem* msgpack rendezvous rng \
		settings str* token loop/uv_scope sys/sys_sqlite) \
	$(addprefix agent/,cluster/uv_awaited cluster/uv_cluster cluster/uv_fitness cluster/uv_reach \
		cluster/uv_roster executor/capacity* executor/workers/decide jobs/replica jobs/run \
		jobs/run_json jobs/queue/job_core_entry jobs/queue/job_core_recount runs/reports/history \
		runs/leases/uv_lease triggers/schedules/zone) \
	$(addprefix agent/gossip/gossip_,core lzw members probe text user wire) \
	$(addprefix agent/lease/lease_,book link recount ticket) \
	$(addprefix agent/routing/,learn learn_model model profile profile_codec profile_hist real \
		routing score) \
	$(addprefix agent/table/table_,incarnation push recount rows stream sync types wire write) \
	agent/table/table agent/table/uv_table \
	$(addprefix tests/,lib/calls lib/explorer lib/sharing_world_cpu lib/virtual_loop lib/virtual_recount sim/route_sim \
		sim/route_sim_pools unit/models/* unit/test_http_server unit/test_image_fetch unit/test_job_sim)))
$(foreach f,san tsan,$(eval $(HOT:%.c=$(B)/$f/%.o): private CFLAGS_$f += -O2))
# These files parse no input, so libFuzzer's coverage counters would only slow them down.
WITHOUT_COVERAGE := tests/unit/% tests/lib/% tests/sim/% %_recount common/heap common/map common/mem \
	common/rendezvous common/rng agent/routing/model agent/routing/real
$(WITHOUT_COVERAGE:%=$(B)/san/%.o): private CFLAGS_san += -fno-sanitize=fuzzer-no-link

# ---------------------------------------------------------------- sources

# Virtual machines for the node's own code: they take the place of members of libagent.a, so only
# the programs that play on them link them.
VIRTUAL_SRC := $(wildcard tests/lib/virtual_*.c)
# What several tests link: helpers, and the simulated cluster of the routing tests.
TESTLIB_SRC := $(filter-out $(VIRTUAL_SRC),$(wildcard tests/lib/*.c tests/sim/route_sim*.c))
UNIT_SRC := $(wildcard tests/unit/test_*.c tests/unit/*/test_*.c)
FUZZ_SRC := $(wildcard tests/fuzz/fuzz_*.c)
ALL_C := $(SRC) agent/main.c packaging/preflight.c $(TESTLIB_SRC) $(VIRTUAL_SRC) $(UNIT_SRC) $(FUZZ_SRC) \
	$(wildcard tests/sim/*.c tests/wire/*.c tests/bench/*.c tests/system/*.c tests/vm/*.c)
ALL_H := $(HDR) $(wildcard tests/*/*.h)

$(foreach f,san tsan cov clang,$(eval $(B)/$f/libagent.a: $(call objects,$f)))
$(foreach f,san tsan cov,$(eval $(B)/$f/libtest.a: $(TESTLIB_SRC:%.c=$(B)/$f/%.o)))

# ---------------------------------------------------------------- unit tests

UNIT := $(patsubst tests/unit/%.c,$(B)/san/unit/%,$(UNIT_SRC))
# Programs with simulations or scenarios take three quarters of the time, and reach the code probes.
UNIT_scenarios := $(sort $(filter %_sim,$(UNIT)) \
	$(patsubst tests/%.c,$(B)/san/%,$(shell grep -l '^SCENARIO' $(UNIT_SRC))))
UNIT_core := $(filter-out $(UNIT_scenarios),$(UNIT))
UNIT_WANTED := $(if $(T),$(filter $(addprefix %/,$(T)),$(UNIT)),$(UNIT$(PART:%=_%)))

.PHONY: unit
unit: $(UNIT_WANTED)
	@$(if $(UNIT_WANTED),:,echo "no unit test '$(T)$(PART)'"; exit 1)
	@$(PYTHON) tests/lib/run_unit.py --results $(B)/results/unit.json --jobs $(JOBS) \
		$(if $(T)$(filter core,$(PART)),,--probes) $^

$(B)/san/unit/%: $(B)/san/tests/unit/%.o $(B)/san/libtest.a $(B)/san/libagent.a
	@mkdir -p $(@D); echo "  LINK    $@"
	@$(LINK_san) -o $@ $(filter %.o,$^) $(filter %.a,$^) -lcmocka $(LIBS_mixed)

# The same programs under ThreadSanitizer: for what runs beside the loop.
UNIT_TSAN := $(UNIT_WANTED:$(B)/san/%=$(B)/tsan/%)
.PHONY: unit-tsan
unit-tsan: $(UNIT_TSAN)
	@$(PYTHON) tests/lib/run_unit.py --results $(B)/results/tsan.json --jobs $(JOBS) $^

$(B)/tsan/unit/%: $(B)/tsan/tests/unit/%.o $(B)/tsan/tests/system/sanitized_close.o \
		$(B)/tsan/libtest.a $(B)/tsan/libagent.a
	@mkdir -p $(@D); echo "  LINK    $@"
	@$(LINK_tsan) -Wl,--wrap=syscall -o $@ $(filter %.o,$^) $(filter %.a,$^) \
		-lcmocka $(LIBS_mixed)

UNIT_VIRTUAL := $(shell grep -l '"tests/lib/virtual' $(filter %_sim.c,$(UNIT_SRC)))
$(foreach f,san tsan cov,$(eval $(UNIT_VIRTUAL:tests/%.c=$(B)/$f/%): $(VIRTUAL_SRC:%.c=$(B)/$f/%.o)))

# Lines that the unit tests run: make coverage [FILE=common/str.c]
UNIT_COV := $(UNIT:$(B)/san/%=$(B)/cov/%)
.PHONY: coverage
coverage: $(UNIT_COV)
	@find $(B)/cov -name '*.gcda' -delete
	@$(PYTHON) tests/lib/run_unit.py --jobs $(JOBS) $^
	@$(PYTHON) tests/lib/coverage.py $(B)/cov $(if $(FILE),--uncovered $(FILE))

$(B)/cov/unit/%: $(B)/cov/tests/unit/%.o $(B)/cov/libtest.a $(B)/cov/libagent.a
	@mkdir -p $(@D); echo "  LINK    $@"
	@$(CC_cov) --coverage -o $@ $(filter %.o,$^) $(filter %.a,$^) -lcmocka $(LIBS_mixed)

# ---------------------------------------------------------------- simulation

# Each tests/sim/sim_*.c is a program. The worlds that they play in are tests/lib/*_world*.c, for
# cores, and tests/lib/virtual_*.c, for whole nodes.
SIM := $(patsubst tests/sim/%.c,$(B)/sim/%,$(wildcard tests/sim/sim_*.c))
SIM_WORLDS := $(patsubst %.c,$(B)/obj/%.o,$(wildcard tests/lib/*_world*.c))
SIM_NODES := $(addprefix $(B)/sim/sim_,node replica storm fleet limits sick triggers pipelines graphs)
$(SIM_NODES) $(B)/sim/sim_scale: $(VIRTUAL_SRC:%.c=$(B)/obj/%.o)
$(SIM_NODES:=.clang) $(B)/sim/sim_scale.clang: $(VIRTUAL_SRC:%.c=$(B)/clang/%.o)
.PHONY: sim soak check-sim-short check-sim check-sim-large
sim: $(SIM)
	@for s in $^; do $$s $(SIM_ARGS) || exit 1; done

# As many seeds as asked; each prints only what fails. With MINUTES: real nodes and real faults.
SEEDS ?= 20
ifneq ($(MINUTES),)
soak: $(B)/agent $(B)/fault_layer
	printf '%s\n' soak.py team_day soak_limits.py | AGENT=$(abspath $(B)/agent) xargs -P 3 -I@ \
		$(PYTHON) tests/system/@ --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))
else
soak: $(B)/sim/sim_gossip $(SIM_NODES)
	@first=$(patsubst new,$$RANDOM,$(or $(SEED),1)); for seed in $$(seq $$first $$((first + $(SEEDS) - 1))); do \
		$(B)/sim/sim_gossip --quick --plain --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_node --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_fleet --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_fleet --churn --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_limits --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_sick --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_triggers --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_pipelines --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_graphs --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_storm --worlds 1 --seed $$seed > $(B)/sim/soak.log && \
		$(B)/sim/sim_replica --worlds 1 --seed $$seed > $(B)/sim/soak.log || \
		{ cat $(B)/sim/soak.log; exit 1; }; \
	done; echo "ok   soak: $(SEEDS) seeds from $$first"
endif

# $(call simulate,commands): runs the quoted commands side by side, and shows each one's output whole.
simulate = printf '%s\n' $1 | xargs -P $(JOBS) -I@ sh -c 'out=$$(@ 2>&1); rc=$$?; echo "$$out"; exit $$rc' && \
	echo "ok   $(@:check-%=%)"
check-sim-short: $(SIM_NODES)
	@$(call simulate,$(foreach s,$^,'$s --worlds 3'))
check-sim: $(SIM)
	@$(call simulate,$(foreach s,$(SIM_NODES),'$s --seed 4 --worlds 3') \
		'$(B)/sim/sim_table --nodes 100' '$(B)/sim/sim_gossip --quick' \
		'$(B)/sim/sim_sharing --processors 16' '$(B)/sim/sim_scale' \
		'$(B)/sim/sim_fleet --churn --worlds 2')
check-sim-large: $(SIM)
	@$(call simulate,$^)

# clang's product starts, and what both compilers make of a simulation goes the same way, step for step.
check-clang: $(B)/agent.clang $(SIM) $(SIM:=.clang)
	@$< version > /dev/null
	@for seed in 1 2; do \
		$(B)/sim/sim_gossip --quick --plain --seed $$seed > $(B)/sim/gcc.log && \
		$(B)/sim/sim_gossip.clang --quick --plain --seed $$seed | diff $(B)/sim/gcc.log - || exit 1; \
	done
	@$(B)/sim/sim_table --nodes 60 > $(B)/sim/gcc.log && \
		$(B)/sim/sim_table.clang --nodes 60 | diff $(B)/sim/gcc.log -
	@$(B)/sim/sim_replica --worlds 3 > $(B)/sim/gcc.log && \
		$(B)/sim/sim_replica.clang --worlds 3 | diff $(B)/sim/gcc.log -
	@$(B)/sim/sim_node --worlds 3 > $(B)/sim/gcc.log && \
		$(B)/sim/sim_node.clang --worlds 3 | diff $(B)/sim/gcc.log -
	@echo "ok   clang: builds and starts, and its simulations agree with gcc's"

$(B)/sim/%.clang: $(B)/clang/tests/sim/%.o \
		$(patsubst %.c,$(B)/clang/%.o,$(wildcard tests/lib/*_world*.c)) $(B)/clang/libagent.a
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CLANG) $(LDFLAGS_static) -o $@ $(filter %.o,$^) $(B)/clang/libagent.a $(LIBS)

$(B)/sim/%: $(B)/obj/tests/sim/%.o $(SIM_WORLDS) $(B)/libagent.a packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CC_obj) $(LDFLAGS_static) -o $@ $(filter %.o,$^) $(B)/libagent.a $(LIBS)

# ---------------------------------------------------------------- fuzzing

FUZZ := $(patsubst tests/fuzz/%.c,$(B)/fuzz/%,$(FUZZ_SRC))
FUZZ_RUNS ?= 5000
SECONDS ?= 60

.PHONY: fuzz-smoke fuzz-long fuzz fuzz-build
fuzz-build: $(FUZZ)
fuzz-smoke: $(FUZZ)
	@$(PYTHON) tests/lib/run_fuzz.py --results $(B)/results/fuzz.json --jobs $(JOBS) \
		--runs $(FUZZ_RUNS) --corpus tests/fuzz/corpus $^

# Every target for a minute.
fuzz-long: $(FUZZ)
	@$(PYTHON) tests/lib/run_fuzz.py --results $(B)/results/fuzz-long.json --jobs $(JOBS) \
		--seconds 60 --corpus tests/fuzz/corpus $^

# The target that TARGET names, or else every target, for SECONDS each.
fuzz: $(if $(TARGET),$(filter %/fuzz_$(TARGET),$(FUZZ)),$(FUZZ))
	@$(if $^,:,echo "no fuzz target '$(TARGET)'; there are: $(FUZZ:$(B)/fuzz/fuzz_%=%)"; exit 2)
	@$(PYTHON) tests/lib/run_fuzz.py --seconds $(SECONDS) --jobs $(JOBS) --corpus tests/fuzz/corpus \
		--new $(B)/fuzz/corpus $^

$(B)/fuzz/fuzz_%: $(B)/san/tests/fuzz/fuzz_%.o $(B)/san/libagent.a
	@mkdir -p $(@D); echo "  LINK    $@"
	@$(LINK_san) -fsanitize=fuzzer -o $@ $^ $(if $(filter tar,$*),-l:libarchive.a) $(LIBS_mixed)

# ---------------------------------------------------------------- system tests

# A launcher with a stand-in for the agent, an agent that turned hostile, and the programs that tests
# run inside sandboxes.
DRIVERS := $(B)/sandbox_driver $(B)/agent_driver $(B)/fault_layer
PROBES := $(patsubst tests/system/probes/%.c,$(B)/probes/%,$(wildcard tests/system/probes/*.c))

$(DRIVERS): $(B)/%: $(B)/obj/tests/system/%.o $(B)/libagent.a packaging/link
	@echo "  LINK    $@"
	@packaging/link $(if $(WERROR),--werror) $(CC_obj) $(LDFLAGS_static) -o $@ $< $(B)/libagent.a $(LIBS)

$(B)/probes/%: tests/system/probes/%.c tests/system/probes/probe.h
	@mkdir -p $(@D); echo "  PROBE   $@"
	@$(CC) -std=gnu23 -D_GNU_SOURCE -O1 -Wall -Wextra $(CALLBACKS) -static -o $@ $<

# The agent of the tests that are marked fast_clock.
$(B)/fast/agent: $(B)/obj/tests/system/fast_clock.o $(B)/obj/agent/main.o $(B)/libagent.a packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CC_obj) $(LDFLAGS_static) -s -o $@ $(filter %.o %.a,$^) $(LIBS) $(patsubst \
		%,-Wl$(comma)--wrap=%,clock_gettime epoll_wait epoll_pwait poll pthread_cond_timedwait)

# Most of a test is waiting: WORKERS processes, each with whole files of tests.
WORKERS ?= 8
XDIST = -n $(WORKERS) --dist loadfile
FLAVOUR_address := san
FLAVOUR_thread := tsan
$(if $(SAN),$(if $(FLAVOUR_$(SAN)),,$(error SAN=$(SAN) is unknown: use SAN=address or SAN=thread)))
TESTED := $(B)/$(if $(SAN),$(FLAVOUR_$(SAN))/bin/)agent
FILES := tests/system
# pytest compiles the tests for seconds. For a whole PART that is done once, and not by every worker.
unexport PYTHONDONTWRITEBYTECODE
.PHONY: system
system: $(TESTED) build-system
	@mkdir -p $(B)/results; $(if $(FAILED),,rm -f $(B)/results/pytest$(SAN:%=-%)/v/cache/lastfailed)
	@$(if $(PART),$(PYTHON) -m pytest -q --collect-only -p no:cacheprovider --part=$(PART) $(FILES) >/dev/null || :)
	AGENT=$(abspath $<) SAN=$(SAN) $(PYTHON) -m pytest -q \
		-o cache_dir=$(abspath $(B)/results/pytest$(SAN:%=-%)) \
		$(if $(FAILED),--last-failed --last-failed-no-failures none,$(if $(K),-k '$(K)',$(XDIST))) \
		$(PART:%=--part=%) $(if $(MARKS),-m '$(MARKS)') \
		$(PYTEST_ARGS) --junitxml=$(B)/results/system$(SAN:%=-%).xml $(FILES)

# What make check-more runs under ASan. make check-slow runs all system tests under both sanitizers,
# also the test that is deselected here for its processor time.
SANITIZED := $(patsubst %,tests/system/test_%.py,hangups api batches triggers hooks events chains \
	workers_http workers_api)
.PHONY: system-address system-thread
system-address system-thread: system-%:
	@$(MAKE) --no-print-directory system SAN=$* FILES='$(SANITIZED)' WORKERS=4 \
		PYTEST_ARGS='$(PYTEST_ARGS) --deselect test_batches.py::test_long_lines_are_not_used_while_they_are_read'

# A sanitized agent is two programs: see tests/system/sanitized_launcher.c.
$(B)/san/bin/agent $(B)/tsan/bin/agent: $(B)/%/bin/agent: tests/system/sanitized_launcher.c \
		$(B)/%/agent-process $(B)/obj/agent/main.o $(B)/libagent.a packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CC_obj) $(filter-out -MMD -MP,$(CFLAGS_obj)) $(LDFLAGS_static) -s -o $@ \
		-DAGENT_PROCESS='"$(abspath $(B)/$*/agent-process)"' -Wl,--wrap=sandbox_agent_fork \
		$(filter %.c %.o %.a,$^) $(LIBS)

$(B)/san/agent-process $(B)/tsan/agent-process: $(B)/%/agent-process: $(B)/%/agent/main.o \
		$(B)/%/tests/system/sanitized_process.o $(B)/%/tests/system/sanitized_close.o \
		$(B)/%/libagent.a
	@echo "  LINK    $@"
	@$(LINK_$*) -Wl,--wrap=sandbox_agent_confine,--wrap=syscall -o $@ $^ \
		$(LIBS_mixed)
	@chmod 755 $@

# What tests/system/systemd boots: a root of Debian with systemd, and the package.
.PHONY: systemd-root
systemd-root: $(B)/systemd/root.tar deb
	@cp $(B)/agent_*_$(ARCH).deb $(B)/systemd/agent.deb
$(B)/systemd/root.tar:
	@mkdir -p $(@D)
	@packaging/debian-root --variant=essential --include=systemd,systemd-sysv,adduser \
		--dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/doc/*' $@

# These tests mostly wait, so single tests run side by side.
.PHONY: upgrade upgrade-old upgrade-all
upgrade: previous-if-known
upgrade: RELEASES := not older/
upgrade-old: older
upgrade-old: RELEASES := older/
upgrade-all: previous-if-known older-if-known
upgrade-all: RELEASES := test_
upgrade upgrade-old upgrade-all: $(B)/agent
	@mkdir -p $(B)/results
	@AGENT=$(abspath $(B)/agent) $(PYTHON) -m pytest -q $(if $(K),,-n 4 --dist loadgroup) $(PYTEST_ARGS) \
		-k '$(RELEASES)$(if $(K), and ($(K)))' --junitxml=$(B)/results/$@.xml \
		tests/system/upgrade.py tests/system/upgrade_contracts.py

# ---------------------------------------------------------------- checks

CHECK := $(PYTHON) tests/check
CLANG_OBJ := $(patsubst %.c,$(B)/clang/%.o,$(SRC) agent/main.c)
# ONLY="paths" narrows format, tidy, cppcheck, lint, shell and headers to these files. CHANGED=1 names the
# files that differ from the commit in tests/check/linted.txt.
ifdef CHANGED
ONLY := $(shell $(CHECK)/changes.py)
endif
only = $(if $(ONLY),$(filter $(ONLY),$1),$1)
# clang-tidy reads the product, and the tests that are not in unlinted.txt. DEPTH=short gives its
# analyzer about a sixth of the usual steps for each function, which takes a quarter of the time.
TIDY_DIR := $(B)/tidy$(DEPTH:%=-%)
TIDY_FLAGS_short := -Xclang -analyzer-config -Xclang max-nodes=40000
TIDY_TESTS := $(filter-out $(shell grep '\.c$$' tests/check/unlinted.txt), \
	$(wildcard tests/*/*.c tests/*/*/*.c))
TIDY := $(patsubst %.c,$(TIDY_DIR)/%.ok,$(call only,$(SRC) agent/main.c packaging/preflight.c $(TIDY_TESTS)))
CPPCHECK := cppcheck --quiet --error-exitcode=1 --std=c11 --inline-suppr -j $(JOBS) \
	--enable=warning,performance,portability --suppressions-list=tests/check/cppcheck.txt \
	--template='{file}:{line}: {severity}: {message} [{id}]' -I. -D_GNU_SOURCE -D__linux__ -D__x86_64__ \
	--library=tests/check/cppcheck.cfg
SCRIPTS = $(shell git ls-files -co --exclude-standard 2>/dev/null | while read -r f; do \
	test -f "$$f" && head -c 32 "$$f" | head -n 1 | grep -aq '^\#!/bin/\(ba\)\?sh' && echo "$$f"; done)
STATIC := layers headers symbols style borrowed format clang tidy cppcheck shell lint binary example \
	traps selftest

.PHONY: static $(STATIC:%=check-%) check-package check-reproducible check-fresh
static: $(STATIC:%=check-%)

# What the steps of tests/check/plans.py need.
.PHONY: build-system build-unit build-sim build-address build-thread
build-system: all $(B)/fast/agent $(DRIVERS) $(PROBES)
build-unit: $(UNIT_WANTED)
build-sim: $(SIM)
build-address: $(B)/san/bin/agent
build-thread: $(B)/tsan/bin/agent

check-borrowed:
	@$(CHECK)/borrowed.py
check-lint:
	@$(CHECK)/lint.py --results $(B)/results/lint.json $(ONLY)
check-layers:
	@$(CHECK)/layers.py
check-headers:
	@$(CHECK)/headers.py --compiler $(COMPILER) --compiler $(CLANG) --jobs $(JOBS) \
		$(if $(ONLY),--only $(filter $(HDR),$(ONLY)))
check-symbols: $(call objects,obj) $(patsubst %.c,$(B)/obj/%.o,$(wildcard agent/main.c))
	@$(CHECK)/symbols.py --objects $(B)/obj
check-style:
	@$(CHECK)/style.py
check-format:
	@echo $(call only,$(ALL_C) $(ALL_H)) | xargs -r clang-format --dry-run -Werror --ferror-limit=1 || \
		{ echo "FAIL format: run make format"; exit 1; }
	@echo "ok   format: $(words $(call only,$(ALL_C) $(ALL_H))) files"
check-tidy: $(TIDY)
	@echo "ok   tidy: $(words $^) files"
check-cppcheck:
	@mkdir -p $(B)/cppcheck
	@echo $(call only,$(SRC) agent/main.c) | xargs -r $(CPPCHECK) --cppcheck-build-dir=$(B)/cppcheck
	@echo "ok   cppcheck: $(words $(call only,$(SRC) agent/main.c)) files"
check-shell:
	@scripts='$(call only,$(SCRIPTS))'; echo $$scripts | xargs -r shellcheck -x -e SC1091,SC2016 && \
		echo "ok   shellcheck: $$(echo $$scripts | wc -w) scripts"
check-binary: all
	@$(CHECK)/binary.py --debug $(B)/agent.debug $(B)/agent
check-traps: all
	@tests/check/traps.sh $(B)/agent
check-example: all
	@$(B)/agent config example | diff -u agent.conf.example - || \
		{ echo "agent.conf.example is not what the program says: run make example"; exit 1; }
	@$(B)/agent config check agent.conf.example && echo "ok   example"
check-package: $(B)/agent
	@MAKE='$(MAKE)' LIBS='$(LIBS)' tests/check/package.sh $(B) $(VERSION)
check-reproducible:
	@tests/check/reproducible.sh
check-fresh:
	@$(CHECK)/fresh.py $(or $(CODENAME),bookworm) $(if $(SKIP),--skip '$(SKIP)')
check-selftest:
	@$(CHECK)/selftest.py

$(B)/agent.clang: $(CLANG_OBJ) $(B)/clang/gen/version.o $(B)/clang/gen/ui.o \
	$(B)/clang/gen/zoneinfo.o
	@echo "  LINK    $@"
	@packaging/link --werror $(CC_clang) $(LDFLAGS_static) -o $@ $^ $(LIBS)

# One file at a time, again only when the file or a header of it changed.
$(TIDY_DIR)/%.ok: %.c .clang-tidy tests/check/model.h tests/check/model_cmocka.h
	@mkdir -p $(@D); echo "  TIDY    $<"
	@$(CLANG) $(LANGUAGE) -I. -MM -MP -MT $@ -MF $(@:.ok=.d) $<
	@clang-tidy-22 --quiet $< -- $(LANGUAGE) -I. $(TIDY_FLAGS_$(DEPTH)) $(TIDY_FLAGS) \
		$(if $(filter common/err.c,$<),,-include tests/check/model.h) 2>$@.log || { cat $@.log; exit 1; }
	@touch $@
$(TIDY_DIR)/tests/unit/%.ok $(TIDY_DIR)/tests/lib/%.ok: TIDY_FLAGS := -include tests/check/model_cmocka.h
$(TIDY_DIR)/tests/system/sanitized_launcher.ok: TIDY_FLAGS := -DAGENT_PROCESS='"agent-process"'

# The tests of test_hook_clients.py and test_generated_clients.py, with their packages from npm.
.PHONY: check-clients
check-clients:
	@clients=$$($(PYTHON) tests/lib/npm_packages.py tests/system/clients/package.json) && \
		HOOK_CLIENTS=$$clients $(MAKE) --no-print-directory system \
		FILES='tests/system/test_hook_clients.py tests/system/test_generated_clients.py'

RUN_PLAN = $(CHECK)/all.py --make '$(MAKE)' --build $(B) --jobs $(JOBS)
.PHONY: quick check check-more check-slow check-all check-vm
quick:
	@$(RUN_PLAN) $(SINCE:%=--since %) quick

check:
	packaging/deps check
	@test "$$(id -u)" -ne 0 || $(MAKE) -s preflight
	@$(RUN_PLAN) check $(STEPS)

check-more:
	packaging/deps test
	packaging/deps vm || echo "the virtual machine lab will be skipped"
	@$(RUN_PLAN) more $(STEPS)

check-slow:
	packaging/deps all
	@$(RUN_PLAN) slow $(STEPS)

check-all:
	@$(MAKE) --no-print-directory -j1 -k check check-more check-slow

check-vm: $(B)/agent $(PROBES)
	@$(PYTHON) tests/vm/lab.py --agent $(B)/agent --build $(B)/vm --jobs $(JOBS) \
		--results $(B)/results/vm.json $(if $(GUEST),--only '$(GUEST)') $(PART:%=--part %)

.PHONY: check-kubernetes
check-kubernetes: $(B)/agent
	@$(PYTHON) tests/vm/kubernetes/check.py --agent $(B)/agent --build $(B)/vm \
		--results $(B)/results/kubernetes.json $(FAMILY:%=--family %) $(PART:%=--steps %) \
		$(KUBERNETES_BIN:%=--kubernetes-bin %)

.PHONY: check-arm64
check-arm64: $(B)/agent
	packaging/deps arm64
	@$(MAKE) --no-print-directory ARCH=arm64 B=$(B)/arm64 all
	@$(PYTHON) tests/vm/lab.py --agent $(B)/agent --arm64 $(B)/arm64 --build $(B)/vm --only arm64 \
		--jobs $(JOBS) --results $(B)/results/arm64.json

.PHONY: format
format:
	clang-format -i $(ALL_C) $(ALL_H)
