# The shim for Postfix's smtp(8). It does not use libslotshare: slotshare-watcher holds the slots.
file(GLOB sources CONFIGURE_DEPENDS *.c)
add_library(slotshare_postfix MODULE ${sources} ${PROJECT_SOURCE_DIR}/tools/adapters/lib/dns_cache.c)
target_link_libraries(slotshare_postfix PRIVATE slotshare_postfix_lib resolv ${CMAKE_DL_LIBS})
target_include_directories(slotshare_postfix PRIVATE
                           $<TARGET_PROPERTY:slotshare::slotshare,INTERFACE_INCLUDE_DIRECTORIES>)
file(RELATIVE_PATH to_watcher ${CMAKE_INSTALL_FULL_LIBDIR} ${CMAKE_INSTALL_PREFIX}/libexec/slotshare/slotshare-watcher)
target_compile_definitions(slotshare_postfix PRIVATE LIBDIR_TO_WATCHER="${to_watcher}")
target_link_options(slotshare_postfix PRIVATE LINKER:--version-script=${CMAKE_CURRENT_SOURCE_DIR}/shim.map)
set_target_properties(slotshare_postfix PROPERTIES PREFIX "" OUTPUT_NAME libslotshare-postfix
    LINK_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/shim.map)
# In the loader's default path, so that its name is enough.
install(TARGETS slotshare_postfix LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR})
