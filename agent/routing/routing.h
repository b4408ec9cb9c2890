/*
 * routing - which node should run this run, and why.
 *
 * Pure. The caller describes the request and every node that gossip calls alive; the decision comes
 * with a verdict for each candidate, so that `agent explain` shows what was really decided. Hard
 * filters come first (draining, the user's requirements, architecture, instructions that the image
 * needs, sizes that can never fit, volumes and devices: data.h), then whether the job fails there,
 * then whether the node is a surplus or slow runner (surplus.h), then the user's preferences, then
 * room (sharing.h), then the policy:
 *
 *   learned         the least score (score.h). A run leaves the local node only for a trial or a
 *                   clear gain, and the last runs of a batch wait for a fast node (batch.h).
 *   least-loaded    the smallest share of its slots in use or waited for
 *   power-of-two    the less loaded of two drawn ones (Mitzenmacher 2001)
 *   random          one drawn
 *
 * A requirement (and a preference) is a string of a job document:
 *   NAME             the fact is there ("cpu-cpuid.AESNI")
 *   NAME=VALUE       a label or fact has exactly this value
 *   NAME!=VALUE      it has not (an absent fact satisfies this)
 *   NAME>=NUMBER     its value is a number and not smaller
 *   NAME in (A, B)   it has one of these values (parentheses may be left out)
 */
#ifndef AGENT_ROUTING_ROUTING_H
#define AGENT_ROUTING_ROUTING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/routing/profile.h"
#include "agent/routing/sharing.h"
#include "common/err.h"
#include "common/json.h"
#include "common/needs.h"
#include "common/rng.h"
#include "common/str.h"

enum { ROUTE_REQUIRE_TEXT_MAX = 128 };

struct route_fact {
    struct str name;
    struct str value; /* "true" for a capability */
};

/* What a job's runs have shown of a kind of machine, or of a single node. */
struct route_tried {
    float runs;  /* measured there, decayed */
    float tries; /* attempts there that make another trial less worth while */
    /* How many kinds or nodes share the budget for such a trial; 0: none is wanted there. */
    uint32_t sharers;
};

/* What learn.h says of one candidate, for the record; run_us is what decides. */
struct route_learned {
    uint64_t mean_us;    /* expected time, without the draw; 0: nothing was asked */
    double spread;       /* standard deviation of ln(mean_us): how sure that is */
    double ratio_spread; /* the same of ln(mean_us / that of the fastest class) */
    double noise;        /* standard deviation of ln(one run's time) */
    double runs;         /* runs of the job that count, decayed */
    double class_runs;   /* of them on this class */
    double variant_runs; /* of them with this image, command and environment, on any class */
    double class_tries;  /* attempts there that make another trial less worth while */
    bool may_try;        /* no trial of the job is under way */
    double health;       /* ln(how much slower than usual the node is now) */
    struct route_tried kind, node;
    uint64_t output_bytes; /* expected of this run: output, log and result files */
};

/* Does the job fail there? */
enum route_fails {
    ROUTE_FAILS_NONE, /* not that we know */
    ROUTE_FAILS_SOME, /* it did of late: rather on another node */
    ROUTE_FAILS_ALL,  /* always, and not elsewhere: others are waited for */
};

/* What is free of a node's disk and devices. */
struct route_stock {
    uint64_t disk_bytes;
    size_t kinds_len;
    struct {
        uint32_t hash; /* route_kind_hash() */
        uint32_t free;
    } kinds[NEEDS_KINDS_MAX];
};

/* What a node says of the workers of the jobs that it used last. */
enum { ROUTE_WORKERS_MAX = 32 };
struct route_workers {
    size_t len;
    struct route_worker {
        uint32_t job;     /* route_kind_hash() of its name */
        uint32_t init_ms; /* that a new worker takes there; 0: not known */
        uint32_t wait_ms; /* until a run that came now would have a worker; 0: one is idle */
    } v[ROUTE_WORKERS_MAX];
};

