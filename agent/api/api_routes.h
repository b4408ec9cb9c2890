/*
 * api_routes - every route of the API, one row each. agent/README.md has the recipe for a new one.
 *
 *   ROUTE(method, path, handler, scopes, reach, rule for tenants, options...)
 *
 * path      Segments are literal, "{name}" (one segment) or, at the end, "{name...}" (one or more).
 *           The first row that fits a request is taken.
 * handler   void handler(struct api_call *c). The row declares it.
 * scopes    A token needs all of them. 0: the route needs no token.
 * reach     enum api_reach: what is compared with a token's prefix.
 * rule      enum api_tenant_rule: how a tenant's token is treated.
 * options   MERGE(how, key) if all nodes answer together (enum api_merge, api_send_all()), WRITE
 *           for a change that the members confirm, CALL where the scope call is enough, DATA for
 *           a read that is audited, and the last members of struct api_route.
 *
 * A unit test compares the rows with openapi.json. System tests read them (tests/system/routes.py).
 */
#ifndef AGENT_API_ROUTES_H
#define AGENT_API_ROUTES_H

#include "agent/api/api_request.h"

/* clang-format off */
#define API_ROUTES(ROUTE) \
    ROUTE("GET", "/", api_dashboard, 0, ANY, COMMON) \
    ROUTE("GET", "/ui/{file}", api_dashboard, 0, ANY, COMMON) \
    ROUTE("GET", "/healthz", api_health, 0, ANY, COMMON) \
    ROUTE("GET", "/readyz", api_ready, 0, ANY, COMMON) \
    ROUTE("GET", "/metrics", api_metrics, TOKEN_READ, ALL, REFUSED) \
    ROUTE("GET", "/openapi.json", api_openapi, 0, ANY, COMMON) \
    ROUTE("GET", "/v1/status", api_status, TOKEN_READ, ALL, FILTERED, MERGE(STATUS, "")) \
    ROUTE("GET", "/v1/problems", api_problem_list, TOKEN_READ, ALL, FILTERED, \
          MERGE(PROBLEMS, "problems"), .wait_ms = 2000) \
    ROUTE("POST", "/v1/jobs/{job}/acknowledge", api_problem_acknowledge, TOKEN_APPLY, JOB, NAMED, \
          WRITE) \
    /* The history is kept by node, not by job. */ \
    ROUTE("GET", "/v1/history", api_history, TOKEN_READ, ALL, REFUSED) \
    ROUTE("GET", "/v1/me", api_me, TOKEN_READ, ANY, COMMON) \
    ROUTE("GET", "/v1/events", api_events, TOKEN_READ, ALL, FILTERED) \
    ROUTE("GET", "/v1/jobs", api_job_list, TOKEN_READ, ALL, FILTERED) \
    ROUTE("GET", "/v1/jobs/{job}", api_job_get, TOKEN_READ, JOB, NAMED) \
    ROUTE("PUT", "/v1/jobs/{job}", api_job_put, TOKEN_APPLY, JOB, NAMED, WRITE) \
    ROUTE("DELETE", "/v1/jobs/{job}", api_job_delete, TOKEN_APPLY, JOB, NAMED, WRITE) \
    ROUTE("POST", "/v1/jobs/{job}/runs", api_job_submit, TOKEN_SUBMIT, JOB, NAMED, CALL) \
    ROUTE("POST", "/v1/jobs/{job}/installs", api_install_submit, TOKEN_APPLY, JOB, NAMED) \
    ROUTE("POST", "/2015-03-31/functions/{function}/invocations", api_invoke, TOKEN_SUBMIT, JOB, \
          NAMED, CALL) \
    ROUTE("GET", "/v1/runs", api_run_list, TOKEN_READ, QUERY, FILTERED, MERGE(RUNS, "runs")) \
    ROUTE("GET", "/v1/run-summaries", api_summary_list, TOKEN_READ, ALL, FILTERED, \
          MERGE(LISTS, "lists"), .wait_ms = 2000) \
    /* A one-off run has no name that could be a tenant's. */ \
    ROUTE("POST", "/v1/runs", api_run_submit, TOKEN_SUBMIT, ALL, REFUSED) \
    ROUTE("GET", "/v1/runs/{id}", api_run_get, TOKEN_READ, RUN, LOOKED_UP) \
    ROUTE("DELETE", "/v1/runs/{id}", api_run_delete, TOKEN_APPLY, RUN, LOOKED_UP, WRITE) \
    ROUTE("GET", "/v1/runs/{id}/output", api_run_output, TOKEN_READ, RUN, LOOKED_UP, DATA) \
    ROUTE("GET", "/v1/runs/{id}/logs", api_run_logs, TOKEN_READ, RUN, LOOKED_UP, DATA) \
    ROUTE("GET", "/v1/runs/{id}/samples", api_run_samples, TOKEN_READ, RUN, LOOKED_UP) \
    ROUTE("GET", "/v1/runs/{id}/placement", api_run_placement, TOKEN_READ, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/cancel", api_run_cancel, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/retry", api_run_retry, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/again", api_run_again, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/retry/current", api_run_retry, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/again/current", api_run_again, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("GET", "/v1/runs/{id}/pipeline", api_pipeline_get, TOKEN_READ, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/pipeline/cancel", api_pipeline_cancel, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/pipeline/retry", api_pipeline_retry, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/runs/{id}/debug", api_run_debug, TOKEN_APPLY, RUN, LOOKED_UP) \
    ROUTE("GET", "/v1/nodes/{node}/terminals/{id}", api_terminal_read, TOKEN_APPLY, ANY, \
          LOOKED_UP, DATA) \
    ROUTE("POST", "/v1/nodes/{node}/terminals/{id}", api_terminal_write, TOKEN_APPLY, ANY, \
          LOOKED_UP, .is_keystrokes = true) \
    ROUTE("GET", "/v1/runs/{id}/payload", api_run_payload, TOKEN_READ | TOKEN_SUBMIT, RUN, \
          LOOKED_UP, DATA) \
    ROUTE("GET", "/v1/runs/{id}/files", api_run_files, TOKEN_READ, RUN, LOOKED_UP, DATA) \
    ROUTE("GET", "/v1/runs/{id}/files/{path...}", api_run_file, TOKEN_READ, RUN, LOOKED_UP, DATA) \
    ROUTE("GET", "/v1/runs/{id}/files.tar", api_run_files_tar, TOKEN_READ, RUN, LOOKED_UP, DATA) \
    ROUTE("GET", "/v1/caches", api_cache_list, TOKEN_READ, QUERY, FILTERED, MERGE(ALL, "caches")) \
    ROUTE("DELETE", "/v1/jobs/{job}/caches", api_cache_delete, TOKEN_APPLY, JOB, NAMED, \
          MERGE(ALL, "caches")) \
    ROUTE("DELETE", "/v1/jobs/{job}/caches/{name}", api_cache_delete, TOKEN_APPLY, JOB, NAMED, \
          MERGE(ALL, "caches")) \
    ROUTE("GET", "/v1/workers", api_worker_list, TOKEN_READ, QUERY, FILTERED, \
          MERGE(ALL, "workers")) \
    ROUTE("GET", "/v1/workers/{worker}", api_worker_get, TOKEN_READ, WORKER, LOOKED_UP) \
    ROUTE("DELETE", "/v1/workers/{worker}", api_worker_stop, TOKEN_SUBMIT, WORKER, LOOKED_UP) \
    ROUTE("GET", "/v1/workers/{worker}/logs", api_worker_logs, TOKEN_READ, WORKER, LOOKED_UP, \
          DATA) \
    ROUTE("POST", "/v1/jobs/{job}/batches", api_batch_submit, TOKEN_SUBMIT, JOB, NAMED, CALL) \
    ROUTE("GET", "/v1/batches", api_batch_list, TOKEN_READ, QUERY, FILTERED, \
          MERGE(NEWEST, "batches")) \
    ROUTE("GET", "/v1/batches/{id}", api_batch_get, TOKEN_READ, RUN, LOOKED_UP) \
    ROUTE("GET", "/v1/batches/{id}/output", api_batch_output, TOKEN_READ, RUN, LOOKED_UP, DATA) \
    ROUTE("POST", "/v1/batches/{id}/cancel", api_batch_cancel, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/batches/{id}/retry", api_batch_retry, TOKEN_SUBMIT, RUN, LOOKED_UP) \
    ROUTE("POST", "/v1/batches/{id}/pause", api_batch_pause, TOKEN_SUBMIT, RUN, LOOKED_UP, WRITE) \
    ROUTE("POST", "/v1/batches/{id}/resume", api_batch_resume, TOKEN_SUBMIT, RUN, LOOKED_UP, \
          WRITE) \
    ROUTE("GET", "/v1/jobs/{job}/placement", api_job_placement, TOKEN_READ, JOB, NAMED) \
    ROUTE("GET", "/v1/jobs/{job}/lacks", api_job_lacks, TOKEN_READ, JOB, NAMED) \
    ROUTE("POST", "/v1/jobs/{job}/pause", api_job_pause, TOKEN_APPLY, JOB, NAMED, WRITE) \
    ROUTE("POST", "/v1/jobs/{job}/resume", api_job_resume, TOKEN_APPLY, JOB, NAMED, WRITE) \
    /* Cancelling writes every run of a queue, so members get a minute. */ \
    ROUTE("POST", "/v1/jobs/{job}/cancel", api_job_cancel, TOKEN_SUBMIT, JOB, NAMED, \
          MERGE(SUMS, "cancelled"), .wait_ms = 60000) \
    ROUTE("POST", "/v1/jobs/{job}/retry/current", api_job_retry, TOKEN_SUBMIT, JOB, NAMED, \
          MERGE(SUMS, "retrying")) \
    ROUTE("POST", "/v1/jobs/{job}/check", api_job_check, TOKEN_APPLY, JOB, NAMED) \
    ROUTE("POST", "/v1/jobs/{job}/preview", api_job_preview, TOKEN_APPLY, JOB, NAMED, \
          .is_preview = true) \
    ROUTE("POST", "/v1/jobs/{job}/refresh", api_job_refresh, TOKEN_APPLY, JOB, NAMED) \
    ROUTE("GET", "/v1/jobs/{job}/revisions", api_revision_list, TOKEN_READ, JOB, NAMED, \
          MERGE(REVISIONS, "revisions"), .wait_ms = 2000) \
    ROUTE("POST", "/v1/jobs/{job}/rollback", api_job_rollback, TOKEN_READ | TOKEN_APPLY, JOB, \
          NAMED, WRITE, MERGE(REVISIONS, "revisions"), .wait_ms = 2000) \
    ROUTE("GET", "/v1/profiles", api_profile_list, TOKEN_READ, ALL, FILTERED) \
    ROUTE("GET", "/v1/profiles/{job...}", api_profile_get, TOKEN_READ, JOB, NAMED) \
    ROUTE("GET", "/v1/advice", api_advice, TOKEN_READ, ALL, REFUSED) \
    ROUTE("GET", "/v1/nodes", api_node_list, TOKEN_READ, ANY, FILTERED, MERGE(NODES, "nodes")) \
    ROUTE("GET", "/v1/nodes/{node}", api_node_get, TOKEN_READ, ANY, FILTERED) \
    ROUTE("DELETE", "/v1/nodes/{node}", api_node_delete, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/nodes/{node}/drain", api_node_drain, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/nodes/{node}/activate", api_node_activate, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/nodes/{node}/leave", api_node_leave, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("GET", "/v1/nodes/{node}/leave", api_node_leave_get, TOKEN_READ, ALL, REFUSED) \
    ROUTE("GET", "/v1/members", api_member_list, TOKEN_READ, ANY, COMMON) \
    ROUTE("GET", "/v1/table", api_table_list, TOKEN_READ, ALL, REFUSED) \
    ROUTE("POST", "/v1/hooks/{hook...}", api_hook, 0, ANY, COMMON, .is_hook = true) \
    ROUTE("GET", "/v1/hooks/{hook...}", api_hook_greet, 0, ANY, COMMON, .is_hook = true) \
    ROUTE("GET", "/v1/deliveries", api_delivery_list, TOKEN_READ, ALL, FILTERED, \
          MERGE(NEWEST, "deliveries")) \
    ROUTE("GET", "/v1/deliveries/{delivery}", api_delivery_get, TOKEN_READ, ALL, LOOKED_UP, DATA) \
    ROUTE("POST", "/v1/deliveries/{delivery}/redeliver", api_delivery_again, TOKEN_SUBMIT, ALL, \
          LOOKED_UP) \
    ROUTE("POST", "/v1/events", api_event_post, TOKEN_SUBMIT, ALL, FILTERED, CALL) \
    ROUTE("GET", "/v1/triggers", api_trigger_list, TOKEN_READ, ALL, FILTERED) \
    ROUTE("POST", "/v1/triggers/sign/{hook...}", api_hook_sign, TOKEN_ADMIN, ALL, NAMED) \
    ROUTE("POST", "/v1/triggers/test/{trigger...}", api_trigger_test, TOKEN_SUBMIT, ALL, NAMED) \
    ROUTE("POST", "/v1/triggers/fire/{trigger...}", api_trigger_fire, TOKEN_SUBMIT, ALL, NAMED) \
    ROUTE("GET", "/v1/triggers/backfill/{trigger...}", api_trigger_times, TOKEN_READ | TOKEN_SUBMIT, ALL, NAMED) \
    ROUTE("POST", "/v1/triggers/backfill/{trigger...}", api_trigger_backfill, TOKEN_SUBMIT, ALL, NAMED) \
    ROUTE("POST", "/v1/triggers/pause/{trigger...}", api_trigger_pause, TOKEN_APPLY, ALL, NAMED, \
          WRITE) \
    ROUTE("POST", "/v1/triggers/resume/{trigger...}", api_trigger_resume, TOKEN_APPLY, ALL, NAMED, \
          WRITE) \
    ROUTE("GET", "/v1/callbacks", api_callback_list, TOKEN_READ, ALL, FILTERED, \
          MERGE(NEWEST, "callbacks")) \
    ROUTE("POST", "/v1/callbacks/{callback}/retry", api_callback_retry, TOKEN_SUBMIT, ALL, \
          LOOKED_UP) \
    ROUTE("GET", "/v1/notify", api_notify_get, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("PUT", "/v1/notify", api_notify_put, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("DELETE", "/v1/notify", api_notify_delete, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("POST", "/v1/notify/test", api_notify_test, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/jobs/{job}/notify/test", api_notify_test_job, TOKEN_APPLY, JOB, NAMED) \
    ROUTE("GET", "/v1/secrets", api_secret_list, TOKEN_SECRETS, ALL, FILTERED) \
    ROUTE("PUT", "/v1/secrets/{secret}", api_secret_put, TOKEN_SECRETS, ALL, NAMED, WRITE) \
    ROUTE("DELETE", "/v1/secrets/{secret}", api_secret_delete, TOKEN_SECRETS, ALL, NAMED, WRITE) \
    ROUTE("GET", "/v1/images", api_image_list, TOKEN_READ, ALL, FILTERED, .wait_ms = 5000) \
    ROUTE("POST", "/v1/images/prune", api_image_prune, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/images/fetch", api_image_fetch, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/images/base/{name...}", api_image_base, TOKEN_PUSH, IMAGE, NAMED, \
          .has_dry_run = true) \
    ROUTE("GET", "/v1/backup/{kind}", api_backup_page, TOKEN_ADMIN, ALL, REFUSED, DATA) \
    ROUTE("POST", "/v1/restore/{kind}", api_backup_restore, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("GET", "/v1/quotas", api_quota_list, TOKEN_READ, ALL, FILTERED) \
    ROUTE("PUT", "/v1/quotas/{prefix}", api_quota_put, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("DELETE", "/v1/quotas/{prefix}", api_quota_delete, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("GET", "/v1/pools", api_pool_list, TOKEN_READ, ALL, REFUSED) \
    ROUTE("PUT", "/v1/pools/{pool}", api_pool_put, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("DELETE", "/v1/pools/{pool}", api_pool_delete, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("DELETE", "/v1/pools/{pool}/orders", api_order_clear, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    /* An order stays within the maximum, and a token that may submit can cause orders anyway. */ \
    ROUTE("POST", "/v1/pools/{pool}/orders", api_order_create, TOKEN_SUBMIT, ALL, REFUSED, WRITE) \
    ROUTE("POST", "/v1/pools/{pool}/orders/{order}/fail", api_order_fail, TOKEN_SUBMIT, ALL, \
          REFUSED, WRITE) \
    ROUTE("GET", "/v1/audit", api_audit_list, TOKEN_ADMIN, ALL, REFUSED, MERGE(NEWEST, "records"), \
          .wait_ms = 10000) \
    ROUTE("POST", "/v1/join", api_join, TOKEN_JOIN, ALL, REFUSED) \
    ROUTE("GET", "/v1/keys", api_keys, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/keys/rotate", api_keys_rotate, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("GET", "/v1/tokens", api_token_list, TOKEN_ADMIN, ALL, REFUSED) \
    ROUTE("POST", "/v1/tokens", api_token_create, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("DELETE", "/v1/tokens/{name}", api_token_revoke, TOKEN_ADMIN, ALL, REFUSED, WRITE) \
    ROUTE("DELETE", "/v1/images/{name...}", api_image_delete, TOKEN_PUSH, IMAGE, NAMED, WRITE)
/* clang-format on */

#endif
