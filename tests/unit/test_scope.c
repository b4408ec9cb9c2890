#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "common/loop/scope.h"
#include "tests/lib/cases.h"

static char story[200]; /* what happened, in order */
static uv_loop_t uv;
static struct loop loop;
static struct loop_owner owner;
static struct scope root;

static void tell(const char *what)
{
    size_t n = strlen(story);
    (void)snprintf(story + n, sizeof story - n, "%s ", what);
}

static void owner_closed(struct loop_owner *o)
{
    tell("closed");
}

static int setup(void **state)
{
    story[0] = '\0';
    if (uv_loop_init(&uv) != 0 || loop_init(&loop, &uv) != 0) {
        return -1;
    }
    loop_owner_init(&owner, &loop, owner_closed);
    scope_init(&root, &owner);
    return 0;
}

static void run(void)
{
    (void)uv_run(&uv, UV_RUN_DEFAULT);
}

static void close_all(void)
{
    (void)scope_end(&root);
    loop_owner_close(&owner);
    run();
}

/* uv_loop_close() refuses when a handle is left, and LeakSanitizer sees what was not freed. */
static int teardown(void **state)
{
    close_all();
    loop_close(&loop);
    run();
    return uv_loop_close(&uv);
}

#define TEST_WITH_ROOT(name) TEST_BETWEEN(name, setup, teardown)

struct job {
    const char *name;
    uv_sem_t *gate; /* the thread waits for it */
    bool worked, on_loop;
    pthread_t loop_thread;
};

struct op {
    const char *name;
    struct scope_hook hook;
    struct scope_timer timer;
    struct scope_defer defer;
    struct job *job;
    int calls;
};

static void op_release(void *p)
{
    tell(((struct op *)p)->name);
}

static void job_release(void *p)
{
    tell(((struct job *)p)->worked ? "worked" : "idle");
}

static struct op *op_new(struct scope *parent, const char *name)
{
    struct op *op = scope_open(parent, sizeof *op, op_release);
    assert_non_null(op);
    op->name = name;
    return op;
}

static struct op *op_with_job(const char *name, uv_sem_t *gate)
{
    struct op *op = op_new(&root, name);
    op->job = scope_alloc(scope_of(op), sizeof *op->job, job_release);
    assert_non_null(op->job);
    *op->job = (struct job){ .name = name, .gate = gate, .loop_thread = pthread_self() };
    return op;
}

static void work(void *p)
{
    struct job *job = p;
    if (job->gate != NULL) {
        uv_sem_wait(job->gate);
    }
    job->on_loop = pthread_equal(pthread_self(), job->loop_thread) != 0;
    job->worked = true;
}

static void called(void *arg)
{
    tell("called");
}

static void hooked(void *arg)
{
    tell("hook");
}

TEST_WITH_ROOT(hooks_run_at_the_end_and_memory_goes_later_children_first)
{
    struct op *parent = op_new(&root, "parent");
    struct op *child = op_new(scope_of(parent), "child");
    struct op *other = op_new(&root, "other");
    scope_hook_add(scope_of(child), &child->hook, hooked, NULL);
    scope_hook_add(scope_of(parent), &parent->hook, hooked, NULL);
    scope_hook_remove(&parent->hook);
    assert_null(scope_end(scope_of(parent)));
    assert_string_equal(story, "hook ");
    assert_true(scope_ended(scope_of(child)));
    assert_false(scope_ended(scope_of(other)));
    (void)scope_end(scope_of(child)); /* a second time */
    run();
    assert_string_equal(story, "hook child parent ");
    close_all();
    assert_string_equal(story, "hook child parent other closed ");
}

TEST_WITH_ROOT(no_call_back_fires_after_the_end)
{
    struct op *op = op_with_job("op", NULL);
    scope_timer_start(scope_of(op), &op->timer, 0, 1, called, op);
    scope_defer_post(scope_of(op), &op->defer, called, op);
    SCOPE_WORK(&op->job, work, called, op);
    (void)scope_end(scope_of(op));
    assert_false(scope_timer_active(&op->timer));
    run();
    assert_string_equal(story, "worked op ");
}

