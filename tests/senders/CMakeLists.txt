# For whom the Postfix adapter counts a message, and how often.
if(NOT SLOTSHARE_TOOLS)
    return()
endif()

set(charge tools/slotshare-watcher/base/charge.c)
slotshare_test(test_senders_headers headers_test.c LIBS slotshare_tools)
slotshare_test(test_senders_charges charges_test.c ${PROJECT_SOURCE_DIR}/${charge} LIBS slotshare_tools)
slotshare_label(quick test_senders_headers test_senders_charges)

# The copies take the place of their originals in slotshare_tools.
if(NOT SLOTSHARE_SANITIZE)
    slotshare_mutants(senders_copies ${charge} tools/lib/postfix/sender.c tools/lib/service/credit.c)
    target_link_libraries(senders_copies PUBLIC slotshare_tools)
    add_library(senders_mutated STATIC EXCLUDE_FROM_ALL $<TARGET_OBJECTS:senders_copies>)
    foreach(name headers charges)
        add_executable(${name}_mutants ${name}_test.c)
        target_link_libraries(${name}_mutants PRIVATE senders_mutated slotshare_tools test_run)
        set_target_properties(${name}_mutants PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
        slotshare_mutant_programs(${name}_mutants)
    endforeach()
    add_test(NAME senders_mutants COMMAND ${slotshare_python} -B ${PROJECT_SOURCE_DIR}/tests/catch_mutants.py
                                          ${CMAKE_CURRENT_SOURCE_DIR}/mutants.diff
                                          $<TARGET_FILE:headers_mutants> $<TARGET_FILE:charges_mutants>)
    slotshare_label(mutants senders_mutants)
endif()