struct route_candidate {
    struct str node;
    bool local;
    bool draining;
    bool is_surplus;       /* a runner beyond what its pool needs, which leaves when idle */
    bool leaves_when_idle; /* a runner that is paid by the hour */
    uint64_t price_milli;  /* of the machine for an hour; 0: not set */
    bool image_warm;       /* every layer is unpacked there */
    uint64_t memory_bytes; /* what the node can give to runs in all */
    uint64_t memory_free_bytes;
    uint32_t cpu_milli;      /* 1000 = one processor */
    uint32_t cpu_held_milli; /* the sum of cores_milli over the runs there */
    uint32_t cpu_room_milli; /* the node is busy for a run that would take the sum above this,
                                unless the node holds nothing; 0: only slots bound the sum */
    struct route_sharing sharing;
    unsigned slots;
    unsigned slots_free;
    unsigned queued; /* runs that wait there */
    /* Runs of this run's batch that are placed there, and the mean time since then. */
    unsigned batch_runs;
    uint64_t batch_mean_age_us;
    unsigned batch_ending; /* of batch_runs: past three quarters of their predicted time */
    enum route_fails fails;
    bool illegal_there;  /* the job has died of SIGILL on its class */
    bool failed_last;    /* for a retry: the job's newest failure was there */
    bool only_failed;    /* the job has failed there, and has succeeded only on other nodes */
    bool refused;        /* it has refused this run, or did not answer: not chosen again */
    bool probed;         /* the load is from the node's recent response, not from its load row */
    struct str arch;     /* "x86_64", "arm64"; empty: not known, never filtered */
    uint8_t isa;         /* x86-64 level that programs can use, 1 to 4; 0: not known */
    struct str class_id; /* node class; empty: nothing can be learned of it */
    uint32_t
        kind; /* of machine, within the class: a hash of size, pool and devices; 0: not known */
    struct route_features features;
    struct route_learned learned;
    unsigned polluters;    /* runs there that take much cache and bandwidth */
    uint64_t wait_us;      /* expected until a slot is free; 0 of a busy node: it does not say */
    uint64_t forward_us;   /* what sending the run there costs */
    uint64_t cold_us;      /* expected for pull and unpack when not warm */
    uint32_t cold_runs;    /* cold starts there that cold_us was learned from; 0: it is a guess */
    uint64_t run_us;       /* expected service time, perhaps a draw of it; 0: not known */
    uint64_t age_us;       /* how old this description is */
    uint64_t disk_bytes;   /* what the node can give to runs' disks in all */
    bool has_devices;      /* usable ones */
    uint8_t devices_taken; /* 1 and the index of the run's kind that is in use there; 0: go by the
                              stock */
    const struct route_stock *stock;     /* NULL: not known; the node says no when it is asked */
    const struct route_workers *workers; /* NULL: it names none */
    const struct route_fact *facts;
    size_t facts_len;
};

enum { ROUTE_PLATFORMS_MAX = 16 };

/* One of the images in an index. */
struct route_platform {
    struct str arch; /* "amd64" */
    uint8_t level;   /* of amd64 the x86-64 level that it is made for; else 1 */
    uint8_t isa;     /* that its program says it needs; 0: not known */
};

enum route_policy { ROUTE_LEARNED, ROUTE_LEAST_LOADED, ROUTE_POWER_OF_TWO, ROUTE_RANDOM };

struct route_request {
    enum route_policy policy;
    struct rng *rng; /* breaks ties and draws; NULL: ties go by name, draws by a fixed seed */
    /* This run has waited so long already. It goes on waiting for a busy node only while that node
     * promises more than the wait has cost; UINT64_MAX: it takes what there is. */
    uint64_t waited_us;
    uint64_t horizon_us; /* cluster.scale_horizon, which bounds the wait of surplus.h */
    /* Runs of this run's batch that could start now, with this run; 0: it belongs to no batch. */
    uint32_t batch_waiting;
    struct route_turn turn;
    uint64_t memory_bytes;       /* that room is held for */
    uint64_t memory_limit_bytes; /* that the run may use at most; 0: the same */
    uint32_t cpu_milli;          /* 0: no quota asked */
    uint32_t cores_milli; /* processors that the run keeps busy; 0: not known, counts as one */
    const struct str *require;
    size_t require_len;
    const struct str *prefer; /* as require; a node that holds more of them goes first */
    size_t prefer_len;
    /* For the record: the size that times are predicted for, and that of the payload. */
    uint64_t size_bytes, payload_bytes;
    bool size_is_usual;   /* the run is imagined, with its job's usual size */
    uint64_t image_bytes; /* of the image, for the record (cold_us was made of it); 0: not known */
    struct str arch;      /* of the image; empty: any */
    uint8_t isa;          /* x86-64 level that the image's programs need; 0: any */
    /* Of an index, in place of arch and isa: a node runs the highest that is not above it. */
    struct route_platform platforms[ROUTE_PLATFORMS_MAX];
    size_t platforms_len; /* 0: it is no index, or does not say what it is for */
    uint8_t absent; /* enum route_feature_bit: instructions that the image does not have anywhere */
    bool pollutes;  /* the job has high memory bandwidth */
    struct str profile_key; /* for the record: which part of the job's profile counts; empty: all */
    struct str job;         /* whose volumes and caches; empty: a one-off */
    const struct needs *needs; /* NULL: no mounts, no devices */
    /* 1 + the index of a mount whose volume is not one directory on the nodes that the run may use.
     * No node takes the run then. 0: there is none. */
    size_t differing_mount;
    uint64_t disk_bytes; /* of its own on disk; 0: none */
    /* A disk that was learned, or 0; the smaller one that the run gets without it; the largest that
     * any run may have. */
    uint64_t disk_learned_bytes, disk_default_bytes, disk_max_bytes;
    bool has_worker; /* the job's runs are handed to workers (warm.h) */
};

