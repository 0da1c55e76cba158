/* Direct sessions, which a majority of the voters renews without the leader, for spin.
 *
 * The property: a lease never expires while its holder relies on it.
 *
 * Raft is reduced to one log. `commit`, `saved` and `applied` count only the entries that change
 * the voters: 0 stands for the FIRST voters, 2 for the SECOND, 4 for the THIRD, and 1 and 3 for the
 * joint configurations between them. The entries that grant the lease, close it and raise the
 * feature level can be committed at any position between those.
 *
 * Every step can be delayed for any time or never happen. That covers lost and late messages,
 * paused processes and hanging disks. There are no terms: any node may collect answers, including
 * a deposed leader, and it may take any time to do so. Each answer says how long the voter would
 * still wait. The longest of these waits is remembered, and runs down whatever happens to the voters
 * afterwards. It does not matter which node remembers it, because passing it on only delays it.
 * Once it is over, the expiry can be committed at any later moment, so the holder must never rely
 * on the lease again. The close can be committed at any time, so safety does not depend on the
 * leader's reasons for it. Clocks do not drift here; the simulation covers that.
 *
 * A violation needs one renewal, a minimal majority that accepts it (`renewers`), and a minimal
 * majority that answers the second question (`witnesses`). The search tries all such choices.
 * These reductions keep it small, and remove only behaviour that could prevent a violation:
 *
 * - A node is forgotten as soon as it has nothing left to do as a renewer or witness.
 * - A node saves an entry only to commit or to apply it.
 * - A node applies changes only to reach a configuration in which its answer counts, in one step.
 *   A run stops when a node has passed that configuration without answering.
 * - A node applies the close as late as possible, but sees the grant as early as possible.
 * - A restart and the linearizable read that follows it are one step.
 *
 * The parameters come from the environment, so that one compiled search serves all cases.
 * tests/simulation/model/sessions.py lists the cases, and expects a violation for each omission.
 */

#define GRACE 1
#define NEVER 9                 /* the position of an entry that is not committed */
#define UNLIMITED 9             /* restarts */

/* Each of these leaves out one rule. */
#define NO_CLOSE (omit == 1)            /* voters refuse in memory, and no entry closes the lease */
#define CLOSE_UNCOMMITTED (omit == 2)   /* the leader asks again before the close is committed */
#define NO_REFUSAL (omit == 3)          /* a voter that was asked renews until it applies the close */
#define CLOSE_IGNORED (omit == 4)       /* a voter ignores the close in its state */
#define NO_FIRST_READ (omit == 5)       /* a restarted voter answers from an outdated state */
#define NO_WAIT_AT_START (omit == 6)    /* a restarted voter reports "not renewed" immediately */
#define NO_GRACE_AT_START (omit == 7)   /* it waits for the TTL, but not for the grace */
#define NO_WAIT_AT_GRANT (omit == 8)    /* a lease that a voter has never renewed is overdue there */
#define GRACE_REPLACED (omit == 9)      /* a later renewal cancels the grace of an earlier one */
#define COUNT_FROM_ANSWER (omit == 10)  /* the holder counts from the answers, not from its request */
#define LEADER_ALONE (omit == 11)       /* the leader does not ask the other voters */
#define CHANGE_UNAPPLIED (omit == 12)   /* a voter answers with an unapplied change in its log */
#define ANY_VOTERS (omit == 13)         /* answers count together although they list other voters */
#define NO_WAIT_AT_CHANGE (omit == 14)  /* a change of voters does not restart the count */
#define NO_GRACE_AT_CHANGE (omit == 15) /* it restarts the count, but without the grace */
#define NO_GRACE_IF_UNSEEN (omit == 16) /* no grace if the grant is applied together with the change */
#define SNAPSHOT_NO_CHANGE (omit == 17) /* a snapshot with the same voters is not taken as a change */
#define SNAPSHOT_UNAPPLIED (omit == 18) /* a voter answers before it has applied such a snapshot */
#define NAMES_ONLY (omit == 19)         /* answers list the voters without their membership index */
#define PATH_BY_LEVEL (omit == 20)      /* after the switch, the voters renew earlier sessions too */
#define LEADER_RENEWS (omit == 21)      /* the leader answers a keep-alive for a direct lease itself */
#define LEADER_EXPIRES (omit == 22)     /* the leader counts a direct lease like the other leases */
#define NO_READ_BELOW_LEVEL (omit == 23) /* a voter whose state starts below level 4 skips the read */
#define SHORTEST_REMEMBERED (omit == 26) /* the shortest wait of the majority is remembered */
#define GRACE_NOT_REMEMBERED (omit == 27) /* the remembered wait is at most a TTL */
#define OPEN_REMEMBERED (omit == 28)    /* answers to the first question are remembered, too */
/* These are no faults. They assert that a step is impossible, to show that the search reaches it. */
#define NEVER_EXPIRES (omit == 24)
#define NEVER_RENEWED (omit == 25)

