# slot-bench measures the library in its shipped form. It is not installed.
add_executable(slot-bench main.c measure.c segment.c subjects_slot.c subjects_smtp.c subjects_other.c
               subjects_least.c cases.c counters.c handover.c excess.c fairness.c reaping.c reload.c queue.c rates.c
               redis.c report.c)
target_link_libraries(slot-bench PRIVATE slotshare_tools slotshare_dep::hiredis Threads::Threads)

# Cases that need more than the public API are in separate programs.
add_executable(slot-bench-cluster cluster.c)
target_link_libraries(slot-bench-cluster PRIVATE slotshare_shm)
add_executable(slot-bench-bridge bridge.c)
target_link_libraries(slot-bench-bridge PRIVATE slotshare_shm)
add_dependencies(slot-bench slot-bench-cluster slot-bench-bridge)

slotshare_test(test_tools_bench test_bench.c LIBS slotshare_dep::jansson)
add_dependencies(test_tools_bench slot-bench)
slotshare_long(20 test_tools_bench)
