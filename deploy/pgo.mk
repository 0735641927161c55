# The profile-guided server, $(B)/pgo/warren (docs/reference/releases.md). Included by the Makefile.
#
# The folders that a message passes are compiled twice more: with counters, and then by what deploy/pgo-train has
# counted, with link-time optimisation. All other code comes from the plain build, and no test program links these objects.
PGO_B := $(B)/pgo
PGO_PATTERNS := consensus% proto% node/base node/net node/server node/connection node/protocol/% node/session \
	node/message node/broker node/broker/routing node/queue% node/carrier node/quota node/spill
PGO_DIRS := $(filter $(PGO_PATTERNS),$(DIRS))
PGO_SRCS := $(foreach d,$(PGO_DIRS),$(filter-out %/main.c,$(wildcard $(d)/*.c)))
PGO_PLAIN := $(filter-out $(foreach d,$(PGO_DIRS),$(B)/lib/$(subst /,-,$(d)).a),$(ARCHIVES)) $(B)/lib/gen.a
PGO_COUNT := -fprofile-generate -fprofile-update=prefer-atomic
# Code that the training does not reach is optimised as usual. Some threads still count while a node writes its profile.
PGO_USE := -fprofile-use -fprofile-partial-training -fprofile-correction -flto=auto

# Empty, 0 or 1: whether `make install` and the packages use this server (install.mk).
PGO ?=
ifneq ($(filter-out 0 1,$(PGO)),)
$(error PGO must be 0 or 1)
endif

.PHONY: pgo
pgo: all
	@[ -z $(call quote,$(RUN)$(SAN)) ] || { echo "A cross build or a sanitized one cannot be profile-guided." >&2; exit 1; }
	@mkdir -p $(PGO_B); rm -f $(PGO_B)/probe*; echo 'int main(void) { return 0; }' | \
	  $(CC) $(CFLAGS_ALL) -Werror $(PGO_COUNT) -fprofile-partial-training -flto=auto $(LDFLAGS_ALL) \
	  -x c -o $(PGO_B)/probe - && \
	  $(PGO_B)/probe || { echo "A profile-guided build needs GCC 16 or later, for this machine." >&2; exit 1; }
	@$(MAKE) --no-print-directory $(PARALLEL) B=$(B) $(PGO_B)/warren
	@ln -sfrt $(PGO_B) $(addprefix $(B)/warren,ctl -admin -import -migrate -perf)

# GCC names a profile, and the static functions in it, after the object file. So both passes write to the same path.
pgo_compile = mkdir -p $(@D) $(dir $(PGO_B)/profile/$*) && \
	$(CC) $(CFLAGS_ALL) $(1) -c -o $(PGO_B)/profile/$*.o $< && mv $(PGO_B)/profile/$*.o $@
pgo_link = $(CC) $(1) $(LDFLAGS_ALL) -o $@ $(filter %.o,$^) -Wl,--start-group $(PGO_PLAIN) -Wl,--end-group $(LIBS_ALL)

# The plain object stands for the headers that its source includes.
$(PGO_B)/counting/%.o: %.c $(B)/obj/%.o
	$(Q)$(call pgo_compile,$(PGO_COUNT))
# The server ends with _exit(), which would not write the profile.
$(PGO_B)/counting/main.o: node/server/main.c $(B)/obj/node/server/main.o
	@mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) -D_exit=exit -c -o $@ $<
$(PGO_B)/counting/warren: $(PGO_B)/counting/main.o $(PGO_SRCS:%.c=$(PGO_B)/counting/%.o) $(PGO_PLAIN)
	$(Q)$(call pgo_link,$(PGO_COUNT))

$(PGO_B)/trained: $(PGO_B)/counting/warren deploy/pgo-train | $(B)/warrenctl $(B)/warren-perf
	$(call say,training the server)
	@find $(PGO_B)/profile -name '*.gcda' -delete
	$(Q)deploy/pgo-train $< $(B)
	@touch $@

$(PGO_B)/guided/%.o: %.c $(PGO_B)/trained
	$(Q)$(call pgo_compile,$(PGO_USE))
# The link gets no WARN. Its false warnings about uninitialised variables would come and go with each profile.
$(PGO_B)/warren: $(B)/obj/node/server/main.o $(PGO_SRCS:%.c=$(PGO_B)/guided/%.o) $(PGO_PLAIN)
	$(call say,linking $@)
	$(Q)$(call pgo_link,$(OPT) $(HARDEN) $(PGO_USE))