/* The parameters. Voters are sets of the nodes 0 to 3, as bits. */
byte omit, ttl, restarts;
byte last;              /* the number of entries that change the voters: 0, 2 or 4 */
byte voters[3];         /* FIRST, SECOND and THIRD */
bool reuses_name;       /* node 3 has the name of node 0, which was removed but may still run */
bool upgrades;          /* the cluster starts below feature level 4 */

byte commit, saved[4], applied[4];
byte grant_at = NEVER, close_at = NEVER;    /* the value of `commit` when the entry was committed */
bool has_level;         /* feature level 4 is committed */
bool is_direct;         /* the lease was granted after that */

/* Sets of nodes. */
byte renewers, accepted;    /* the majority for the renewal, and who of it has accepted */
byte witnesses, silent;     /* the majority for the expiry, and who of it has answered */
byte refusing;              /* have been asked after the close, or have read it after a restart */
byte below_level;           /* have not applied feature level 4 */

byte holder_view, leader_view;  /* the configurations of which these are majorities */
byte asked, left;       /* the ticks that the renewal asks for, and how many of them are left */
byte wait[4];           /* the ticks until a witness reports "not renewed for a TTL" */
byte leader_wait;       /* the same for the leader's own count, which serves the other leases */
bool leader_expired;
byte remembered;        /* the ticks until the waits that the witnesses have reported are over */

#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define DOWN(x) x = (x > 0 -> x - 1 : 0)
#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define SIZE(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define MOST_OF(set, all) (2 * SIZE((set) & all) > SIZE(all))
#define MAJORITY(set, at) (MOST_OF(set, voters[(at) / 2]) && MOST_OF(set, voters[((at) + 1) / 2]))
#define SPARE(set, at, n) (HAS(set, n) && MAJORITY(set - BIT(n), at))
#define MINIMAL(set, at) (MAJORITY(set, at) && \
    !SPARE(set, at, 0) && !SPARE(set, at, 1) && !SPARE(set, at, 2) && !SPARE(set, at, 3))

/* The first and the last configuration can look the same. */
#define RETURNS (last == 4 && (voters[0] == voters[2] || (reuses_name && NAMES_ONLY)))
#define ALIKE(a, b) ((a) == (b) || (RETURNS && (a) % 4 == (b) % 4))

#define MATTERS(n) HAS((renewers & ~accepted) | (witnesses & ~silent), n)
#define COUNTS(n) HAS(witnesses & ~silent, n)
#define IS_GRANTED (grant_at != NEVER)
#define IS_CLOSED (close_at != NEVER)
#define IS_SETTLED(n) (saved[n] == applied[n] || CHANGE_UNAPPLIED || \
    (SNAPSHOT_UNAPPLIED && ALIKE(saved[n], applied[n])))
#define ANSWERS(n, view) (IS_GRANTED && !HAS(below_level, n) && IS_SETTLED(n) && \
    (ANY_VOTERS || ALIKE(applied[n], view)))
#define REFUSES(n) (HAS(refusing, n) || (applied[n] > close_at && !CLOSE_IGNORED))
#define VOTERS_RENEW (is_direct || (PATH_BY_LEVEL && has_level))
#define HOLDER_RELIES (left > 0 && accepted == renewers)
#define HAS_EXPIRED (leader_expired || \
    (silent == witnesses && remembered == 0 && (IS_CLOSED || NO_CLOSE)))

#define COUNTS_AT(n, index) ((HAS(renewers & ~accepted, n) && ALIKE(index, holder_view)) || \
    (COUNTS(n) && ALIKE(index, leader_view)))
