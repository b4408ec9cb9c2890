/* What part of a machine a run takes (agent/routing/measure.h). */
#include "agent/routing/data.h"
#include "agent/routing/measure.h"
#include "tests/lib/cases.h"

static struct route_amount measure_machine(void)
{
    const struct route_fact facts[] = {
        { STR("device.a.b/gpu/0"), STR("1") },
        { STR("device.a.b/gpu"), STR("4") },
        { STR("device.a.b/fpga"), STR("2") },
        { STR("device.a.b/broken"), STR("0") },
        { STR("pool"), STR("7") },
    };

    return route_measure_machine(&(struct route_candidate){ .slots = 100,
                                                            .cpu_milli = 8000,
                                                            .memory_bytes = 1000,
                                                            .disk_bytes = 3000,
                                                            .facts = facts,
                                                            .facts_len = 5 });
}

static void assert_measure(struct route_amount run, double part, uint64_t places)
{
    const struct route_amount machine = measure_machine();

    assert_float_equal(route_measure_part(&run, &machine), part, 1e-6);
    assert_int_equal(route_count_places(&run, &machine), places);
}

static struct route_amount measure_devices(const struct needs_device *devices, size_t len)
{
    struct needs needs = { .devices_len = len };

    memcpy(needs.devices, devices, len * sizeof *devices);
    return route_measure_run(&(struct route_request){ .cores_milli = 1, .needs = &needs });
}

TEST(the_largest_part_counts)
{
    assert_int_equal(measure_machine().kinds_len, 2);
    assert_measure(route_measure_run(&(struct route_request){ .cores_milli = 1 }), 0.01, 100);
    assert_measure(route_measure_run(&(struct route_request){ .memory_bytes = 1 }), 0.125, 8);
    assert_measure(route_measure_run(&(struct route_request){ .memory_bytes = 510 }), 0.51, 1);
    assert_measure(route_measure_run(&(struct route_request){ .disk_bytes = 1800 }), 0.6, 1);
}

TEST(processors_and_disk_time_are_rounded_to_the_nearest_run)
{
    assert_measure((struct route_amount){ .cpu_milli = 4080 }, 0.51, 2);
    assert_measure((struct route_amount){ .disk_time_milli = 510 }, 0.51, 2);
    assert_measure((struct route_amount){ .disk_time_milli = 990 }, 0.99, 1);
}

TEST(each_kind_of_device_counts_by_itself)
{
    const struct needs_device devices[] = {
        { "a.b/gpu", 1, "" }, { "a.b/fpga", 1, "" }, { "a.b/gpu", 0, "0" }, { "a.b/absent", 1, "" }
    };

    assert_measure(measure_devices(devices, 1), 0.25, 4);
    assert_measure(measure_devices(devices, 2), 0.5, 2);
    assert_measure(measure_devices(devices + 2, 1), 1, 1);
    assert_measure(measure_devices(devices + 3, 1), 0.01, 0);
}

TEST(a_run_that_names_its_devices_leaves_no_room_for_another)
{
    const struct route_amount run =
        measure_devices(&(struct needs_device){ "a.b/gpu", 0, "all" }, 1);
    struct route_amount room = measure_machine();
    const struct route_amount held = route_measure_run_on(&run, &room);

    assert_true(route_amount_fits(&held, &room));
    route_amount_subtract(&room, &held);
    assert_false(route_amount_fits(&held, &room));
    assert_int_equal(route_count_places(&run, &room), 0);
}

TEST(sums_stop_at_their_limits)
{
    struct route_amount a = { .memory_bytes = UINT64_MAX - 1, .slots = 1 };

    for (uint32_t kind = 0; kind <= NEEDS_KINDS_MAX; kind++) {
        route_amount_add(&a, &(struct route_amount){
                                 .memory_bytes = 1, .kinds_len = 1, .devices = { { kind, 1 } } });
    }
    route_amount_scale(&a, 2);
    route_amount_subtract(&a, &(struct route_amount){ .slots = 3 });
    assert_true(a.memory_bytes == UINT64_MAX && a.slots == 0 && a.kinds_len == NEEDS_KINDS_MAX);
}
