# slotshare-gate: each outgoing SMTP connection of the host needs a slot.
file(GLOB_RECURSE sources CONFIGURE_DEPENDS *.c)
slotshare_program(slotshare_gate slotshare-gate ${sources} ${PROJECT_SOURCE_DIR}/tools/adapters/lib/dns_cache.c
                  LIBS slotshare_service slotshare_conf slotshare_dep::mnl resolv)
target_compile_definitions(slotshare_gate PRIVATE DNS_CACHE_ROWS=4096)
configure_file(slotshare-gate.service.in slotshare-gate.service @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/slotshare-gate.service DESTINATION lib/systemd/system)
describe_adapter(gate adapter.json)
