# Benchmarks and demos. The Makefile includes this file.
#
#   make bench [QUICK=1]
#   make bench-limits [QUICK=1] [AGENT=program]   of that, only limits and applies, on 1 and 3 nodes
#   make bench-sharing [QUICK=1] [AGENT=program] [PARTS='xz openmp waits readers calls'] [NODES='1 3']
#                                     of that, only long runs beside GNU parallel, and calls among them
#   make bench-triggers [QUICK=1]     schedules, web hooks, messages: what they cost a node
#   make bench-scale [QUICK=1]        costs at a size and at ten times it; a million runs in the history
#   make bench-queued [RUNS=n] [AGENT=program]    of that, only memory with a full queue
#   make bench-workers [QUICK=1]      handlers in workers and as plain runs, beside podman
#   make bench-floor [QUICK=1] [AGENT=program]    of that, only a warm call beside its floor
#   make bench-payloads [QUICK=1] [AGENT=program] what moving a payload costs, beside its floor
#   make bench-pipelines [QUICK=1] [BESIDE=program]   a step beside a run; ten times the size
#   make bench-peers [QUICK=1] [NOMAD=program] [SLURM=dir]   jobs beside Nomad, Slurm, podman, BullMQ
#   make bench-bullmq [TASKS=n] [AGENT=program]   of that, only a batch beside BullMQ
#   make bench-python [QUICK=1] [AGENT=program]   of that, only a Python map beside Celery and Dask
#   make bench-edit [QUICK=1] [AGENT=program]     from saving a Python file to its result
#   make bench-fleet [QUICK=1] [AGENT=program] [NODES=3,100] [PARTS=run,page] [FLEET_ARGS=options]
#                                     a run, a join, a backlog, a page and an image on 3 to 100 nodes
#   make bench-cluster                membership, beside memberlist
#   make bench-isolation              what a job can reach, beside docker, podman, runc, bwrap
#   make check-interop                mixed clusters with Debian's Go memberlist
#   make bench-routing [QUICK=1] [DATA=dir]   placement and sizes in a simulated cluster, against goals
#   make bench-short-runs              real agents, and runs too short for placement to gain (root)
#   make demo [KEEP=1]                 three nodes learn where encryption is fast; KEEP=1: until Ctrl-C (root)
#   make demo-cluster                  five nodes with TLS and tokens; one is killed (root)
#   make demo-routing                  a cluster of real agents that differ; who runs what (root)
#   make demo-pipeline                 a video on three agents, one of which is killed (root)
#   make demo-scale                    two pools that grow for the job that suits them, and return to zero (root)
#   make demo-dashboard                make demo KEEP=1, with more kinds of jobs to look at (root)
#   make demo-triggers                 all that sets a job off; owners killed, a split, counted (root)

.PHONY: bench bench-routing demo demo-cluster

# QUICK=1: fewer rounds and smaller files, to see that it works.
BENCH := $(B)/bench/start $(B)/bench/submit $(B)/bench/noop $(B)/bench/floor $(B)/bench/echo \
	$(B)/bench/stencil
bench: $(B)/agent $(BENCH)
	packaging/deps bench
	$(PYTHON) tests/bench/bench.py --agent $(abspath $(B)/agent) --bin $(abspath $(B)/bench) \
		--out $(B)/bench/bench.json $(if $(QUICK),--quick)

$(B)/bench/start: $(B)/obj/tests/bench/start.o $(B)/obj/tests/bench/naive.o
$(B)/bench/submit: $(B)/obj/tests/bench/submit.o
$(B)/bench/gossip: $(B)/obj/tests/bench/gossip.o
$(B)/bench/cron: $(B)/obj/tests/bench/cron.o
$(B)/bench/start $(B)/bench/submit $(B)/bench/gossip $(B)/bench/cron: $(B)/libagent.a packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CC_obj) $(LDFLAGS_static) -o $@ $(filter %.o,$^) $(B)/libagent.a $(LIBS)

# These two have nothing of the product in them.
$(B)/bench/floor $(B)/bench/echo: $(B)/bench/%: $(B)/obj/tests/bench/%.o packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CC_obj) $(LDFLAGS_static) -o $@ $< -lsqlite3 -lm

# Parts that also run by themselves; then AGENT may name another binary than this checkout's.
MEASURED := $(or $(AGENT),$(B)/agent)
bench_part = $(PYTHON) tests/bench/$1.py --agent $(abspath $2) --bin $(abspath $(B)/bench) \
	$(if $(QUICK),--quick)
