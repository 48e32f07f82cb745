/*
 * calls cmap | votequorum | sam-quorum | sam-cmap: checks the calls of one library on a node of a quorate cluster of three.
 * calls veto: refuses every shutdown, as Pacemaker does.
 */
#include "check.h"

#include <signal.h>

#include <corosync/cfg.h>
#include <corosync/cmap.h>
#include <corosync/quorum.h>
#include <corosync/sam.h>
#include <corosync/votequorum.h>

static char seen[1024];

#define NOTE(...) snprintf(seen + strlen(seen), sizeof seen - strlen(seen), __VA_ARGS__)

static void on_key(cmap_handle_t handle, cmap_track_handle_t track, int32_t event, const char *key,
                   struct cmap_notify_value new_value, struct cmap_notify_value old_value, void *context)
{
    NOTE("%d %s %d>%d;", event, key, old_value.len ? *(const uint8_t *)old_value.data : -1,
         new_value.len ? *(const uint8_t *)new_value.data : -1);
}

static void check_cmap(void)
{
    cmap_handle_t map, stats;
    cmap_track_handle_t track;
    OK(cmap_initialize(&map));
    OK(cmap_track_add(map, "test.n", CMAP_TRACK_ADD | CMAP_TRACK_MODIFY | CMAP_TRACK_DELETE | CMAP_TRACK_PREFIX, on_key,
                      NULL, &track));
    OK(cmap_set_uint8(map, "test.number", 255));
    OK(cmap_set_uint8(map, "test.number", 255));
    OK(cmap_inc(map, "test.number"));
    OK(cmap_delete(map, "test.number"));
    RETURNS(CS_ERR_NOT_EXIST, cmap_delete(map, "test.number"));
    OK(cmap_set_string(map, "test.text", "value"));
    OK(cmap_set_int64(map, "test.long", -5));
    OK(cmap_dec(map, "test.long"));
    OK(cmap_set_double(map, "test.real", 0.25));
    OK(cmap_dispatch(map, CS_DISPATCH_ALL));
    CHECK(!strcmp(seen, "4 test.number -1>255;2 test.number 255>0;1 test.number 0>-1;"));
    OK(cmap_track_delete(map, track));

    char *text, key[CMAP_KEYNAME_MAXLEN + 1];
    int64_t number;
    double real;
    size_t length = 2;
    OK(cmap_get_string(map, "test.text", &text));
    OK(cmap_get_int64(map, "test.long", &number));
    OK(cmap_get_double(map, "test.real", &real));
    CHECK(!strcmp(text, "value") && number == -6 && real == 0.25);
    RETURNS(CS_ERR_INVALID_PARAM, cmap_get(map, "test.text", key, &length, NULL));
    RETURNS(CS_ERR_INVALID_PARAM, cmap_inc(map, "test.text"));
    RETURNS(CS_ERR_NAME_TOO_LONG, cmap_set_uint8(map, "no spaces", 1));
    RETURNS(CS_ERR_ACCESS, cmap_set_uint32(map, "runtime.config.totem.token", 1));
    RETURNS(CS_ERR_ACCESS, cmap_delete(map, "nodelist.local_node_pos"));

    cmap_iter_handle_t iteration;
    cmap_value_types_t type;
    seen[0] = 0;
    OK(cmap_iter_init(map, "test.", &iteration));
    while (cmap_iter_next(map, iteration, key, &length, &type) == CS_OK) {
        NOTE("%s %zu %d;", key, length, type);
        OK(cmap_delete(map, key));
    }
    OK(cmap_iter_finalize(map, iteration));
    CHECK(!strcmp(seen, "test.long 8 7;test.real 8 10;test.text 6 11;"));

    uint64_t active;
    OK(cmap_initialize_map(&stats, CMAP_MAP_STATS));
    OK(cmap_get_uint64(stats, "stats.ipcs.global.active", &active));
    CHECK(active == 2);
    RETURNS(CS_ERR_NOT_EXIST, cmap_get_string(stats, "totem.cluster_name", &text));
}

static void on_quorum_v0(quorum_handle_t handle, uint32_t quorate, uint64_t ring, uint32_t count, uint32_t *members)
{
    NOTE("v0 %u %u;", quorate, count);
}

