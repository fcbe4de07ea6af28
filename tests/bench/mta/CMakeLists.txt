# The short form of the day. Other programs cannot load a sanitized library.
if(NOT SLOTSHARE_SANITIZE)
    add_test(NAME mta_day COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/day --short --build ${PROJECT_BINARY_DIR})
    slotshare_label(servers mta_day)
endif()
slotshare_find_tests()
