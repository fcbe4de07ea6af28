# tests/limiter/net/run: real bridges over real networks with faults. These are its helpers, and its short
# form. With a sanitizer, its figures would be meaningless.
if(SLOTSHARE_SANITIZE)
    return()
endif()

function(net_helper name)
    add_executable(${name} ${ARGN})
    target_link_libraries(${name} PRIVATE slotshare_options)
    set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
endfunction()
net_helper(net_worker worker.c history.c)
target_link_libraries(net_worker PRIVATE slotshare)
net_helper(net_check check.c history.c)
net_helper(net_relay relay.c history.c)
net_helper(net_ping ping.c history.c)
target_link_libraries(net_ping PRIVATE slotshare_dep::nng)

add_test(NAME net_short COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/run --short)
set_tests_properties(net_short PROPERTIES TIMEOUT 900 SKIP_RETURN_CODE 77
                     ENVIRONMENT "SLOTSHARE_BUILD=${PROJECT_BINARY_DIR}")
slotshare_find_tests()
slotshare_label(quick net_check)
slotshare_long(20 net_short)
