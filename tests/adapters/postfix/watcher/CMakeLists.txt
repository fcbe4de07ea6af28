# The seeded day of slotshare-watcher (day.h).
if(SLOTSHARE_SANITIZE STREQUAL "thread") # a day has one thread
    return()
endif()

add_library(watcher_world OBJECT checks.c holdings.c machine.c main.c part.c plan.c postfix.c reasons.c smtp.c wires.c)
target_link_libraries(watcher_world PUBLIC slotshare_watcher_parts slotshare_shm slotshare_dep::urcu)
foreach(function child_run_and_capture_output child_start clock_gettime connection_tcp_state keeper_ensure_running
        mail_report_publish pthread_create queues_sleep scheduler_run slotshare_explain_for time waitpid)
    target_link_options(watcher_world INTERFACE LINKER:--wrap=${function})
endforeach()

# The objects of the library take the place of the shared one, which would read the real clock.
function(watcher_day_program name)
    add_executable(${name} $<TARGET_OBJECTS:slotshare_shm> ${ARGN})
    target_link_libraries(${name} PRIVATE watcher_world)
    set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
endfunction()

watcher_day_program(watcher_day)
add_test(NAME watcher_day COMMAND watcher_day 1 9)
add_test(NAME watcher_bystanders COMMAND watcher_day 1000001 1000016)
# On this day, a quota has room for the average message, but not for the oldest.
add_test(NAME watcher_large_first COMMAND watcher_day 974)
# On this day, a quota gets capacity just after the watcher has found it full.
add_test(NAME watcher_races COMMAND watcher_day 69)
add_test(NAME watcher_dead_lists COMMAND watcher_day 500001 500012)
set(days watcher_day watcher_bystanders watcher_large_first watcher_races watcher_dead_lists)
set_tests_properties(${days} PROPERTIES TIMEOUT 1200)
slotshare_label(quick ${days})

# The copies take the place of their originals in slotshare_watcher_parts.
if(NOT SLOTSHARE_SANITIZE)
    set(files base/connection.c base/route.c deliveries/candidates.c deliveries/connect.c deliveries/job.c
              deliveries/job_session.c deliveries/rates.c deliveries/turn.c
              queue/report.c queue/backlog_retry.c)
    set(script ${CMAKE_CURRENT_SOURCE_DIR}/mutants.py)
    list(TRANSFORM files PREPEND ${PROJECT_SOURCE_DIR}/tools/adapters/postfix/watcher/ OUTPUT_VARIABLE originals)
    list(TRANSFORM files PREPEND ${CMAKE_CURRENT_BINARY_DIR}/mutants/ OUTPUT_VARIABLE copies)
    add_custom_command(
        OUTPUT ${copies}
        COMMAND ${slotshare_python} ${script} copy ${CMAKE_CURRENT_BINARY_DIR}/mutants ${files}
        DEPENDS ${originals} ${script}
        VERBATIM)
    watcher_day_program(watcher_mutants ${copies})
    target_compile_options(watcher_mutants PRIVATE -include ${PROJECT_SOURCE_DIR}/tests/kit/c/omit.h)
    set_source_files_properties(${copies} PROPERTIES COMPILE_OPTIONS -Wno-parentheses)
    slotshare_mutant_programs(watcher_mutants)
    add_test(NAME watcher_mutants COMMAND ${slotshare_python} ${script} run $<TARGET_FILE:watcher_mutants>)
    set_tests_properties(watcher_mutants PROPERTIES TIMEOUT 1800)
    slotshare_label(mutants watcher_mutants)
endif()