enum route_verdict_kind {
    ROUTE_FIT,             /* could take it now */
    ROUTE_BUSY,            /* could take it later */
    ROUTE_DRAINING,        /* takes nothing new */
    ROUTE_REQUIREMENT,     /* a requirement does not hold */
    ROUTE_TOO_MUCH_MEMORY, /* more than the whole node has */
    ROUTE_TOO_MANY_CPUS,
    ROUTE_OTHER_ARCH, /* the image is for another architecture */
    ROUTE_ISA,        /* the image needs instructions that the node has not */
    ROUTE_REFUSED,    /* it said no, or nothing */
    ROUTE_TOO_MUCH_DISK,
    /* A run waits for these; require_index names the mount or the kind of device. */
    ROUTE_NO_VOLUME, /* an operator may add it */
    ROUTE_NO_DEVICE,
    ROUTE_DISK_TAKEN, /* other runs hold it */
    ROUTE_DEVICE_TAKEN,
    ROUTE_SURPLUS,     /* a surplus runner, while another node has room (surplus.h) */
    ROUTE_SLOW_RUNNER, /* a busy runner, while another node suits the job much better (surplus.h) */
};

enum route_caches { ROUTE_CACHES_NONE, ROUTE_CACHES_COLD, ROUTE_CACHES_WARM };

/* Who says how long a run waits for a worker on a node. */
enum route_warmth_source {
    ROUTE_WARMTH_NONE,    /* the job has no worker */
    ROUTE_WARMTH_NODE,    /* the node itself */
    ROUTE_WARMTH_CLASS,   /* other nodes of its class, by their init times */
    ROUTE_WARMTH_CLUSTER, /* nodes of other classes */
    ROUTE_WARMTH_GUESS,   /* nobody */
};

struct route_warmth {
    enum route_warmth_source source;
    uint64_t wait_us; /* of the score; 0: a worker is idle */
    uint64_t init_us; /* that a new worker takes; 0: not known */
};

/* What a run is expected to take on a candidate. The first four add up to the time until its end.
 */
struct route_times {
    uint64_t wait_us;
    uint64_t transfer_us; /* the payload there, and the output back */
    uint64_t start_us;    /* image, worker, and route_verdict.data_us */
    uint64_t run_us;      /* beside the runs already there */
    uint64_t harm_us;     /* the sum of the delays to those runs */
};

struct route_verdict {
    enum route_verdict_kind kind;
    size_t require_index; /* with ROUTE_REQUIREMENT */
    /* With ROUTE_FIT and ROUTE_BUSY: */
    uint64_t score_us;      /* what the policy compares; the smaller the better */
    uint64_t mean_score_us; /* the same from what is expected, without the draw */
    unsigned preferred;     /* preferences that hold */
    bool trial;             /* its class is due for a try, so it scores as if it were the fastest */
    uint64_t tie;           /* drawn, if there is a generator */
    uint64_t data_us;       /* of the score: cold caches, devices kept from others */
    enum route_caches cache;
    struct route_warmth warmth;
    struct route_times expected; /* only under the learned policy */
    /* The run has to wait there for a run of its own job, so the node is not chosen: the job has
     * its share, or has only failed there and has a run of this batch there. */
    bool job_full;
    bool is_last; /* ROUTE_FIT only as one of the batch's last runs (route_turn.is_last) */
};

