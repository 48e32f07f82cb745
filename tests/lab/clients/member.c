/*
 * member GROUP: joins a process group, tracks the quorum, and prints one line for each callback.
 *
 * Commands on standard input: `send COUNT SIZE`, `zero-copy SIZE`, `slow MICROSECONDS` (per message), `quiet` (prints
 * only the last message of each `send`), `leave`, `join`, `list`.
 */
#include "check.h"

#include <corosync/quorum.h>

static cpg_handle_t cpg;
static unsigned delay_us, is_quiet;
/* Over all messages so far, in their order. */
static uint64_t digest, received;

static void print_ids(const char *label, const uint32_t *ids, size_t count)
{
    printf(" %s=", label);
    for (size_t i = 0; i < count; i++)
        printf("%s%u", i ? "," : "", ids[i]);
}

static void print_members(const char *label, const struct cpg_address *list, size_t count, int with_reason)
{
    static const char *reasons[] = {"", "join", "leave", "nodedown", "nodeup", "procdown"};
    printf(" %s=", label);
    for (size_t i = 0; i < count; i++) {
        printf("%s%u/%u", i ? "," : "", list[i].nodeid, list[i].pid);
        if (with_reason)
            printf(":%s", reasons[list[i].reason]);
    }
}

/* The first byte of a message is 0 in the last one of a `send`, and the others follow from it. */
static void fill(uint8_t *bytes, size_t size, uint8_t first)
{
    for (size_t i = 0; i < size; i++)
        bytes[i] = first + i % 251;
}

static void on_message(cpg_handle_t handle, const struct cpg_name *group, uint32_t nodeid, uint32_t pid, void *message,
                       size_t size)
{
    const uint8_t *bytes = message;
    uint8_t first = size ? bytes[0] : 0;
    for (size_t i = 0; i < size; i++)
        if (bytes[i] != (uint8_t)(first + i % 251)) {
            printf("corrupt message\n");
            exit(1);
        }
    digest = ((digest * 1000003 + nodeid) * 1000003 + size) * 1000003 + first;
    received++;
    if (!is_quiet || first == 0)
        printf("message %u/%u size=%zu count=%" PRIu64 " digest=%" PRIx64 "\n", nodeid, pid, size, received, digest);
    if (delay_us)
        usleep(delay_us);
}

static void on_change(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *members,
                      size_t member_count, const struct cpg_address *left, size_t left_count,
                      const struct cpg_address *joined, size_t joined_count)
{
    printf("change");
    print_members("members", members, member_count, 0);
    print_members("left", left, left_count, 1);
    print_members("joined", joined, joined_count, 1);
    puts("");
}

static void on_totem(cpg_handle_t handle, struct cpg_ring_id ring, uint32_t count, const uint32_t *members)
{
    printf("totem");
    print_ids("members", members, count);
    printf(" ring=%u.%" PRIu64 "\n", ring.nodeid, ring.seq);
}

static void on_quorum(quorum_handle_t handle, uint32_t quorate, struct quorum_ring_id ring, uint32_t count,
                      const uint32_t *members)
{
    printf("quorum %s", quorate ? "yes" : "no");
    print_ids("members", members, count);
    printf(" ring=%u.%" PRIu64 "\n", ring.nodeid, ring.seq);
}

static void on_nodelist(quorum_handle_t handle, struct quorum_ring_id ring, uint32_t count, const uint32_t *members,
                        uint32_t joined_count, const uint32_t *joined, uint32_t left_count, const uint32_t *left)
{
    printf("nodelist");
    print_ids("members", members, count);
    print_ids("left", left, left_count);
    print_ids("joined", joined, joined_count);
    puts("");
}

static void send_messages(unsigned count, size_t size)
{
    struct iovec message = {malloc(size + 1), size};
    while (count--) {
        fill(message.iov_base, size, count ? count % 255 + 1 : 0);
        cs_error_t result;
        while ((result = cpg_mcast_joined(cpg, CPG_TYPE_AGREED, &message, 1)) == CS_ERR_TRY_AGAIN) {
            OK(cpg_dispatch(cpg, CS_DISPATCH_ALL));
            usleep(500);
        }
        if (result != CS_OK)
            printf("refused %d\n", result);
        OK(cpg_dispatch(cpg, CS_DISPATCH_ALL));
    }
    free(message.iov_base);
}

