# Real programs with one process per connection, from Debian's archive. Exit status 77: skipped, it says why.
if(NOT SLOTSHARE_SANITIZE)
    add_test(NAME preload COMMAND ${slotshare_python} -B ${CMAKE_CURRENT_SOURCE_DIR}/run --build ${PROJECT_BINARY_DIR})
    slotshare_label(servers preload)
endif()
slotshare_find_tests()
