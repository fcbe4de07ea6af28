# Only configurations from before 0.4.0 need these: see README.md.
add_library(slotshare_exim MODULE dlfunc.c attach.c refusals.c slots.c)
target_link_libraries(slotshare_exim PRIVATE slotshare_adapters)
set_target_properties(slotshare_exim PROPERTIES PREFIX "" OUTPUT_NAME slotshare-exim
    INSTALL_RPATH "$ORIGIN/..")
# In its own folder, because programs do not link with it.
install(TARGETS slotshare_exim LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR}/slotshare)
install(PROGRAMS exim-list-expired DESTINATION libexec/slotshare)