static void on_votes(votequorum_handle_t handle, uint64_t context, uint32_t quorate, uint32_t count,
                     votequorum_node_t nodes[])
{
    NOTE("votes %" PRIu64 " %u %u %u;", context, quorate, count, nodes[count - 1].state);
}

static void on_nodes(votequorum_handle_t handle, uint64_t context, votequorum_ring_id_t ring, uint32_t count,
                     uint32_t nodes[])
{
    NOTE("nodes %" PRIu64 " %u %d;", context, count, ring.nodeid == nodes[0]);
}

static void check_votequorum(void)
{
    quorum_handle_t quorum;
    quorum_callbacks_t quorum_callbacks = {on_quorum_v0};
    uint32_t type;
    int quorate;
    OK(quorum_initialize(&quorum, &quorum_callbacks, &type));
    OK(quorum_getquorate(quorum, &quorate));
    CHECK(type == QUORUM_SET && quorate == 1);
    OK(quorum_trackstart(quorum, CS_TRACK_CURRENT));
    OK(quorum_dispatch(quorum, CS_DISPATCH_ALL));

    votequorum_handle_t votes;
    votequorum_callbacks_t callbacks = {.votequorum_quorum_notify_fn = on_votes, .votequorum_nodelist_notify_fn = on_nodes};
    struct votequorum_info info;
    OK(votequorum_initialize(&votes, &callbacks));
    OK(votequorum_trackstart(votes, 77, CS_TRACK_CHANGES));
    OK(votequorum_dispatch(votes, CS_DISPATCH_ALL));
    CHECK(!strcmp(seen, "v0 1 3;nodes 77 3 1;votes 77 1 3 1;"));
    OK(votequorum_trackstop(votes));
    RETURNS(CS_ERR_NOT_EXIST, votequorum_trackstop(votes));
    OK(votequorum_getinfo(votes, 0, &info));
    CHECK(info.node_votes == 1 && info.total_votes == 3 && info.quorum == 2 && info.flags == VOTEQUORUM_INFO_QUORATE);
    RETURNS(CS_ERR_NOT_EXIST, votequorum_getinfo(votes, 4242, &info));
}

/*
 * The first instance crashes, the second hangs, and the third finds what the first has stored.
 * The policies are checked one at a time. With both, libsam's supervisor answers sam_start twice, and dies of SIGPIPE
 * if the instance, now one answer ahead, exits before the last one is written.
 */
static void check_sam(sam_recovery_policy_t policy)
{
    unsigned instance;
    char stored[6];
    OK(sam_initialize(1500, SAM_RECOVERY_POLICY_RESTART | policy));
    OK(sam_register(&instance));
    OK(sam_start());
    if (instance == 1) {
        OK(sam_data_store("state", sizeof stored));
        raise(SIGKILL);
    }
    while (instance == 2)
        pause();
    OK(sam_data_restore(stored, sizeof stored));
    printf("instance %u has %s\n", instance, stored);
    OK(sam_finalize());
}

static void on_shutdown(corosync_cfg_handle_t handle, corosync_cfg_shutdown_flags_t flags)
{
    printf("asked %d\n", flags);
    corosync_cfg_replyto_shutdown(handle, COROSYNC_CFG_SHUTDOWN_FLAG_NO);
}

static void veto(void)
{
    corosync_cfg_handle_t cfg;
    corosync_cfg_callbacks_t callbacks = {on_shutdown};
    OK(corosync_cfg_initialize(&cfg, &callbacks));
    OK(corosync_cfg_trackstart(cfg, 0));
    puts("tracking");
    corosync_cfg_dispatch(cfg, CS_DISPATCH_BLOCKING);
    puts("disconnected");
}

int main(int argc, char **argv)
{
    CHECK(argc == 2);
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (!strcmp(argv[1], "cmap"))
        check_cmap();
    else if (!strcmp(argv[1], "votequorum"))
        check_votequorum();
    else if (!strcmp(argv[1], "sam-quorum"))
        check_sam(SAM_RECOVERY_POLICY_QUORUM);
    else if (!strcmp(argv[1], "sam-cmap"))
        check_sam(SAM_RECOVERY_POLICY_CMAP);
    else
        veto();
    return 0;
}
