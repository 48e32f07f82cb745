/*
 * Measures libcpg. Each program waits until the group has MEMBERS members.
 *
 * speed MEMBERS flood SIZE SECONDS   sends as fast as it may, then an empty message
 * speed MEMBERS ping SIZE COUNT      waits for the answer to each message, and prints each round trip in microseconds
 * speed MEMBERS echo                 answers each message of another node
 * speed MEMBERS listen               prints the messages per second between the first one and the empty one
 */
#include "check.h"

#include <time.h>

static cpg_handle_t cpg;
static int fd, is_echo, has_ended;
static uint32_t own;
static size_t members;
static uint64_t received, answers;
static double first_at, last_at;

static double now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void dispatch(int timeout_ms)
{
    poll(&(struct pollfd){fd, POLLIN}, 1, timeout_ms);
    OK(cpg_dispatch(cpg, CS_DISPATCH_ALL));
}

static void send_message(void *bytes, size_t size)
{
    cs_error_t result;
    while ((result = cpg_mcast_joined(cpg, CPG_TYPE_AGREED, &(struct iovec){bytes, size}, 1)) == CS_ERR_TRY_AGAIN)
        dispatch(1);
    OK(result);
}

static void on_message(cpg_handle_t handle, const struct cpg_name *group, uint32_t nodeid, uint32_t pid, void *message,
                       size_t size)
{
    if (received++ == 0)
        first_at = now();
    answers += nodeid != own;
    if (size == 0) {
        last_at = now();
        has_ended = 1;
    } else if (is_echo && nodeid != own) {
        send_message(message, size);
    }
}

static void on_change(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *list, size_t count,
                      const struct cpg_address *left, size_t left_count, const struct cpg_address *joined,
                      size_t joined_count)
{
    members = count;
}

int main(int argc, char **argv)
{
    CHECK(argc >= 3);
    const char *role = argv[2];
    size_t size = argc > 3 ? atoi(argv[3]) : 0;
    void *bytes = calloc(1, size + 1);
    struct cpg_name group = group_named("speed");
    cs_error_t result;
    is_echo = !strcmp(role, "echo");
    OK(cpg_initialize(&cpg, &(cpg_callbacks_t){on_message, on_change}));
    OK(cpg_fd_get(cpg, &fd));
    OK(cpg_local_get(cpg, &own));
    while ((result = cpg_join(cpg, &group)) == CS_ERR_TRY_AGAIN)
        usleep(10000);
    OK(result);
    alarm(120);
    while (members < (size_t)atoi(argv[1]) && !received)
        dispatch(-1);

    if (!strcmp(role, "flood")) {
        for (double end = now() + atof(argv[4]); now() < end; dispatch(0))
            for (int burst = 0; burst < 16; burst++)
                send_message(bytes, size);
        send_message(bytes, 0);
    } else if (!strcmp(role, "ping")) {
        for (uint64_t sent = 1; sent <= (uint64_t)atoi(argv[4]); sent++) {
            double start = now();
            send_message(bytes, size);
            while (answers < sent)
                dispatch(-1);
            printf("%.1f\n", (now() - start) * 1e6);
        }
        send_message(bytes, 0);
    }
    while (!has_ended)
        dispatch(-1);
    if (!strcmp(role, "listen"))
        printf("%.0f\n", (received - 1) / (last_at - first_at));
    return 0;
}
