# slotshare-watcher: holds the slots of Postfix's connections. Only Postfix starts it.
file(GLOB_RECURSE sources CONFIGURE_DEPENDS *.c)
list(FILTER sources EXCLUDE REGEX "/main\\.c$")
add_library(slotshare_watcher_parts STATIC ${sources}) # also for tests/adapters/postfix/watcher
target_link_libraries(slotshare_watcher_parts PUBLIC slotshare_service slotshare_postfix_lib)
file(RELATIVE_PATH to_bin ${CMAKE_INSTALL_PREFIX}/libexec/slotshare ${CMAKE_INSTALL_FULL_BINDIR})
set_source_files_properties(part_size.c PROPERTIES COMPILE_DEFINITIONS TO_BINDIR="${to_bin}")
add_executable(slotshare_watcher main.c)
target_link_libraries(slotshare_watcher PRIVATE slotshare_watcher_parts)
# The folder does not depend on the system, because `slotshare postfix` finds it beside its own.
file(RELATIVE_PATH to_lib ${CMAKE_INSTALL_PREFIX}/libexec/slotshare ${CMAKE_INSTALL_FULL_LIBDIR})
set_target_properties(slotshare_watcher PROPERTIES OUTPUT_NAME slotshare-watcher
    RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/libexec/slotshare INSTALL_RPATH "$ORIGIN/${to_lib}")
install(TARGETS slotshare_watcher RUNTIME DESTINATION libexec/slotshare)
