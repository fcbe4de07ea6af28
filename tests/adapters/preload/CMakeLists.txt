# Real programs with one process per connection, from Debian's archive. Exit status 77: skipped, it says why.
if(NOT SLOTSHARE_SANITIZE)
    add_test(NAME preload COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/run --build ${PROJECT_BINARY_DIR})
    slotshare_label(servers preload)

    add_library(complaints MODULE complaints.c)
    target_link_libraries(complaints PRIVATE slotshare_options)
    set_target_properties(complaints PROPERTIES PREFIX "" LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
else() # other programs cannot load a sanitized library
    set(except test_preload.py)
endif()

slotshare_test(test_tools_names names_test.c ${PROJECT_SOURCE_DIR}/tools/adapters/lib/dns_cache.c LIBS resolv)
slotshare_label(tools test_tools_names)
slotshare_label(quick test_tools_names)
slotshare_find_tests(AS tools EXCEPT ${except})
