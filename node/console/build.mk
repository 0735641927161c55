# Bundles the web console, which console.c then includes in the program. Included by the Makefile.
CONSOLE_SOURCES   := $(shell find node/console/web -type f 2>/dev/null)
CONSOLE_FILES     := $(addprefix $(B)/console/,index.html console.js console.css icon.svg licenses.txt)
CONSOLE_LIBRARIES := react react-dom scheduler chart.js

# The bundler and the libraries are those that ESBUILD and NODE_MODULES name, or else the system's if their
# versions suit, or else those that package.json pins.
NPM_FETCHED := $(B)/npm/fetched
system_lacks = $(shell deploy/dependencies check $(1) 2>/dev/null || echo $(1))
CONSOLE_LACKS := $(strip $(if $(ESBUILD),,$(call system_lacks,bundler)) $(if $(NODE_MODULES),,$(call system_lacks,modules)))
CONSOLE_NEEDS := $(if $(wildcard $(NPM_FETCHED)),,$(CONSOLE_LACKS))
# The native program runs whatever the version of Node.js. An old npm fetches those of all processors.
NPM_ESBUILD = $(B)/npm/node_modules/@esbuild/linux-$$(node -p process.arch)/bin/esbuild
ESBUILD ?= $(if $(filter bundler,$(CONSOLE_LACKS)),$(NPM_ESBUILD),esbuild)
NODE_MODULES ?= $(if $(filter modules,$(CONSOLE_LACKS)),$(B)/npm/node_modules,/usr/share/nodejs)
CONSOLE_TOOLS := $(if $(CONSOLE_LACKS),$(NPM_FETCHED)) $(wildcard $(CONSOLE_LIBRARIES:%=$(NODE_MODULES)/%/package.json))

$(NPM_FETCHED): node/console/package.json node/console/package-lock.json
	$(call say,fetching the console's tools with npm)
	@deploy/dependencies check npm && install -m644 -Dt $(@D) $^
	$(Q)cd $(@D) && npm ci --ignore-scripts --include=optional --no-audit --no-fund --loglevel=error >/dev/null
	@touch $@

# Debian keeps the licence of a library with its package's documentation, and npm with the library.
console_license = { cat $(NODE_MODULES)/$(1)/LICENSE* 2>/dev/null || cat /usr/share/doc/node-$(1)/copyright; }

# The name and label of each figure of a queue, as JSON.
QUEUE_FIGURES := echo "[$$($(CC) -w -E -P -x c -D'SHOWN(column,figures,label,...)=[\#column,label],' node/queue/figures.def | \
	tr -d '\n' | sed 's/, *$$//')]"

# esbuild.json keeps esbuild from following the paths in tsconfig.json, which lead to type declarations.
$(B)/console/console.js: $(CONSOLE_SOURCES) node/queue/figures.def $(CONSOLE_TOOLS)
	@ESBUILD="$(ESBUILD)" NODE_MODULES=$(NODE_MODULES) deploy/dependencies check bundler modules
	$(Q)NODE_PATH=$(NODE_MODULES) $(ESBUILD) node/console/web/main.jsx --outfile=$@ --bundle --minify --target=es2020 \
	  --jsx=automatic --tsconfig=node/console/esbuild.json --define:process.env.NODE_ENV='"production"' \
	  --define:QUEUE_FIGURES="$$($(QUEUE_FIGURES))" --log-level=warning
$(B)/console/console.css: $(CONSOLE_SOURCES) $(CONSOLE_TOOLS)
	$(Q)$(ESBUILD) node/console/web/style/console.css --outfile=$@ --bundle --minify --log-level=warning
$(B)/console/index.html $(B)/console/icon.svg: $(B)/console/%: node/console/web/%
	$(Q)install -Dm644 $< $@
$(B)/console/licenses.txt: $(CONSOLE_TOOLS)
	@mkdir -p $(@D)
	@{ $(foreach l,$(CONSOLE_LIBRARIES),printf '==== %s ====\n\n' $(l) && $(call console_license,$(l)) && echo &&) \
	  true; } >$@
$(B)/console/%.gz: $(B)/console/%
	$(Q)gzip -9n <$< >$@

$(B)/obj/node/console/console.o: $(CONSOLE_FILES) $(CONSOLE_FILES:=.gz)
$(B)/obj/node/console/console.o: CFLAGS_ALL += -DCONSOLE_DIR='"$(B)/console"' \
	-DCONSOLE_DIGEST="\"$$(cat $(CONSOLE_FILES) | sha256sum | cut -c-16)\""
