# Included by the Makefile.
programs: $(B)/warren-import
$(B)/warren-import: $(B)/obj/node/tools/import/main.o $(ARCHIVES) $(B)/lib/gen.a
	$(call say,linking $@)
	$(Q)$(CC) $(LDFLAGS_ALL) -o $@ $< -Wl,--start-group $(ARCHIVES) $(B)/lib/gen.a -Wl,--end-group $(LIBS_ALL)
