# Bundles the web console, which console.c then includes in the program. Included by the Makefile.
CONSOLE_SOURCES   := $(shell find node/console/web -type f 2>/dev/null)
CONSOLE_FILES     := $(addprefix $(B)/console/,index.html console.js console.css icon.svg licenses.txt)

# Debian keeps the licence of a library with its package's documentation, and npm with the library.
console_license = $(firstword $(wildcard $(NODE_MODULES)/$(1)/LICENSE*) /usr/share/doc/node-$(1)/copyright)

# The name and label of each figure of a queue, as JSON.
QUEUE_FIGURES := echo "[$$($(CC) -E -P -x c -D'SHOWN(column,figures,label,...)=[\#column,label],' node/queue/figures.def | \
	tr -d '\n' | sed 's/, *$$//')]"

# esbuild.json keeps esbuild from following the paths in tsconfig.json, which lead to type declarations.
$(B)/console/console.js: $(CONSOLE_SOURCES) node/queue/figures.def $(CONSOLE_LIBRARIES:%=$(NODE_MODULES)/%/package.json)
	$(Q)NODE_PATH=$(NODE_MODULES) $(ESBUILD) node/console/web/main.jsx --outfile=$@ --bundle --minify --target=es2020 \
	  --jsx=automatic --tsconfig=node/console/esbuild.json --define:process.env.NODE_ENV='"production"' \
	  --define:QUEUE_FIGURES="$$($(QUEUE_FIGURES))" --log-level=warning
$(B)/console/console.css: $(CONSOLE_SOURCES)
	$(Q)$(ESBUILD) node/console/web/style/console.css --outfile=$@ --bundle --minify --log-level=warning
$(B)/console/index.html $(B)/console/icon.svg: $(B)/console/%: node/console/web/%
	$(Q)install -Dm644 $< $@
$(B)/console/licenses.txt: $(foreach l,$(CONSOLE_LIBRARIES),$(call console_license,$(l)))
	@mkdir -p $(@D)
	@{ $(foreach l,$(CONSOLE_LIBRARIES),printf '==== %s ====\n\n' $(l) && cat $(call console_license,$(l)) && echo &&) \
	  true; } >$@
$(B)/console/%.gz: $(B)/console/%
	$(Q)gzip -9n <$< >$@

$(B)/obj/node/console/console.o: $(CONSOLE_FILES) $(CONSOLE_FILES:=.gz)
$(B)/obj/node/console/console.o: CFLAGS_ALL += -DCONSOLE_DIR='"$(B)/console"' \
	-DCONSOLE_DIGEST="\"$$(cat $(CONSOLE_FILES) | sha256sum | cut -c-16)\""
