set_property(DIRECTORY PROPERTY LABELS limiter shm)

# Both programs have their own rate_window.c, which takes the place of the one in slotshare_shm.
set(window shm/table/rate_window.c)
set(tests test_exact_list.c exact_list.c)
set(interrupts "SHELL:-include ${CMAKE_CURRENT_SOURCE_DIR}/interrupts.h")
set(clocks LINKER:--wrap=clock_boot,--wrap=clock_coarse)

add_library(interrupted_window OBJECT ${PROJECT_SOURCE_DIR}/${window})
target_link_libraries(interrupted_window PRIVATE slotshare_options)
target_compile_options(interrupted_window PRIVATE ${interrupts})
slotshare_test(test_shm_refunds ${tests} LIBS interrupted_window shm_test_support)
target_link_options(test_shm_refunds PRIVATE ${clocks})
slotshare_label(quick test_shm_refunds)

if(NOT SLOTSHARE_SANITIZE)
    slotshare_mutants(mutated_window ${window})
    target_link_libraries(mutated_window PRIVATE slotshare_options)
    target_compile_options(mutated_window PRIVATE ${interrupts})
    add_executable(refunds_mutants ${tests})
    target_link_libraries(refunds_mutants PRIVATE mutated_window shm_test_support test_run)
    target_link_options(refunds_mutants PRIVATE ${clocks})
    set_target_properties(refunds_mutants PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    slotshare_mutant_programs(refunds_mutants)
    add_test(NAME shm_refunds_mutants COMMAND ${slotshare_python} ${PROJECT_SOURCE_DIR}/tests/kit/c/catch_mutants.py
                                              ${CMAKE_CURRENT_SOURCE_DIR}/mutants.diff $<TARGET_FILE:refunds_mutants>)
    slotshare_label(mutants shm_refunds_mutants)
endif()
