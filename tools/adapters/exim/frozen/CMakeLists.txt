# Only configurations from before 0.4.0 need these: see README.md.
add_library(slotshare_exim MODULE dlfunc.c attach.c attempt_state.c boxes.c refusals.c replies.c slots.c waits.c)
target_link_libraries(slotshare_exim PRIVATE slotshare_adapters)
set_target_properties(slotshare_exim PROPERTIES PREFIX "" OUTPUT_NAME slotshare-exim
    INSTALL_RPATH "$ORIGIN/..")
# In its own folder, because programs do not link with it.
install(TARGETS slotshare_exim LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR}/slotshare)
install(PROGRAMS exim-list-expired DESTINATION libexec/slotshare)
install(PROGRAMS exim-start-service DESTINATION libexec/slotshare)
# The earlier names of slotshare.main. Operators copy them, and an upgrade replaces files one by one, so they contain it.
file(READ ${PROJECT_SOURCE_DIR}/tools/adapters/exim/conf/slotshare.main adapter)
configure_file(slotshare-light.main.in ../slotshare-light.main @ONLY)
string(REGEX REPLACE "\\.ifdef SLOTSHARE_(WAIT_S|BURST_S|QUEUE|ELSE_HOLD)\n[^\n]*\n\\.endif\n" "" adapter "${adapter}")
configure_file(slotshare-heavy.main.in ../slotshare-heavy.main @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/../slotshare-light.main ${CMAKE_CURRENT_BINARY_DIR}/../slotshare-heavy.main
    DESTINATION ${CMAKE_INSTALL_DATADIR}/slotshare/exim)