bench_floor = $(call bench_part,floor,$1) --out $(B)/bench/floor.json
bench_bullmq = $(call bench_part,bullmq,$1) $(TASKS:%=--tasks %) --out $(B)/bench/bullmq.json
bench_python = $(PYTHON) tests/bench/python_map.py --agent $(abspath $1) $(if $(QUICK),--quick) \
	--out $(B)/bench/python.json
bench_queued = $(call bench_part,queued,$1) $(RUNS:%=--runs %)

.PHONY: bench-edit bench-floor bench-bullmq bench-queued bench-limits bench-payloads bench-pipelines
bench-floor: $(MEASURED) $(B)/bench/submit $(B)/bench/floor $(B)/bench/echo
	$(call bench_floor,$<)

bench-bullmq: $(MEASURED) $(B)/bench/echo
	packaging/deps bench
	$(call bench_bullmq,$<)

.PHONY: bench-python
bench-python: $(MEASURED)
	packaging/deps bench
	$(call bench_python,$<)

bench-payloads: $(MEASURED)
	$(PYTHON) tests/bench/payloads.py --agent $(abspath $<) --out $(B)/bench/payloads.json \
		$(if $(QUICK),--quick)

bench-pipelines: $(MEASURED) $(B)/bench/echo
	$(call bench_part,pipelines,$<) $(BESIDE:%=--beside %) --out $(B)/bench/pipelines.json

bench-edit: $(MEASURED)
	$(PYTHON) tests/bench/edit.py $(abspath $<) $(if $(QUICK),--quick)

bench-limits: $(MEASURED) $(B)/bench/submit $(B)/bench/noop
	$(call bench_part,limits,$<) --out $(B)/bench/limits.json

.PHONY: bench-sharing
bench-sharing: $(MEASURED) $(B)/bench/echo $(B)/bench/stencil
	packaging/deps bench
	$(call bench_part,sharing,$<) $(if $(PARTS),--only $(PARTS)) $(if $(NODES),--nodes $(NODES)) \
		--out $(B)/bench/sharing.json

# Built as a user builds it, with the shared libgomp.
$(B)/bench/stencil: tests/bench/stencil.c
	@mkdir -p $(@D); echo "  LINK    $@"
	@gcc -O2 -Wall -Wextra -fopenmp -o $@ $<

bench-queued: $(MEASURED) $(B)/bench/submit
	$(call bench_queued,$<)

.PHONY: bench-fleet
bench-fleet: $(MEASURED) $(B)/bench/echo
	packaging/deps bench || true
	$(call bench_part,fleet,$<) $(if $(PARTS),--only '$(PARTS)') $(if $(NODES),--nodes '$(NODES)') \
		--out $(B)/bench/fleet.json $(FLEET_ARGS)

.PHONY: bench-scale
bench-scale: $(B)/agent $(B)/bench/submit
	$(call bench_part,scale,$<)
	$(call bench_queued,$<)

# A part of make bench, by itself.
.PHONY: bench-workers
bench-workers: $(B)/agent $(B)/bench/submit $(B)/bench/floor $(B)/bench/echo
	packaging/deps bench
	$(PYTHON) tests/bench/workers.py --agent $(abspath $(B)/agent) --out $(B)/bench/workers.json \
		$(if $(QUICK),--quick)
	$(call bench_floor,$<)

# A part of make bench, by itself. NOMAD and SLURM reach it through the environment.
.PHONY: bench-peers
bench-peers: $(B)/agent $(B)/bench/echo
	packaging/deps bench
	$(PYTHON) tests/bench/peers.py --agent $(abspath $(B)/agent) --out $(B)/bench/peers.json \
		$(if $(QUICK),--quick)
	$(call bench_bullmq,$<)
	$(call bench_python,$<)

# The system tests' probes inside other programs' sandboxes.
.PHONY: bench-isolation
bench-isolation: $(B)/agent $(PROBES)
	packaging/deps bench
	@mkdir -p $(B)/bench
	$(PYTHON) tests/bench/isolation.py --agent $(abspath $(B)/agent) --probes $(abspath $(B)/probes) \
		--out $(abspath $(B)/bench)/isolation.json

