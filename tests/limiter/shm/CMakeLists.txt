slotshare_find_tests(LIBS shm_test_support EXCEPT test_fairness.c test_rates.c test_waiters.c
                     test_load.c test_pace.c)
slotshare_failing_alloc(test_shm_memory)
slotshare_failing_alloc(test_shm_control_memory)
target_link_options(test_shm_hosts PRIVATE LINKER:--wrap=clock_boot)
target_link_options(test_shm_smtp PRIVATE LINKER:--wrap=clock_boot,--wrap=clock_coarse)
target_link_options(test_shm_smtp_processes PRIVATE LINKER:--wrap=clock_boot)
slotshare_long(15 test_shm_damage)
get_property(all DIRECTORY PROPERTY TESTS)
list(REMOVE_ITEM all test_shm_damage)
slotshare_label(quick ${all})

# These have all of the library already, so the linker takes nothing from slotshare_shm.
set(patterns table/*.[ch] wait/*.[ch] limits/*.[ch] api/*.[ch] api/*/*.[ch] control/*.c segment/*.c)
list(TRANSFORM patterns PREPEND ${PROJECT_SOURCE_DIR}/shm/)
file(GLOB shm RELATIVE ${PROJECT_SOURCE_DIR} CONFIGURE_DEPENDS ${patterns})
slotshare_mutants(shm_mutants ${shm} conf/backoff/pace.c)
target_link_libraries(shm_mutants PRIVATE slotshare_options slotshare_conf slotshare_dep::xxhash
                      slotshare_dep::urcu)
foreach(part fairness pace rates waiters)
    if(SLOTSHARE_SANITIZE OR CMAKE_C_FLAGS_DEBUG MATCHES "-fcoverage-mapping")
        # no mutant runs there, so the library need not be compiled again
        slotshare_test(test_shm_${part} test_${part}.c run_with_mutants.c LIBS shm_test_support)
        target_compile_options(test_shm_${part} PRIVATE -DWITHOUT_MUTANTS -include ${CMAKE_CURRENT_SOURCE_DIR}/mutants.h)
    else()
        slotshare_test(test_shm_${part} test_${part}.c run_with_mutants.c LIBS shm_mutants shm_test_support)
        slotshare_mutant_programs(test_shm_${part})
        slotshare_label(mutants test_shm_${part})
    endif()
endforeach()
target_link_options(test_shm_rates PRIVATE LINKER:--wrap=clock_boot,--wrap=demand_record_refusal)
target_link_options(test_shm_pace PRIVATE LINKER:--wrap=clock_boot)
target_link_options(test_shm_waiters PRIVATE LINKER:--wrap=clock_boot)

# Uses the library only by dlopen().
slotshare_test(test_shm_load test_load.c LIBS Threads::Threads)
target_compile_definitions(test_shm_load PRIVATE SLOTSHARE_LIBRARY="$<TARGET_FILE:slotshare>")
add_dependencies(test_shm_load slotshare)
slotshare_label(quick test_shm_load)

add_subdirectory(refunds)
