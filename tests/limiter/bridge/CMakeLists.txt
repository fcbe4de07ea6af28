slotshare_test(bridge_log log_test.c LIBS slotshare_net)
target_link_options(bridge_log PRIVATE LINKER:--wrap=syslog,--wrap=__syslog_chk)
slotshare_test(bridge_totals totals_test.c LIBS slotshare_daemon)
slotshare_test(bridge_state state_test.c LIBS slotshare_daemon)
slotshare_test(bridge_week week_test.c LIBS slotshare_daemon)
slotshare_test(bridge_journal journal_test.c LIBS slotshare_daemon)
slotshare_test(bridge_watchdog_thread watchdog_test.c LIBS slotshare_daemon)
slotshare_test(bridge_memory memory_test.c wire_support.c LIBS slotshare_daemon)
slotshare_failing_alloc(bridge_memory)
slotshare_test(bridge_wire wire_test.c wire_support.c LIBS slotshare_wire)
slotshare_test(bridge_wire_hostile wire_hostile_test.c wire_support.c
               LIBS slotshare_wire slotshare_wire_generated)
slotshare_test(bridge_net net_test.c net_support.c LIBS slotshare_net)
slotshare_test(bridge_net_tls net_tls_test.c net_support.c LIBS slotshare_net)

# nng and mbedtls were not compiled for the thread sanitizer.
foreach(name bridge_net bridge_net_tls)
    set_property(TEST ${name} APPEND PROPERTY ENVIRONMENT
                 "TSAN_OPTIONS=suppressions=${CMAKE_CURRENT_SOURCE_DIR}/nng.tsan"
                 "LSAN_OPTIONS=suppressions=${CMAKE_CURRENT_SOURCE_DIR}/nng.lsan")
endforeach()

list(APPEND test_environment SLOTSHARE_SANITIZE=${SLOTSHARE_SANITIZE}
     TSAN_OPTIONS=suppressions=${CMAKE_CURRENT_SOURCE_DIR}/nng.tsan)

