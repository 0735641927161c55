# The load tool. Included by the Makefile.
PERF_ARCHIVES := $(addprefix $(B)/lib/,node-tools-perf.a proto-amqp09.a proto-amqp10.a proto-stream.a proto-stomp.a proto-mqtt.a node-net.a node-base.a)
programs: $(B)/warren-perf
$(B)/warren-perf: $(B)/obj/node/tools/perf/main.o $(B)/obj/node/link/uri.o $(PERF_ARCHIVES)
	$(call say,linking $@)
	$(Q)$(CC) $(LDFLAGS_ALL) -o $@ $(filter %.o,$^) -Wl,--start-group $(PERF_ARCHIVES) -Wl,--end-group -Wl,--as-needed $(LIBS_ALL)
