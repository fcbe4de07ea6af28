# slotshare-watcher: holds the slots of Postfix's connections. Only Postfix starts it.
file(GLOB_RECURSE sources CONFIGURE_DEPENDS *.c)
add_executable(slotshare_watcher ${sources})
target_link_libraries(slotshare_watcher PRIVATE slotshare_tools)
# The folder does not depend on the system, because `slotshare postfix` finds it beside its own.
file(RELATIVE_PATH to_lib ${CMAKE_INSTALL_PREFIX}/libexec/slotshare ${CMAKE_INSTALL_FULL_LIBDIR})
set_target_properties(slotshare_watcher PROPERTIES OUTPUT_NAME slotshare-watcher
    RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/libexec/slotshare INSTALL_RPATH "$ORIGIN/${to_lib}")
install(TARGETS slotshare_watcher RUNTIME DESTINATION libexec/slotshare)
