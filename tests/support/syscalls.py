"""Finds the system calls with which a thread could wait for a disk or another process.

Run the program under `strace(path)`, and pass the lines of the thread that keeps a deadline, from
after its startup, to `blocking`. Calls that this module does not know count as blocking.
"""

from __future__ import annotations

import re

_HARMLESS = re.compile(
    r"(clock_\w+|get\w+|rt_sig\w+|mmap|munmap|mremap|mprotect|madvise|brk|futex|exit\w*|uname|dup2?"
    r"|p?poll|p?select6?|epoll_\w+|restart_syscall|kill|tgkill|pidfd_\w+|memfd_create|setpriority"
    r"|socket|bind|setsockopt|shutdown|recv\w+|set_robust_list|rseq|prlimit64|sched_\w+)\("
    r"|prctl\(PR_SET_NAME"
)
_ON_FILES = re.compile(
    r"(open|\w*stat[x]?|f?access|readlink|symlink|unlink|rename|f?chmod|mkdir|p?read|p?write|lseek"
    r"|getdents|ftruncate|ioctl|fcntl|flock|close|connect|send(to|msg))(at2?|64)?\("
)
_IN_MEMORY = ("/run/", "/proc/", "/sys/", "/memfd:", "/dev/shm/", "/dev/null/")
_LOCKS_A_PROCESS = re.compile(r"/proc/\d+/(environ|cmdline|maps|stat|fd|fdinfo|exe|cwd|root)\b")
_WAITS = re.compile(
    r"write\w*\([12]\b|flock\((?!.*LOCK_(NB|UN))|fcntl\(.*SETLKW|ioctl\(.*SIOCGIFINDEX"
)


def strace(path):
    """The words that trace a command, or `-p PID`, into one file `path.TID` for each thread."""
    return ["strace", "-qq", "-ff", "-y", "-s", "0", "-e", "signal=none", "-o", str(path)]


def blocking(lines, in_memory=()):
    """Return the calls that may wait. `in_memory` are further directories that stand for /run."""
    allowed = (*_IN_MEMORY, *(f"{each}/" for each in in_memory))

    own = re.search(r'"/proc/self/stat".*<(.*)>', "\n".join(lines))  # Python 3.13's os.fork

    def may_wait(line):
        line = line.replace(own[1], "/proc/self/stat") if own else line
        if _WAITS.match(line):
            return True
        if line.startswith(("wait4(", "waitid(")):
            return "WNOHANG" not in line
        if line.startswith("clone"):
            return "CLONE_VFORK" in line
        if _ON_FILES.match(line):
            paths = re.findall(r'["<](/[^">]*)', re.sub(r"AT_FDCWD<[^>]*>", "", line))
            return any(not f"{p}/".startswith(allowed) or _LOCKS_A_PROCESS.match(p) for p in paths)
        return not _HARMLESS.match(line)

    return [line for line in lines if re.match(r"\w+\(.*\) += ", line) and may_wait(line)]