TEST_WITH_ROOT(what_starts_in_an_ended_scope_never_calls_back)
{
    (void)scope_end(&root);
    run();
    struct op *op = op_with_job("op", NULL);
    scope_hook_add(scope_of(op), &op->hook, hooked, NULL);
    scope_timer_start(scope_of(op), &op->timer, 0, 0, called, op);
    scope_defer_post(scope_of(op), &op->defer, called, op);
    SCOPE_WORK(&op->job, work, called, op);
    close_all();
    assert_string_equal(story, "hook worked op closed ");
}

static void third_call_ends(void *arg)
{
    struct op *op = arg;
    if (++op->calls == 3) {
        (void)scope_end(scope_of(op));
    }
    tell(op->calls < 3 ? "tick" : "last");
    scope_defer_post(scope_of(op), &op->defer, called, op);
    scope_defer_post(scope_of(op), &op->defer, called, op); /* pending already */
}

TEST_WITH_ROOT(a_call_back_may_end_its_own_scope)
{
    struct op *op = op_new(&root, "op");
    scope_timer_start(scope_of(op), &op->timer, 1, 1, third_call_ends, op);
    assert_true(scope_timer_active(&op->timer));
    run();
    assert_string_equal(story, "tick called tick called last op ");
}

static void came_back(void *arg)
{
    struct op *op = arg;
    assert_true(op->job->worked);
    assert_false(op->job->on_loop);
    tell(op->job->name);
}

TEST_WITH_ROOT(the_loop_has_no_pointer_to_a_job_while_a_thread_has_it)
{
    struct op *op = op_with_job("op", NULL);
    SCOPE_WORK(&op->job, work, came_back, op);
    assert_null(op->job);
    run();
    assert_string_equal(story, "op ");
    op->job = scope_free(op->job);
    assert_string_equal(story, "op worked ");
}

TEST_WITH_ROOT(a_running_job_keeps_its_memory_and_the_owner)
{
    uv_sem_t gate;
    assert_int_equal(uv_sem_init(&gate, 0), 0);
    struct op *op = op_with_job("op", &gate);
    SCOPE_WORK(&op->job, work, called, op);
    (void)scope_end(&root);
    loop_owner_close(&owner);
    for (int i = 0; i < 10; i++) {
        (void)uv_run(&uv, UV_RUN_NOWAIT);
    }
    assert_string_equal(story, "");
    uv_sem_post(&gate);
    run();
    assert_string_equal(story, "worked op closed ");
    uv_sem_destroy(&gate);
}

TEST_WITH_ROOT(a_queue_runs_its_jobs_in_order_even_those_of_ended_scopes)
{
    struct scope_queue queue = { .busy = false };
    uv_sem_t gate;
    assert_int_equal(uv_sem_init(&gate, 0), 0);
    struct op *ops[] = { op_with_job("a", &gate), op_with_job("b", NULL), op_with_job("c", NULL) };
    for (size_t i = 0; i < 3; i++) {
        SCOPE_WORK_IN(&queue, &ops[i]->job, work, came_back, ops[i]);
    }
    (void)scope_end(scope_of(ops[1]));
    for (int i = 0; i < 10; i++) {
        uv_sleep(1);
        (void)uv_run(&uv, UV_RUN_NOWAIT);
    }
    assert_string_equal(story, "");
    uv_sem_post(&gate);
    run();
    assert_true(strcmp(story, "a worked b c ") == 0 || strcmp(story, "a c worked b ") == 0);
    assert_false(queue.busy);
    uv_sem_destroy(&gate);
}

TEST_WITH_ROOT(a_held_scope_keeps_its_memory)
{
    struct op *op = op_new(&root, "op");
    scope_hold(scope_of(op));
    (void)scope_end(scope_of(op));
    run();
    assert_string_equal(story, "");
    scope_drop(scope_of(op));
    run();
    assert_string_equal(story, "op ");
}

TEST_WITH_ROOT(a_stopped_scope_is_silent_and_keeps_its_memory)
{
    struct op *op = op_with_job("op", NULL);
    scope_hook_add(scope_of(op), &op->hook, hooked, NULL);
    scope_timer_start(scope_of(op), &op->timer, 0, 1, called, op);
    SCOPE_WORK(&op->job, work, called, op);
    scope_stop(&root);
    struct op *late = op_new(&root, "late");
    scope_hook_add(scope_of(late), &late->hook, hooked, NULL);
    run();
    assert_string_equal(story, "hook hook ");
    assert_true(scope_ended(scope_of(op)) && scope_ended(scope_of(late)));
    close_all();
    assert_string_equal(story, "hook hook late worked op closed ");
}