#define HAS_PASSED(n, view) (saved[n] > view && !ALIKE(last, view))
#define IS_LATE(n) (!CHANGE_UNAPPLIED && !ANY_VOTERS && \
    ((HAS(renewers & ~accepted, n) && HAS_PASSED(n, holder_view)) || \
     (COUNTS(n) && HAS_PASSED(n, leader_view))))

#define WAIT(n, ticks) wait[n] = (COUNTS(n) -> (ticks) : 0)
#define EXTEND(n, ticks) WAIT(n, MAX(wait[n], ticks))
#define SAVE(set, n) saved[n] = (HAS(set, n) && MATTERS(n) -> commit : saved[n])

inline forget(n) {
    if
    :: !MATTERS(n) ->
        saved[n] = 0; applied[n] = 0;
        refusing = refusing & ~BIT(n); below_level = below_level & ~BIT(n)
    :: else
    fi
}

/* Applies the log up to `index`, entry by entry or as a snapshot. Only a lease that exists at a
   change of voters gets the grace. */
inline apply(n, index) {
    if
    :: grant_at >= index || NO_WAIT_AT_CHANGE
    :: NO_GRACE_IF_UNSEEN && applied[n] <= grant_at && grant_at < index -> EXTEND(n, ttl)
    :: SNAPSHOT_NO_CHANGE && ALIKE(applied[n], index)
    :: else -> EXTEND(n, ttl + !NO_GRACE_AT_CHANGE * GRACE)
    fi
    applied[n] = index
    saved[n] = MAX(saved[n], index)
}

/* Only a lease that the first read finds gets the grace. A later one counts from its grant. */
inline restart(n) {
    restarts = restarts - (restarts != UNLIMITED)
    refusing = refusing & ~BIT(n)
    if
    :: NO_FIRST_READ || (NO_READ_BELOW_LEVEL && upgrades) ->
        applied[n] = 0
        below_level = below_level | (upgrades << n)
        WAIT(n, IS_GRANTED * (ttl + NO_FIRST_READ * GRACE))
    :: else ->
        applied[n] = commit
        saved[n] = commit
        below_level = below_level & ~(has_level << n)
        refusing = refusing | ((IS_CLOSED && !CLOSE_IGNORED) << n)
        WAIT(n, (IS_GRANTED && !NO_WAIT_AT_START -> ttl + !NO_GRACE_AT_START * GRACE : 0))
    fi
}

inline remember(n) {
    if
    :: SHORTEST_REMEMBERED && silent -> remembered = (wait[n] < remembered -> wait[n] : remembered)
    :: GRACE_NOT_REMEMBERED && wait[n] > ttl -> remembered = ttl
    :: else -> remembered = MAX(remembered, wait[n])
    fi
    wait[n] = 0
    silent = silent | BIT(n)
}

inline grant() {
    grant_at = commit
    is_direct = has_level
    leader_wait = (!is_direct || LEADER_EXPIRES -> ttl : 0)
    if
    :: NO_WAIT_AT_GRANT
    :: else -> WAIT(0, ttl); WAIT(1, ttl); WAIT(2, ttl); WAIT(3, ttl)
    fi
}

#define APPLY(n, index) \
    :: d_step { COUNTS_AT(n, index) && applied[n] < index && index <= commit -> apply(n, index) }

#define VOTER(n) \
    APPLY(n, 1) APPLY(n, 2) APPLY(n, 3) APPLY(n, 4) \
    :: d_step { MATTERS(n) && has_level && HAS(below_level, n) -> \
        below_level = below_level & ~BIT(n) } \
    :: d_step { MATTERS(n) && restarts > 0 -> restart(n) } \
    /* It accepts the renewal. It need not know the lease, so it cannot tell if that is direct. */ \
    :: d_step { HAS(renewers & ~accepted, n) && left > 0 && VOTERS_RENEW && \
            ANSWERS(n, holder_view) && !REFUSES(n) -> \
        EXTEND(n, asked); accepted = accepted | BIT(n); forget(n) } \
    /* It accepts a later renewal without the grace. */ \
    :: d_step { GRACE_REPLACED && ANSWERS(n, holder_view) && !REFUSES(n) -> WAIT(n, ttl) } \
    /* It answers the leader's first question. */ \
    :: d_step { OPEN_REMEMBERED && COUNTS(n) && ANSWERS(n, leader_view) -> remember(n); forget(n) } \
    /* It answers the leader's second question. */ \
    :: d_step { COUNTS(n) && is_direct && (IS_CLOSED || NO_CLOSE || CLOSE_UNCOMMITTED) && \
            ANSWERS(n, leader_view) -> \
        refusing = refusing | (!NO_REFUSAL << n); remember(n); forget(n) }

