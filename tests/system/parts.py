"""Which system tests make check, make check-more and make check-slow run, and which begin first."""

# make check runs these files and single tests. They need only the packages of
# `packaging/deps check`, and little processor time.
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

# make check-slow runs these, because .ci/run has a budget of 40 minutes. Each needs much processor
# time, for a browser, a large program of others, or a limit at its full size. Tests that look for
# lost work under faults do not belong here. test_hangups.py runs under ASan in make check-more.
HEAVY = """
    test_foreign_locks.py test_hangups.py test_pools.py test_python_install.py
    test_login_proxy.py test_sandbox_programs.py
    test_scale.py::test_the_dashboard_shows_the_pools test_figures.py
    test_scale.py::test_a_pool_names_the_job_that_asks_for_it
    test_advice.py::test_a_job_that_placement_keeps_off_a_class_counts_against_it
    test_batches.py::test_long_lines_are_not_used_while_they_are_read
    test_given_up.py::test_call_backs_beyond_the_memory_wait_on_disk
    test_clean.py::test_a_long_history_goes_at_once_and_holds_nobody_up
    test_clean.py::test_the_history_stays_at_its_limit_under_load
    test_cluster.py::test_a_stop_sends_back_what_is_being_prepared
    test_dashboard.py::test_a_new_tenants_first_steps test_dashboard.py::test_a_tenant
    test_dashboard.py::test_with_a_token[a_workers_log]
    test_dashboard.py::test_a_token_that_may_only_read
    test_dashboard.py::test_first_steps_and_nodes_that_die
    test_dashboard.py::test_the_graph_of_a_pipeline
    test_dashboard.py::test_with_a_token[a_large_cluster]
    test_dashboard.py::test_with_a_token[a_long_log]
    test_dashboard.py::test_with_a_token[a_rollback]
    test_dashboard.py::test_with_a_token[addresses]
    test_dashboard.py::test_with_a_token[an_empty_log]
    test_dashboard.py::test_with_a_token[by_keyboard]
    test_dashboard.py::test_with_a_token[figures_that_were_not_measured]
    test_dashboard.py::test_with_a_token[requests_for_many_jobs]
    test_dashboard.py::test_with_a_token[updates_keep_focus_and_selection]
    test_failures.py::test_in_the_dashboard
    test_function_urls.py::test_forms_and_fetch_in_a_browser
    test_hostile_images.py::test_bombs[gzip]
    test_install_layouts.py::test_requirements_install_beside_an_unusable_pyproject
    test_install_layouts.py::test_compiled_modules_that_are_not_built_are_refused
    test_install_layouts.py::test_the_project_imports_and_an_edit_installs_nothing[package-dir]
    test_install_layouts.py::test_the_project_imports_and_an_edit_installs_nothing[requirements]
    test_install_layouts.py::test_uv_builds_a_project_whose_files_it_gets
    test_lambda_invoke.py::test_awscli
    test_leases.py::test_2000_limited_jobs_on_one_node_keep_their_limits
    test_memory.py::test_a_java_job_of_constant_need_goes_on_working
    test_memory.py::test_payloads_of_any_size_in_any_order
    test_programs.py::test_a_clean_up_while_an_image_is_looked_at
    test_programs.py::test_others_start_while_an_image_is_looked_at
    test_rdt.py::test_a_job_that_gains_by_cache_keeps_all_of_it
    test_rdt.py::test_a_polluter_is_confined_only_beside_another_run
    test_rdt.py::test_many_cache_domains
    test_recipes.py::test_a_pdf
    test_recipes.py::test_a_video
    test_runner_life.py::test_runners_are_killed_at_once_under_load[10]
    test_search_example.py::test_the_search_equals_a_local_one_and_notices_an_edit
    test_tags.py::test_the_budget_for_tags_is_refused_by_name
    test_tenants.py::test_a_tenants_tags_leave_room_for_the_others
    test_upstream_pulls.py::test_every_node_has_the_tag_when_apply_ends
""".split()

# The files that take longest, longest first: no worker then has such a file left at the end.
LONGEST = """
    test_official_images.py test_replicas.py test_cluster.py test_pools.py test_small_runs.py
    test_workers.py test_dashboard.py test_rdt.py test_durability.py test_sandbox.py
    test_triggers_cluster.py test_fitness.py test_key_rotation.py test_memory.py test_limits.py
    test_hostile_images.py test_triggers.py test_sensors.py test_rate.py test_pull.py
    test_callbacks.py test_fields.py test_workers_cluster.py test_programs.py test_leases.py
    test_tenants.py test_batches.py test_soak.py test_leave.py test_whole_input.py test_nat.py
    test_profile.py test_overload.py test_netns.py
""".split()

NAMES = ("core", "rest", "heavy")


def find_part(item):
    """A test that no list names is in the rest, which make check-more runs."""
    file = item.path.name
    names = {file, f"{file}::{item.originalname}", f"{file}::{item.name}"}
    return "core" if names.intersection(CORE) else "heavy" if names.intersection(HEAVY) else "rest"


def choose_tests(items, part):
    """The tests of a part (one of NAMES, or None for all), in the order in which they begin."""
    def rank_file(item):
        return LONGEST.index(item.path.name) if item.path.name in LONGEST else len(LONGEST)
    return sorted((item for item in items if part in (None, find_part(item))), key=rank_file)


def has_core_test(path):
    return any(entry.split("::")[0] == path.name for entry in CORE)
