# Unit tests of the bridge's core, most of them in small simulations.
set_property(DIRECTORY PROPERTY LABELS limiter bridge)

slotshare_test(bridge_core core_test.c core_world.c LIBS slotshare_sim)
slotshare_test(bridge_core_config core_config_test.c core_world.c LIBS slotshare_sim)
slotshare_test(bridge_core_hostile core_hostile_test.c LIBS slotshare_core)
slotshare_test(bridge_core_careless core_careless_test.c core_invariants.c LIBS slotshare_core)

slotshare_label(quick bridge_core bridge_core_config bridge_core_hostile bridge_core_careless)