# A real node beside a real mosquitto; then the next time of expressions.
.PHONY: bench-triggers
bench-triggers: $(B)/agent $(B)/bench/submit $(B)/bench/cron
	packaging/deps test
	$(PYTHON) tests/bench/triggers.py --agent $(abspath $(B)/agent) --bin $(abspath $(B)/bench) \
		--out $(B)/bench/triggers.json $(if $(QUICK),--quick)
	$(B)/bench/cron $(if $(QUICK),20000)

# DATA: a directory with public traces of jobs' memory (tests/sim/README.md).
DATA ?= $(wildcard ../shared/data)
ROUTING_OBJ := $(patsubst %.c,$(B)/obj/%.o,$(wildcard tests/sim/route_sim*.c tests/sim/bench_*.c))
bench-routing: $(B)/bench/routing
	$< $(if $(QUICK),--quick) $(if $(DATA),--data $(DATA))

$(B)/bench/routing: $(ROUTING_OBJ) $(B)/libagent.a packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link $(CC_obj) $(LDFLAGS_static) -o $@ $(filter %.o,$^) $(B)/libagent.a $(LIBS)

$(B)/bench/noop: tests/bench/noop.S
	@mkdir -p $(@D); echo "  LINK    $@"
	@gcc -static -nostdlib -Wl,--build-id=none -o $@ $<

# Membership beside memberlist, which takes part where Debian's Go library can be had.
.PHONY: bench-cluster check-interop
bench-cluster: $(B)/bench/gossip
	packaging/deps interop && $(MAKE) --no-print-directory B=$(B) $(B)/bench/memberlist || true
	$(PYTHON) tests/bench/cluster.py --bin $(B)/bench --out $(B)/bench/cluster.json \
		$(if $(QUICK),--quick)

# Offline: the library is in Debian's GOPATH.
$(B)/bench/memberlist: tests/bench/memberlist/main.go
	@mkdir -p $(@D) $(B)/go/src/memberlist_peer; echo "  GO      $@"
	@cp $< $(B)/go/src/memberlist_peer/
	@GO111MODULE=off GOCACHE=$(abspath $(B))/go/cache GOPATH=$(abspath $(B))/go:/usr/share/gocode \
		go build -o $@ memberlist_peer

check-interop: $(B)/agent
	packaging/deps interop
	$(MAKE) --no-print-directory B=$(B) $(B)/bench/memberlist
	AGENT=$(abspath $(B)/agent) MEMBERLIST=$(abspath $(B)/bench/memberlist) \
		$(PYTHON) -m pytest -q $(PYTEST_ARGS) tests/wire/memberlist_mixed.py

# $(call prepare_demo,part of packaging/deps): installs, tests the environment, and builds.
prepare_demo = @packaging/deps $1 && $(MAKE) -s preflight && \
	packaging/show-progress $(words $(call objects,obj)) $(MAKE) -j$(JOBS) all && packaging/chown-build $(B)
run_demo = @$(PYTHON) -B tests/demo/$1.py --agent $(abspath $(B)/agent) $(DEMO_ARGS)

.PHONY: demo-dashboard demo-routing demo-pipeline demo-scale demo-triggers bench-short-runs
demo:
	$(call prepare_demo,demo)
	$(call run_demo,demo) $(if $(filter-out 0 no,$(KEEP)),--keep)

demo-dashboard:
	$(call prepare_demo,demo)
	$(call run_demo,demo) --keep --more-jobs

demo-routing:
	$(call prepare_demo,demo)
	$(call run_demo,payoff) --svg $(B)/routing.svg

demo-pipeline:
	$(call prepare_demo,demo-pipeline)
	$(call run_demo,pipeline)

demo-scale:
	$(call prepare_demo,demo)
	$(call run_demo,scale)

demo-triggers:
	$(call prepare_demo,demo-triggers)
	@AGENT=$(abspath $(B)/agent) $(PYTHON) tests/demo/triggers.py

demo-cluster:
	$(call prepare_demo,demo)
	@AGENT=$(abspath $(B)/agent) tests/demo/cluster.sh

bench-short-runs:
	$(call prepare_demo,bench)
	@$(MAKE) -s $(B)/demo/crypt
	$(call run_demo,routing) --crypt $(B)/demo/crypt

$(B)/demo/crypt: tests/demo/crypt.c packaging/link
	@mkdir -p $(@D); echo "  LINK    $@"
	@packaging/link gcc -O2 -static -o $@ $< -lcrypto -lzstd