static void send_zero_copy(size_t size)
{
    void *buffer;
    for (int other = 0; other < 2000; other++)
        OK(cpg_zcb_alloc(cpg, 100, &buffer));
    OK(cpg_zcb_alloc(cpg, size, &buffer));
    fill(buffer, size, 0);
    OK(cpg_zcb_mcast_joined(cpg, CPG_TYPE_AGREED, buffer, size));
    OK(cpg_zcb_free(cpg, buffer));
}

static void list(struct cpg_name *group)
{
    struct cpg_address members[CPG_MEMBERS_MAX];
    int count = CPG_MEMBERS_MAX;
    OK(cpg_membership_get(cpg, group, members, &count));
    printf("list");
    print_members("members", members, count, 0);
    for (int kind = CPG_ITERATION_NAME_ONLY; kind <= CPG_ITERATION_ALL; kind++) {
        cpg_iteration_handle_t iteration;
        struct cpg_iteration_description_t entry;
        OK(cpg_iteration_initialize(cpg, kind, kind == CPG_ITERATION_ONE_GROUP ? group : NULL, &iteration));
        printf(" iteration%d=", kind);
        while (cpg_iteration_next(iteration, &entry) == CS_OK)
            printf("%.*s:%u;", (int)entry.group.length, entry.group.value, entry.nodeid);
        OK(cpg_iteration_finalize(iteration));
    }
    puts("");
}

int main(int argc, char **argv)
{
    CHECK(argc == 2);
    setvbuf(stdout, NULL, _IOLBF, 0);
    setvbuf(stdin, NULL, _IONBF, 0);
    struct cpg_name group = group_named(argv[1]);
    cpg_model_v1_data_t model = {CPG_MODEL_V1, on_message, on_change, on_totem, CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF};
    quorum_model_v1_data_t quorum_model = {QUORUM_MODEL_V1, on_quorum, on_nodelist};
    quorum_handle_t quorum;
    uint32_t quorum_type, nodeid;
    OK(cpg_model_initialize(&cpg, CPG_MODEL_V1, (cpg_model_data_t *)&model, NULL));
    OK(quorum_model_initialize(&quorum, QUORUM_MODEL_V1, (quorum_model_data_t *)&quorum_model, &quorum_type, NULL));
    OK(cpg_local_get(cpg, &nodeid));
    printf("self %u/%u\n", nodeid, getpid());
    OK(quorum_trackstart(quorum, CS_TRACK_CHANGES));
    OK(cpg_join(cpg, &group));
    RETURNS(CS_ERR_EXIST, cpg_join(cpg, &group));

    struct pollfd fds[] = {{0, POLLIN}, {-1, POLLIN}, {-1, POLLIN}};
    OK(cpg_fd_get(cpg, &fds[1].fd));
    OK(quorum_fd_get(quorum, &fds[2].fd));
    for (;;) {
        poll(fds, 3, -1);
        if (cpg_dispatch(cpg, CS_DISPATCH_ALL) != CS_OK ||
            (fds[2].revents && quorum_dispatch(quorum, CS_DISPATCH_ONE_NONBLOCKING) != CS_OK)) {
            puts("disconnected");
            return 2;
        }
        char line[64];
        unsigned count;
        size_t size;
        if (!fds[0].revents)
            continue;
        if (!fgets(line, sizeof line, stdin))
            return 0;
        if (sscanf(line, "send %u %zu", &count, &size) == 2)
            send_messages(count, size);
        else if (sscanf(line, "zero-copy %zu", &size) == 1)
            send_zero_copy(size);
        else if (!strcmp(line, "leave\n"))
            OK(cpg_leave(cpg, &group));
        else if (!strcmp(line, "join\n"))
            OK(cpg_join(cpg, &group));
        else if (!strcmp(line, "list\n"))
            list(&group);
        else if (!strcmp(line, "quiet\n"))
            is_quiet = 1;
        else
            CHECK(sscanf(line, "slow %u", &delay_us) == 1);
        printf("done %s", line);
    }
}
