# Installation and the packages (docs/operating/installation.md). Included by the Makefile.
PREFIX  ?= /usr/local
DESTDIR ?=
# Runs a program that was just built, such as "qemu-aarch64 -L SYSROOT" in a cross build.
RUN     ?=
STRIP   ?= strip
VERSION := $(shell sed -n 's/^\#define WARREN_VERSION "\(.*\)"/\1/p' node/base/version.h)
TO       = $(DESTDIR)$(PREFIX)
UNIT_DIR ?= $(PREFIX)/lib/systemd/system
NEEDRESTART = $(DESTDIR)/etc/needrestart/conf.d/warren.conf
RABBITMQ_TOOLS := rabbitmqctl rabbitmq-diagnostics rabbitmq-queues rabbitmq-streams rabbitmq-upgrade rabbitmq-plugins

.PHONY: install uninstall deb portable rpm docs dist config-reference

# manual_page SOURCE, NAME, SECTION, SUMMARY
manual_page = awk -v name=$(2) -v section=$(3) -v summary='$(4)' -v version=$(VERSION) \
	-f deploy/man/markdown-to-man.awk $(1) >"$(TO)/share/man/man$(3)/$(2).$(3)"

# /etc/warren is created for a system-wide installation only, and a file that is there is never replaced.
install: all $(if $(filter 1,$(PGO)),pgo)
	install -Dt "$(TO)/bin" $(if $(filter 1,$(PGO)),$(PGO_B),$(B))/warren $(B)/warrenctl $(B)/warren-perf \
	  $(B)/warren-migrate $(B)/warren-import $(B)/warren-admin
	install -d "$(TO)/lib/warren/bin" "$(TO)/share/man/man5" "$(TO)/share/man/man8" "$(DESTDIR)$(UNIT_DIR)" \
	  "$(TO)/share/bash-completion/completions" "$(TO)/share/zsh/site-functions" \
	  "$(TO)/share/fish/vendor_completions.d"
	for tool in $(RABBITMQ_TOOLS); do ln -sf ../../../bin/warrenctl "$(TO)/lib/warren/bin/$$tool"; done
	ln -sf ../../../bin/warren "$(TO)/lib/warren/bin/rabbitmq-server"
	install -m644 -Dt "$(TO)/share/doc/warren" deploy/warren.conf README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md
	for folder in docs docs/*/; do install -m644 -Dt "$(TO)/share/doc/warren/$$folder" $$folder/*.* || exit; done
	install -m644 -Dt "$(TO)/share/warren/monitoring" deploy/monitoring/alerts.yml deploy/monitoring/dashboard.json
	install -m644 -t "$(TO)/share/warren" deploy/systemd/needrestart.conf
	install -m644 $(B)/console/licenses.txt "$(TO)/share/doc/warren/console-licenses.txt"
	install -m644 -D deploy/systemd/warren.sysusers "$(TO)/lib/sysusers.d/warren.conf"
	umask 022; for unit in warren.service warren-backup.service; do \
	  sed 's|@PREFIX@|$(PREFIX)|' deploy/systemd/$$unit.in >"$(DESTDIR)$(UNIT_DIR)/$$unit" || exit; done
	install -m644 -t "$(DESTDIR)$(UNIT_DIR)" deploy/systemd/warren-backup.timer
	umask 022; $(call manual_page,deploy/man/warren.md,warren,8,a message broker for RabbitMQ clients)
	umask 022; $(RUN) $(B)/warrenctl help --markdown | $(call manual_page,deploy/man/warrenctl.md -,warrenctl,8,manage a Warren cluster)
	umask 022; $(call manual_page,docs/reference/configuration.md,warren.conf,5,the configuration of a Warren node)
	umask 022; $(RUN) $(B)/warrenctl completion bash >"$(TO)/share/bash-completion/completions/warrenctl"
	umask 022; $(RUN) $(B)/warrenctl completion zsh >"$(TO)/share/zsh/site-functions/_warrenctl"
	umask 022; $(RUN) $(B)/warrenctl completion fish >"$(TO)/share/fish/vendor_completions.d/warrenctl.fish"
ifneq ($(filter /usr /usr/local,$(PREFIX)),)
	if [ -n "$(DESTDIR)" ] || [ -w /etc ]; then \
	  install -d "$(DESTDIR)/etc/warren/conf.d" && \
	  { [ -e "$(NEEDRESTART)" ] || install -m644 -D deploy/systemd/needrestart.conf "$(NEEDRESTART)"; } && \
	  { [ -e "$(DESTDIR)/etc/warren/warren.conf" ] || install -m644 deploy/warren.conf "$(DESTDIR)/etc/warren"; }; \
	fi
endif

# Leaves the configuration and the data.
uninstall:
	rm -f "$(TO)/bin/warren" "$(TO)/bin/warrenctl" "$(TO)/bin/warren-perf" "$(TO)/bin/warren-migrate" \
	  "$(TO)/bin/warren-import" "$(TO)/bin/warren-admin" "$(TO)/lib/sysusers.d/warren.conf" \
	  "$(DESTDIR)$(UNIT_DIR)/warren.service" "$(TO)/share/man/man8/warren.8" "$(TO)/share/man/man8/warrenctl.8" \
	  "$(DESTDIR)$(UNIT_DIR)/warren-backup.service" "$(DESTDIR)$(UNIT_DIR)/warren-backup.timer" \
	  "$(TO)/share/man/man5/warren.conf.5" "$(TO)/share/bash-completion/completions/warrenctl" \
	  "$(TO)/share/zsh/site-functions/_warrenctl" "$(TO)/share/fish/vendor_completions.d/warrenctl.fish"
	rm -rf "$(TO)/lib/warren" "$(TO)/share/warren" "$(TO)/share/doc/warren"
ifneq ($(filter /usr /usr/local,$(PREFIX)),)
	[ ! -w "$(NEEDRESTART)" ] || rm "$(NEEDRESTART)"
endif

# stage FOLDER, TOOLS: gets a package's tools, and begins the command that installs its files.
stage = command -v dpkg-query >/dev/null || { echo "make $@ needs Debian or Ubuntu" >&2; exit 1; }; \
	$(DEPENDENCIES) install $(2) && rm -rf $(B)/$@ && \
	MAKEFLAGS= $(MAKE) -s --no-print-directory -o all -o pgo install B=$(B) RUN=$(call quote,$(RUN)) DESTDIR=$(B)/$(1) \
	PGO=$$([ "$(PGO)" != 0 ] && [ -e $(PGO_B)/warren ] && echo 1)

# The packages get the profile-guided server. Where that cannot be built they get the plain one, unless PGO is 1.
.PHONY: packaged-server
packaged-server: all $(if $(filter 1,$(PGO)),pgo)
ifeq ($(PGO),)
	@$(MAKE) --no-print-directory -o all pgo || { rm -f $(PGO_B)/warren; \
	  echo "Warning: the packages get the plain server, which is slower. PGO=0 skips this attempt." >&2; }
endif

deb: packaged-server
	@$(call stage,deb/debian/warren,deb) PREFIX=/usr UNIT_DIR=/lib/systemd/system
	@STRIP=$(STRIP) deploy/debian/build-package $(B) $(VERSION)
portable: packaged-server
	@$(call stage,portable,portable) PREFIX=/usr/local UNIT_DIR=/usr/local/lib/systemd/system
	@STRIP=$(STRIP) deploy/portable/build-archive $(B) $(VERSION)
rpm: packaged-server
	@$(call stage,rpm,portable rpm) PREFIX=/usr UNIT_DIR=/usr/lib/systemd/system
	@STRIP=$(STRIP) deploy/rpm/build-package $(B) $(VERSION)

# The manual as a site, which opens from disk: $(B)/site/index.html.
docs:
	@$(DEPENDENCIES) install docs
	@tests/install-deps --docs
	@deploy/site/build.py $(B)/site

# The files of a release (docs/reference/releases.md).
# ENGINE itself gets no default, because it is also an option of `make sim`.
CONTAINER_ENGINE = $(or $(ENGINE),docker)
IMAGE ?= warren
IMAGE_FLAGS ?=
dist:
	@deploy/make-dist check $(ENGINE)
	@$(DEPENDENCIES) install deb portable rpm docs
	@tests/install-deps --docs
	@$(MAKE) --no-print-directory deb portable rpm docs
	@deploy/make-dist write $(CONTAINER_ENGINE) $(B) $(VERSION) $(IMAGE) $(IMAGE_FLAGS)

# Rewrites the generated end of docs/reference/configuration.md.
config-reference: $(B)/warren
	@{ sed '/^<!-- Generated/q' docs/reference/configuration.md && $(B)/warren --config-reference; } \
	  >$(B)/configuration.md
	@mv $(B)/configuration.md docs/reference/configuration.md
