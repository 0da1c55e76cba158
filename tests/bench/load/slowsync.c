/* slowsync MICROSECONDS COMMAND...: runs COMMAND, whose fsync and fdatasync take longer.
 *
 * With its files on tmpfs, each node then has a disk of its own with a known speed. It uses
 * seccomp_unotify(2), because Go programs ignore LD_PRELOAD. COMMAND keeps this process id.
 */
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { WAITING = 256 };

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000L + time.tv_nsec;
}

static void hold_syncs(int listener, long delay, pid_t parent) {
    struct { __u64 id; long due; } waiting[WAITING];
    long begun = 0, ended = 0;
    prctl(PR_SET_TIMERSLACK, 1);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent) exit(0); /* it has ended already */
    for (;;) {
        for (; ended < begun && waiting[ended % WAITING].due <= now(); ended++) {
            struct seccomp_notif_resp go_on = {
                .id = waiting[ended % WAITING].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &go_on);
        }
        long wait = ended < begun ? waiting[ended % WAITING].due - now() : 1000000000L;
        if (wait < 0) wait = 0;
        struct timespec timeout = {wait / 1000000000L, wait % 1000000000L};
        struct pollfd file = {listener, POLLIN, 0};
        struct seccomp_notif call = {0};
        if (ppoll(&file, 1, &timeout, NULL) <= 0) continue;
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
        waiting[begun % WAITING].id = call.id;
        waiting[begun++ % WAITING].due = now() + delay;
    }
}

int main(int count, char **words) {
    if (count < 3) return fputs("usage: slowsync MICROSECONDS COMMAND...\n", stderr), 2;
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int listener =
        syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) return perror("slowsync"), 2;
    pid_t parent = getpid();
    if (fork() == 0) hold_syncs(listener, atol(words[1]) * 1000, parent);
    execvp(words[2], words + 2);
    return perror(words[2]), 2;
}
