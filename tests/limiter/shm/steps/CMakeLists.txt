# crash-steps single-steps processes through the shipped library. crash-steps-mutants does the same
# with a copy that can make deliberate mistakes (../mutants.diff). Not for sanitizers, because these
# must trace the process themselves, and change the code.
if(SLOTSHARE_SANITIZE)
    return()
endif()

set(steps main.c actor.c check.c modes.c modes_bridge.c modes_change.c modes_pair.c modes_race.c
    modes_rate.c modes_reap.c mutants.c ops.c ops_more.c ops_set.c race.c world.c)
add_executable(crash-steps ${steps})
add_executable(crash-steps-mutants ${steps})
target_link_libraries(crash-steps-mutants PRIVATE shm_mutants) # first, because of its headers
foreach(program crash-steps crash-steps-mutants)
    target_link_libraries(${program} PRIVATE slotshare_options slotshare_shm slotshare_dep::xxhash)
    # Bind all of libc before the first step. race.c can stop the clocks.
    target_link_options(${program} PRIVATE LINKER:-z,now LINKER:--wrap=clock_gettime)
endforeach()
slotshare_mutant_programs(crash-steps-mutants)

add_test(NAME crash_steps COMMAND nice -n 10 $<TARGET_FILE:crash-steps> --short)
add_test(NAME crash_steps_mutants COMMAND nice -n 10 $<TARGET_FILE:crash-steps> --mutants)
slotshare_long(120 crash_steps crash_steps_mutants)
slotshare_label(cpu crash_steps crash_steps_mutants)
slotshare_label(mutants crash_steps_mutants)
