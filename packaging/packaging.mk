# Installation, packages and releases. The Makefile includes this file.
#
#   make install [DESTDIR=] [PREFIX=]
#   make preflight                     says why no node can run here, without building the agent
#   make deb                           build/agent_VERSION_ARCH.deb
#   make wheel                         build/agentjobs-VERSION-py3-none-any.whl, also in a release
#   make release [ARCHES=amd64]        build/release: binaries, packages, images, SBOMs and checksums
#                                      for amd64 and arm64; DIRTY=1 accepts uncommitted changes
#   make previous                      the release before: build/previous/agent (packaging/previous)
#   make older                         the releases before that: build/older/VERSION/agent (packaging/older)

PREFIX ?= /usr/local

# Can a node run here? The program has the test of `agent serve`, and is built in a few seconds.
.PHONY: preflight
preflight: $(B)/preflight
	@$< $$(sed -n 's/^#uid_base = //p' agent.conf.example)
$(B)/preflight: packaging/preflight.c $(addprefix common/,sys/sys_environment.c sys/sys_file.c \
		sys/sys_fd.c err.c str.c insist.c)
	@mkdir -p $(@D); $(CC) $(LANGUAGE) -I. -ffunction-sections -Wl,--gc-sections -o $@ $^

SYSCONFDIR ?= /etc
SHELLS := bash zsh fish
DOCS := $(B)/doc/agent.8 $(B)/doc/agent.conf.5 $(B)/doc/job.schema.json $(SHELLS:%=$(B)/doc/agent.%)

.PHONY: install deb
install: $(B)/agent $(DOCS)
	@packaging/install-settings packaging/agent.conf $(DESTDIR)$(SYSCONFDIR)/agent/agent.conf \
		$(DESTDIR)/var/lib/agent $(DESTDIR)$(PREFIX)/bin/agent
	@test -n "$(DESTDIR)" || packaging/admit-user $(SYSCONFDIR)/agent/agent.conf
	install -D -m 755 $(B)/agent $(DESTDIR)$(PREFIX)/bin/agent
	install -D -m 644 $(B)/doc/agent.8 $(DESTDIR)$(PREFIX)/share/man/man8/agent.8
	install -D -m 644 $(B)/doc/agent.conf.5 $(DESTDIR)$(PREFIX)/share/man/man5/agent.conf.5
	install -D -m 644 $(B)/doc/agent.bash \
		$(DESTDIR)$(PREFIX)/share/bash-completion/completions/agent
	install -D -m 644 $(B)/doc/agent.zsh $(DESTDIR)$(PREFIX)/share/zsh/vendor-completions/_agent
	install -D -m 644 $(B)/doc/agent.fish \
		$(DESTDIR)$(PREFIX)/share/fish/vendor_completions.d/agent.fish
	install -D -m 644 $(B)/doc/job.schema.json $(DESTDIR)$(PREFIX)/share/agent/job.schema.json
	packaging/gen-docs $(DESTDIR)$(PREFIX)/share/doc/agent
	@mkdir -p $(DESTDIR)$(PREFIX)/lib/systemd/system
	sed 's,@PREFIX@,$(PREFIX),' packaging/agent.service.in \
		> $(DESTDIR)$(PREFIX)/lib/systemd/system/agent.service
	install -m 644 packaging/agent-shutdown.service $(DESTDIR)$(PREFIX)/lib/systemd/system
	test -e $(DESTDIR)$(SYSCONFDIR)/agent/conf.d || install -d $(DESTDIR)$(SYSCONFDIR)/agent/conf.d
	@# The part of a node that meets the network runs as this user. Packages make their own.
	@test -n "$(DESTDIR)" || test "$$(id -u)" -ne 0 || id -u agent >/dev/null 2>&1 || \
		useradd --system --user-group --no-create-home --home-dir /nonexistent \
			--shell /usr/sbin/nologin agent

# The binary prints its own manual: the same text as --help and agent.conf.example.
# A cross build cannot run its own binary, so it asks one that is built for this machine.
ifdef CROSS
NATIVE := $(if $(filter %/$(ARCH),$(B)),$(B:%/$(ARCH)=%),$(B)/$(BUILDER))
$(NATIVE)/agent: FORCE
	@$(MAKE) --no-print-directory ARCH=$(BUILDER) B=$(NATIVE) CC=$(HOSTCC) all
else
NATIVE := $(B)
endif
$(B)/doc/agent.8: $(NATIVE)/agent
	@mkdir -p $(@D); $< help --man > $@
$(B)/doc/agent.conf.5: $(NATIVE)/agent
	@mkdir -p $(@D); $< help --man-conf > $@
$(B)/doc/job.schema.json: $(NATIVE)/agent
	@mkdir -p $(@D); $< help --job-schema > $@
$(SHELLS:%=$(B)/doc/agent.%): $(B)/doc/agent.%: $(NATIVE)/agent
	@mkdir -p $(@D); $< completion $* > $@

LINKED = --map $(B)/agent.map --zoneinfo $(ZONEINFO) $(if $(CROSS),--sysroot $(SYSROOT))
deb: $(B)/agent
	@linked=$$($(PYTHON) packaging/gen-sbom --built-using $(LINKED)) || \
		echo "warning: the package will not name the libraries that it has linked" >&2; \
		MAKE='$(MAKE)' packaging/make-deb $(B) $(VERSION) $(ARCH) "$$linked"

ARCHES ?= amd64 arm64
RELEASE ?= $(B)/release
.PHONY: release release-files
release:
	@MAKE='$(MAKE)' DIRTY='$(DIRTY)' packaging/make-release $(B) $(RELEASE) $(ARCHES)

# make-release asks for this once for each architecture: it puts that one's files into STAGE.
release-files: deb
	@set -e; deb=$$(echo $(B)/agent_*_$(ARCH).deb); name=$(STAGE)/$$(basename $$deb .deb); \
		install -m 644 $$deb $$name.deb; install -m 755 $(B)/agent $$name; \
		packaging/make-image $$name $(ARCH) $$(basename $$deb | cut -d_ -f2) $$name.oci.tar; \
		$(PYTHON) packaging/gen-sbom --binary $$name --deb $$deb $(LINKED) > $$name.spdx.json

# The release whose nodes may be in the same cluster. Without its commit the tests say so and skip.
.PHONY: previous previous-if-known older older-if-known
previous:
	@packaging/make-previous $(B)

older older-if-known:
	@for version in $$(awk '/^[0-9]/ { print $$1 }' packaging/older); do \
		packaging/make-previous $(B) $$version $(if $(filter %-if-known,$@),|| [ $$? -eq 3 ]) || exit; done

previous-if-known:
	@packaging/make-previous $(B) || [ $$? -eq 3 ]

.PHONY: wheel
wheel:
	@mkdir -p $(B); $(PYTHON) packaging/python/build_backend.py $(B)