#define COMMIT(set) \
    :: d_step { commit < last && MINIMAL(set, commit + 1) -> \
        commit++; SAVE(set, 0); SAVE(set, 1); SAVE(set, 2); SAVE(set, 3) }

active proctype cluster() provided (!(IS_LATE(0) || IS_LATE(1) || IS_LATE(2) || IS_LATE(3)))
{
    atomic {
        c_code {
            now.omit = atoi(getenv("OMIT"));
            now.ttl = atoi(getenv("TTL"));
            now.restarts = atoi(getenv("RESTARTS"));
            now.voters[0] = atoi(getenv("FIRST"));
            now.voters[1] = atoi(getenv("SECOND"));
            now.voters[2] = atoi(getenv("THIRD"));
            now.reuses_name = atoi(getenv("REUSES_NAME"));
            now.upgrades = atoi(getenv("UPGRADES"));
        }
        last = (voters[2] -> 4 : (voters[1] -> 2 : 0))
        has_level = !upgrades
        select (holder_view : 0 .. last)
        select (leader_view : 0 .. last)
        select (renewers : 1 .. 15)
        select (witnesses : 1 .. 15)
    }
    d_step {
        MINIMAL(renewers, holder_view) &&
        (LEADER_ALONE -> witnesses == 1 : MINIMAL(witnesses, leader_view)) &&
        HAS(renewers, 1) >= HAS(renewers, 2)    /* in all cases, nodes 1 and 2 are interchangeable */
        below_level = upgrades * (renewers | witnesses)
    }
    do
    VOTER(0) VOTER(1) VOTER(2) VOTER(3)
    COMMIT(1) COMMIT(2) COMMIT(3) COMMIT(4) COMMIT(5) COMMIT(6) COMMIT(7) COMMIT(8)
    COMMIT(9) COMMIT(10) COMMIT(11) COMMIT(12) COMMIT(13) COMMIT(14) COMMIT(15)
    :: d_step { !has_level -> has_level = true }
    :: d_step { is_direct && !IS_CLOSED && !NO_CLOSE -> close_at = commit }

    /* The holder relies on the grant itself, or on a later renewal with or without the grace. */
    :: d_step { !IS_GRANTED ->
        accepted = renewers; asked = ttl; left = ttl
        forget(0); forget(1); forget(2); forget(3)
        grant() }
    :: d_step { !IS_GRANTED -> grant() }
    :: d_step { IS_GRANTED && asked == 0 -> asked = ttl; left = asked }
    :: d_step { VOTERS_RENEW && IS_GRANTED && asked == 0 -> asked = ttl + GRACE; left = asked }

    /* The leader's path, for a session from before the switch. */
    :: d_step { (!is_direct || LEADER_RENEWS) && asked == ttl && !leader_expired ->
        accepted = renewers; leader_wait = ttl }
    :: d_step { IS_GRANTED && (!is_direct || LEADER_EXPIRES) && leader_wait == 0 ->
        leader_expired = true }

    /* A tick. The last tick of the renewal is left out, because nothing can go wrong after it. */
    :: d_step { left != 1 || (COUNT_FROM_ANSWER && accepted != renewers) ->
        DOWN(wait[0]); DOWN(wait[1]); DOWN(wait[2]); DOWN(wait[3]); DOWN(leader_wait)
        DOWN(remembered)
        if
        :: COUNT_FROM_ANSWER && accepted != renewers
        :: else -> DOWN(left)
        fi }

    :: HAS_EXPIRED && HOLDER_RELIES -> assert(!HOLDER_RELIES)
    :: NEVER_EXPIRES && is_direct && HAS_EXPIRED -> assert(HOLDER_RELIES)
    :: NEVER_RENEWED && asked > ttl && HOLDER_RELIES -> assert(!HOLDER_RELIES)
    od
}