enum route_basis {
    ROUTE_BASIS_NONE,    /* nobody was chosen */
    ROUTE_BASIS_LOCAL,   /* no peer promised a clear gain */
    ROUTE_BASIS_WAIT,    /* least expected wait and cold start: the time was not known */
    ROUTE_BASIS_REQUIRE, /* only one node passed the requirements */
    ROUTE_BASIS_PREFER,  /* a preference decided */
    ROUTE_BASIS_LEARNED, /* the best by what is known */
    ROUTE_BASIS_EXPLORE, /* the best by a draw of what is not known well */
    ROUTE_BASIS_LEAST_LOADED,
    ROUTE_BASIS_POWER_OF_TWO,
    ROUTE_BASIS_RANDOM,
    ROUTE_BASIS_HOLD, /* nobody yet: a busy node is so much better that waiting for it pays */
};

struct route_decision {
    ptrdiff_t chosen;      /* index of a candidate with ROUTE_FIT, or -1 */
    ptrdiff_t hold;        /* with ROUTE_BASIS_HOLD: the node that is worth waiting for; else -1 */
    ptrdiff_t start_ahead; /* a candidate that should start a worker for later runs, or -1 */
    bool waits_for_job;    /* with `hold`: the run waits until a run of its own job has ended */
    bool possible;         /* some candidate could ever take it: waiting makes sense */
    bool equipped;         /* and one of them has its volumes and devices today */
    enum route_basis basis;
};

/* 0, or -EINVAL with a sentence: checks the form of one requirement, as a job document is applied.
 */
int route_require_check(struct str require, struct err *e);
/* Does it hold for these facts? A malformed one never holds. */
bool route_require_holds(struct str require, const struct route_fact *facts, size_t facts_len);

/* What sending a run to another node costs, with its payload. */
uint64_t route_forward_us(uint64_t payload_bytes);
/* The processors that a run holds, in thousandths. */
uint32_t route_cores_of(const struct route_request *req);
/* Do the runs on the candidate hold too many processors for one more that holds so many? */
bool route_lacks_cpu(const struct route_candidate *c, uint32_t cores_milli);
/* How many times as long the run takes on the candidate as it would there alone; at least 1. */
double route_crowding(const struct route_request *req, const struct route_candidate *c);

/* Returns what a run of cores_milli takes that needs alone_us, on a node whose runs want `crowding`
 * times its processors. */
uint64_t route_stretch_us(uint64_t alone_us, uint32_t cores_milli, double crowding);
/* Returns how much longer a run takes that was expected to take expected_us; 0 if both are 0. */
uint64_t route_estimate_left_us(uint64_t expected_us, uint64_t age_us);

/* Is it ROUTE_FIT or ROUTE_BUSY? */
bool route_is_scored(const struct route_verdict *v);

/* The x86-64 level that the candidate would have to have: of the image, or of that one of the
 * index's which the candidate would run (or, when all are above it, of the lowest); 0: none is
 * said. False: nothing is for its architecture. */
bool route_needs(const struct route_request *req, const struct route_candidate *c,
                 uint8_t *ret_level);

/* Fills verdicts[candidates_len] and *ret. Ties go to the local node, then by draw, then to the
 * smaller name. */
void route_decide(const struct route_request *req, const struct route_candidate *candidates,
                  size_t candidates_len, struct route_verdict *verdicts,
                  struct route_decision *ret);
/* Has the node what the run needs, by this verdict? */
bool route_is_equipped(const struct route_verdict *v);
/* Has the node what the run needs, whether it has room now or not? */
bool route_could_take(const struct route_request *req, const struct route_candidate *c);

/* The candidates that explain a decision. */
enum { ROUTE_SHOWN_MAX = 5 };
struct route_shown {
    size_t len;
    size_t v[ROUTE_SHOWN_MAX]; /* indexes of candidates, ascending */
};
/* Picks the local node, the node that was chosen or is waited for, and its best rivals. The best
 * node of each further class comes first, because nodes of one class tell much the same. */
void route_pick_shown(const struct route_candidate *candidates, size_t candidates_len,
                      const struct route_verdict *verdicts, const struct route_decision *decision,
                      struct route_shown *ret);

const char *route_basis_name(enum route_basis basis);
/* The whole decision as one JSON object, for GET /v1/runs/{id}/placement. */
void route_to_json(struct json_w *w, const struct route_request *req,
                   const struct route_candidate *candidates, size_t candidates_len,
                   const struct route_verdict *verdicts, const struct route_decision *decision);
/* The same with only the candidates of route_pick_shown(), and the number of the others. */
void route_write_brief_decision(struct json_w *w, const struct route_request *req,
                                const struct route_candidate *candidates, size_t candidates_len,
                                const struct route_verdict *verdicts,
                                const struct route_decision *decision);

#endif
