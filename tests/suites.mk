# ---- tests -------------------------------------------------------------------------------------------------
# A unit test binary: the archives its "// links:" line names, and Check.
links_of = $(foreach d,$(shell sed -n 's|^// links: *||p' $(1) | head -1),$(B)/lib/$(subst /,-,$(d)).a)
.SECONDEXPANSION:
.PRECIOUS: $(B)/obj/%.o
$(B)/obj/tests/unit/%.o: WARN += -Wno-unused-parameter
$(B)/tests/unit/%: $(B)/obj/tests/unit/%.o $$(call links_of,tests/unit/$$*.c) | $(PB_H)
	@mkdir -p $(@D)
	$(CC) $(LDFLAGS_ALL) -o $@ $< -Wl,--start-group $(filter %.a,$^) -Wl,--end-group $(LIBS_ALL) $(CHECK_LIBS)

unit-programs: $(UNIT_BIN)
unit: test-deps
	@$(MAKE) --no-print-directory -j$$(nproc) B=$(B) SAN=$(SAN) unit-programs
	@tests/run --build $(B) unit

# All tests. Ends with `N passed, N failed, N skipped`.
test: test-deps
	@$(MAKE) --no-print-directory -j$$(nproc) B=$(B) SAN=$(SAN) programs unit-programs test-programs
	@tests/run --build $(B)

asan:
	@$(MAKE) --no-print-directory B=build/asan SAN=address,undefined OPT="-O1 -g" sanitized
tsan:
	@$(MAKE) --no-print-directory B=build/tsan SAN=thread OPT="-O1 -g" sanitized
sanitized: test-deps
	@$(MAKE) --no-print-directory -j$$(nproc) B=$(B) SAN=$(SAN) OPT="$(OPT)" programs unit-programs test-programs
	@tests/run --build $(B)

# House rules that need no compiler: includes, the injected world, licences, READMEs.
tidy:
	@tests/tidy/test_tidy

# ---- what the tests need ---------------------------------------------------------------------------------------
.PHONY: test-deps lint lint-flags
test-deps: deps
	@tests/install-deps

# ---- lint ------------------------------------------------------------------------------------------------------
lint: test-deps
	@tests/tidy/lint --build $(B)
format:
	@tests/tidy/lint --fix
lint-flags: $(PB_H)
	@echo -std=gnu17 -I. -I$(B)/gen $(PKG_CFLAGS) -D_GNU_SOURCE $(CFLAGS)
