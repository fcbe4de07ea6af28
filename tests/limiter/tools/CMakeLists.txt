# slotshare and shmstat, end to end.
# A segment of a cluster without the network: what a bridge would store.
# And a segment with wrong counts.
foreach(name cluster_segment miscount)
    add_executable(${name} ${name}.c)
    target_link_libraries(${name} PRIVATE slotshare_shm)
    set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
endforeach()

slotshare_test(test_tools_connections connections_test.c LIBS slotshare_monitor slotshare_shm)
target_link_options(test_tools_connections PRIVATE LINKER:--wrap=socket LINKER:--wrap=recv)

slotshare_test(test_tools_receiver_health receiver_health_test.c LIBS slotshare_monitor slotshare_shm)
target_link_options(test_tools_receiver_health PRIVATE LINKER:--wrap=clock_boot)
if(NOT SLOTSHARE_SANITIZE)
    slotshare_mutants(alarm_copies shm/monitor/mail/receiver_health.c shm/monitor/mail/cut_off.c)
    target_link_libraries(alarm_copies PUBLIC slotshare_monitor)
    add_executable(alarm_mutants receiver_health_test.c)
    target_link_libraries(alarm_mutants PRIVATE alarm_copies slotshare_monitor slotshare_shm test_run)
    target_link_options(alarm_mutants PRIVATE LINKER:--wrap=clock_boot)
    set_target_properties(alarm_mutants PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    slotshare_mutant_programs(alarm_mutants)
    add_test(NAME alarm_mutants COMMAND ${slotshare_python} ${PROJECT_SOURCE_DIR}/tests/kit/c/catch_mutants.py
                                        ${CMAKE_CURRENT_SOURCE_DIR}/mutants.diff $<TARGET_FILE:alarm_mutants>)
    slotshare_label(mutants alarm_mutants)
endif()

slotshare_test(test_tools_meter meter_test.c LIBS slotshare_tools)

slotshare_test(test_tools_periodic periodic_test.c LIBS slotshare_monitor slotshare_shm)
target_link_options(test_tools_periodic PRIVATE LINKER:--wrap=clock_gettime)

if(NOT SLOTSHARE_ADAPTERS) # run only the classes that start no adapter
    set(except test_slotshare.py)
    add_test(NAME test_tools_slotshare COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_slotshare.py Bridge Check)
    set_tests_properties(test_tools_slotshare PROPERTIES ENVIRONMENT "${test_environment}")
endif()
slotshare_find_tests(LIBS slotshare_monitor slotshare_shm EXCEPT ${except})
foreach(part connections meter periodic receiver_health slotshare explain mx reply override run shmstat cluster monitor import pki)
    slotshare_label(quick test_tools_${part})
endforeach()
slotshare_long(25 test_tools_live)
slotshare_long(8 test_tools_import test_tools_mx test_tools_override)