# End-to-end tests of the programs, in Python.
add_executable(bridge_holder holder.c)
target_link_libraries(bridge_holder PRIVATE slotshare_options slotshare)
set_target_properties(bridge_holder PROPERTIES
                      RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
# Its watchdog waits for five seconds instead of a minute.
add_executable(bridge_impatient ${PROJECT_SOURCE_DIR}/bridge/main.c)
target_link_libraries(bridge_impatient PRIVATE slotshare_daemon)
target_compile_definitions(bridge_impatient PRIVATE WATCHDOG_TICKS=5)
add_executable(bridge_calendar ${PROJECT_SOURCE_DIR}/bridge/main.c calendar.c)
target_link_libraries(bridge_calendar PRIVATE slotshare_daemon)
target_link_options(bridge_calendar PRIVATE LINKER:--wrap=control_boot_id)
add_executable(bridge_turn_meter ${PROJECT_SOURCE_DIR}/bridge/main.c turn_meter.c)
target_link_libraries(bridge_turn_meter PRIVATE slotshare_daemon)
target_link_options(bridge_turn_meter PRIVATE LINKER:--wrap=watchdog_note_step)
add_executable(bridge_crashing ${PROJECT_SOURCE_DIR}/bridge/main.c crashing.c)
target_link_libraries(bridge_crashing PRIVATE slotshare_daemon)
target_link_options(bridge_crashing PRIVATE LINKER:--wrap=fsync)
set_target_properties(bridge_impatient bridge_crashing bridge_calendar bridge_turn_meter PROPERTIES
                      RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
add_test(NAME bridge_end_to_end
         COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/bridges_test.py -v)
set_tests_properties(bridge_end_to_end PROPERTIES TIMEOUT 600 ENVIRONMENT "${test_environment}")

# The workers of many nodes, also for the benchmark bridge-cost.
add_executable(slot-bench-crowd crowd.c)
target_link_libraries(slot-bench-crowd PRIVATE slotshare_tools)

# The same programs as if they were of another version. The few files that contain the version are
# compiled again, and replace those of the libraries.
if(NOT SLOTSHARE_PRETEND_NEXT)
    set(shm ${PROJECT_SOURCE_DIR}/shm)
    set(bridge ${PROJECT_SOURCE_DIR}/bridge)
    set(next_layout ${shm}/segment/segment.c ${shm}/segment/create.c ${shm}/segment/layout.c
        ${shm}/segment/incompatible.c ${shm}/api/views/stat.c ${shm}/api/strerror.c)
    set(next_text ${bridge}/wire/convert.c ${bridge}/wire/decode.c ${bridge}/wire/encode.c
        ${bridge}/wire/shapes.c ${bridge}/daemon/base/state_files.c
        ${PROJECT_SOURCE_DIR}/conf/overrides/serialize.c ${PROJECT_SOURCE_DIR}/conf/cluster/defaults.c)
    set(minor ${PROJECT_VERSION_MAJOR}.${PROJECT_VERSION_MINOR})
    # Another patch version has the same layout of the segment. The next version has another one.
    add_executable(bridge_patched ${bridge}/main.c ${bridge}/daemon/startup.c)
    add_executable(bridge_next ${bridge}/main.c ${bridge}/daemon/startup.c ${next_text} ${next_layout})
    add_executable(bridge_next_holder holder.c ${next_layout})
    target_link_libraries(bridge_patched PRIVATE slotshare_daemon)
    target_link_libraries(bridge_next PRIVATE slotshare_daemon slotshare_wire_generated
                          slotshare_dep::xxhash)
    target_link_libraries(bridge_next_holder PRIVATE slotshare_shm slotshare_dep::xxhash)
    target_compile_options(bridge_patched PRIVATE -USLOTSHARE_VERSION
                           "-DSLOTSHARE_VERSION=\"${minor}.77\"")
    target_compile_options(bridge_next PRIVATE -USLOTSHARE_VERSION
                           "-DSLOTSHARE_VERSION=\"${PROJECT_VERSION_MAJOR}.99.0\"")
    foreach(name bridge_patched bridge_next bridge_next_holder)
        set_target_properties(${name} PROPERTIES
                              RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    endforeach()
    foreach(name bridge_next bridge_next_holder)
        target_compile_definitions(${name} PRIVATE SLOTSHARE_PRETEND_NEXT)
    endforeach()
    add_test(NAME bridge_upgrade
             COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/upgrade_test.py -v)
    set_tests_properties(bridge_upgrade PROPERTIES TIMEOUT 600 ENVIRONMENT
        "SLOTSHARE_BUILD=${PROJECT_BINARY_DIR};TSAN_OPTIONS=suppressions=${CMAKE_CURRENT_SOURCE_DIR}/nng.tsan")
endif()

set(except bridges_test.py upgrade_test.py)
if(SLOTSHARE_SANITIZE MATCHES thread) # a fight in which no session would last
    list(APPEND except slow_test.py)
endif()
if(SLOTSHARE_SANITIZE) # their runtime must be the first library, so nothing can be preloaded
    list(APPEND except year_test.py clock_test.py)
else()
    add_library(time_lapse MODULE time_lapse.c)
    target_link_libraries(time_lapse PRIVATE slotshare_options)
    set_target_properties(time_lapse PROPERTIES LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
endif()
slotshare_find_tests(LIBS slotshare_daemon EXCEPT ${except})

slotshare_label(quick bridge_log bridge_totals bridge_state bridge_week bridge_journal bridge_watchdog_thread
                bridge_memory bridge_wire bridge_wire_hostile bridge_net bridge_end_to_end bridge_alone bridge_first
                bridge_see bridge_tls bridge_upgrade bridge_web)
slotshare_long(65 bridge_end_to_end)
slotshare_long(35 bridge_postmaster bridge_net_tls bridge_reload bridge_reload_in_join bridge_tls)
slotshare_long(20 bridge_page bridge_mail bridge_changes bridge_flood bridge_wrong_file)
slotshare_long(115 bridge_edits bridge_joins bridge_patch_day bridge_year)
slotshare_long(60 bridge_back_off bridge_learning bridge_enroll bridge_leave bridge_maintenance bridge_raise bridge_rates bridge_set_used)
slotshare_long(12 bridge_who bridge_later bridge_see bridge_watchdog bridge_web bridge_upgrade)
