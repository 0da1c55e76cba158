/* far MICROSECONDS LISTEN:TARGET...: a TCP proxy on loopback that delays each direction.
 *
 * One thread, so that it takes little from the cores that it shares with the nodes. It delays
 * bytes; it loses none and limits no bandwidth.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { FILES = 1024 };

struct piece { /* without bytes, it is the end of a connection */
    struct piece *next;
    long due;
    int from, to;
    ssize_t size;
    char bytes[];
};

static struct pollfd files[FILES];
static int target_port[FILES], partner[FILES], used;
static struct piece *first, *last;

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000L + time.tv_nsec;
}

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}, {0}};
}

static void watch(int file, int port, int other) {
    int on = 1;
    if (file < 0 || file >= FILES) exit(2);
    setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    while (used <= file) files[used++].fd = -1;
    files[file] = (struct pollfd){file, POLLIN, 0};
    target_port[file] = port;
    partner[file] = other;
}

static void pair_up(int listener) {
    struct sockaddr_in target = loopback(target_port[listener]);
    int near = accept(listener, NULL, NULL), far = socket(AF_INET, SOCK_STREAM, 0);
    if (near < 0 || connect(far, (struct sockaddr *)&target, sizeof target)) {
        close(near);
        close(far);
        return;
    }
    watch(near, 0, far);
    watch(far, 0, near);
}

static void take(int file, long delay) {
    static char buffer[1 << 16];
    ssize_t size = read(file, buffer, sizeof buffer);
    if (size <= 0) size = 0, files[file].fd = files[partner[file]].fd = -1;
    struct piece *piece = malloc(sizeof *piece + size);
    *piece = (struct piece){NULL, now() + delay, file, partner[file], size};
    memcpy(piece->bytes, buffer, size);
    last = *(first ? &last->next : &first) = piece;
}

static void deliver(void) {
    struct piece *piece = first;
    first = piece->next;
    if (piece->size) {
        send(piece->to, piece->bytes, piece->size, MSG_NOSIGNAL);
    } else {
        close(piece->from);
        close(piece->to);
    }
    free(piece);
}

int main(int count, char **words) {
    if (count < 3) return fputs("usage: far MICROSECONDS LISTEN:TARGET...\n", stderr), 2;
    long delay = atol(words[1]) * 1000;
    prctl(PR_SET_TIMERSLACK, 1);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    for (int word = 2; word < count; word++) {
        int from, to, on = 1, file = socket(AF_INET, SOCK_STREAM, 0);
        if (sscanf(words[word], "%d:%d", &from, &to) != 2) return 2;
        struct sockaddr_in address = loopback(from);
        setsockopt(file, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
        if (bind(file, (struct sockaddr *)&address, sizeof address) || listen(file, 64))
            return perror(words[word]), 2;
        watch(file, to, -1);
    }
    for (;;) {
        while (first && first->due <= now()) deliver();
        long wait = first ? first->due - now() : 1000000000L;
        if (wait < 0) wait = 0;
        struct timespec timeout = {wait / 1000000000L, wait % 1000000000L};
        if (ppoll(files, used, &timeout, NULL) <= 0) continue;
        for (int file = 0; file < used; file++) {
            if (files[file].fd < 0 || !files[file].revents) continue;
            if (target_port[file]) pair_up(file);
            else take(file, delay);
        }
    }
}
