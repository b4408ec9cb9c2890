"""Which system tests make check runs, and which tests begin first."""

# make check runs these files and single tests; make check-more runs the rest. They need only the
# packages of `packaging/deps check`, and little processor time.
CORE = """
    test_again.py test_api.py test_auth.py test_chains.py test_cli_documents.py test_cli_status.py
    test_documents.py test_drain.py test_ends_stand.py test_events.py test_files.py test_hooks.py
    test_hooks_requests.py test_leave.py test_privileges.py test_result.py test_retries.py
    test_sandbox.py test_secrets.py test_sensors.py test_triggers.py test_workers_api.py
    test_recovery.py test_replays.py test_whole_input.py
    test_cluster.py::test_push_apply_and_trigger_on_three_nodes
    test_learning.py::test_a_job_that_uses_up_its_cpus_learns_where_it_is_fast
    test_learning.py::test_one_illegal_instruction_keeps_a_job_from_its_class
    test_triggers_cluster.py::test_a_schedule_fires_once_in_the_cluster_and_outlives_its_owner
""".split()

# The files that take longest, longest first: no worker then has such a file left at the end.
LONGEST = """
    test_official_images.py test_replicas.py test_cluster.py test_dashboard.py test_rdt.py
    test_pools.py test_sandbox.py test_memory.py test_workers.py test_triggers_cluster.py
    test_small_runs.py test_durability.py test_hostile_images.py test_triggers.py test_sensors.py
    test_callbacks.py test_batches.py test_tenants.py test_workers_cluster.py test_leases.py
    test_limits.py test_rate.py test_soak.py test_tags.py test_leave.py test_whole_input.py
    test_programs.py test_pull.py test_nat.py test_profile.py test_overload.py test_netns.py
""".split()


def name_test(item):
    return f"{item.path.name}::{item.originalname}"


def choose_tests(items, part):
    """The tests of a part ("core", "rest", or None for all), in the order in which they begin."""
    def is_core(item):
        return item.path.name in CORE or name_test(item) in CORE

    def rank_file(item):
        return LONGEST.index(item.path.name) if item.path.name in LONGEST else len(LONGEST)
    return sorted((item for item in items if part is None or is_core(item) == (part == "core")),
                  key=rank_file)


def has_core_test(path):
    return any(entry.split("::")[0] == path.name for entry in CORE)
