/* What holds after a direct lease has been revoked, for spin.
 *
 * A revocation does not wait for the holder's deadline, and voters that have not applied it still
 * renew the lease. So the lock can have two holders for a moment, as with any other lease. The
 * property is that this ends, even if those voters never apply another entry: when nothing more
 * can happen, the revoked session and its successor are not both renewed by a majority.
 *
 * The nodes 0, 1 and 2 are voters, and node 3 is a learner. The revocation is committed, and the
 * successor's node has applied it. The search tries all positions of the two sessions, all sets of
 * broken links, and all sets of nodes that cannot apply. A restarted node may never complete its
 * first read, because the cluster may have no leader.
 *
 * The rule: requests and responses carry the sender's applied index. A voter that sees a higher
 * index than its own asks the other members which of its leases are closed or gone, and refuses
 * those.
 *
 * The parameters come from the environment. tests/simulation/model/sessions.py lists the cases.
 */

#define UNLIMITED 9             /* restarts */

/* Each of these leaves out a part of the rule. */
#define NO_QUESTION (omit == 1)         /* a lagging voter does not ask */
#define LEADER_REPEATS (omit == 2)      /* instead, the leader tells the voters, until it restarts */
#define NO_INDEX_IN_REQUEST (omit == 3) /* only responses carry the applied index */
#define ONLY_KNOWN_LEASES (omit == 4)   /* a voter does not ask about a grant that it has not applied */
#define ONLY_VOTERS_ASKED (omit == 5)   /* a voter does not ask learners */
#define SILENT_UNTIL_READ (omit == 6)   /* a restarted node tells nothing before its first read */
/* These are limits of the design: the property does not hold under these faults. */
#define ONE_WAY_LINKS (omit == 7)       /* a node can call another, but cannot be called by it */
#define STATE_LOST (omit == 8)          /* a crash undoes the revocation where it was applied */

#define VOTERS 7
#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define IS_MAJORITY(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) >= 2)

byte omit, restarts;
byte holder, successor;     /* the nodes of the two sessions */
byte calls[4];              /* the nodes from which this node gets a response, including itself */
bool is_repeating;          /* for LEADER_REPEATS, in which the successor's node is the leader */

/* Sets of nodes. */
byte stuck;                 /* cannot apply */
byte has_grant;             /* have applied the grant */
byte has_revocation;        /* have applied the revocation */
byte starting;              /* have not completed their first read, so they renew nothing */
byte lagging;               /* have seen a higher applied index than their own */
byte refusing;              /* have been told that the lease is gone */

#define TELLS (has_revocation & ~(SILENT_UNTIL_READ * starting))
#define ANSWERING (VOTERS & ~starting)
#define SUCCESSOR_IS_RENEWED IS_MAJORITY(calls[successor] & ANSWERING)
/* One "gone" would end the session, but that response may always arrive after the majority's. */
#define HOLDER_IS_RENEWED IS_MAJORITY(calls[holder] & ANSWERING & ~has_revocation & ~refusing)

#define IS_BEHIND(n) (n < 3 && !HAS(has_revocation, n))
#define HAS_SESSION(n) (n == holder || n == successor)
#define GETS_REQUEST(n, from) (HAS(TELLS, from) && HAS(calls[from], n) && !NO_INDEX_IN_REQUEST)
#define SEES_HIGHER_INDEX(n) (GETS_REQUEST(n, holder) || GETS_REQUEST(n, successor) || \
    (HAS_SESSION(n) && (calls[n] & TELLS & ANSWERING)))
#define GETS_ANSWER(n) (!NO_QUESTION && !LEADER_REPEATS && \
    (HAS(has_grant, n) || !ONLY_KNOWN_LEASES) && (calls[n] & TELLS & (ONLY_VOTERS_ASKED -> VOTERS : 15)))

/* Steps that are certain to happen if they stay possible. */
#define CERTAIN(n) \
    :: d_step { !HAS(stuck | has_revocation, n) -> has_revocation = has_revocation | BIT(n) } \
    :: d_step { IS_BEHIND(n) && !HAS(lagging, n) && SEES_HIGHER_INDEX(n) -> \
        lagging = lagging | BIT(n) } \
    :: d_step { HAS(lagging & ~refusing, n) && GETS_ANSWER(n) -> refusing = refusing | BIT(n) } \
    :: d_step { is_repeating && IS_BEHIND(n) && HAS(calls[successor] & ~refusing, n) -> \
        refusing = refusing | BIT(n) }

/* Steps that may or may not happen: a restart, and the first read after it. */
#define POSSIBLE(n) \
    :: d_step { restarts > 0 -> \
        restarts = restarts - (restarts != UNLIMITED); starting = starting | BIT(n); \
        lagging = lagging & ~BIT(n); refusing = refusing & ~BIT(n); \
        has_revocation = has_revocation & ~(STATE_LOST << n); \
        is_repeating = is_repeating && n != successor } \
    :: d_step { HAS(starting & has_revocation, n) -> starting = starting & ~BIT(n) }

#define LINK(a, b) \
    if \
    :: calls[a] = calls[a] | BIT(b); calls[b] = calls[b] | BIT(a) \
    :: ONE_WAY_LINKS -> calls[a] = calls[a] | BIT(b) \
    :: skip \
    fi

active proctype cluster()
{
    atomic {
        c_code { now.omit = atoi(getenv("OMIT")); now.restarts = atoi(getenv("RESTARTS")); }
        select (holder : 0 .. 3)
        select (successor : 0 .. 3)
        select (stuck : 0 .. 15)
        if
        :: has_grant = 15
        :: has_grant = BIT(holder) | BIT(successor)
        fi
        has_revocation = BIT(successor)
        is_repeating = LEADER_REPEATS
        calls[0] = 1; calls[1] = 2; calls[2] = 4; calls[3] = 8
        LINK(0, 1); LINK(0, 2); LINK(0, 3); LINK(1, 2); LINK(1, 3); LINK(2, 3)
    }
    do
    POSSIBLE(0) POSSIBLE(1) POSSIBLE(2) POSSIBLE(3)
    :: skip ->      /* without this, `else` would also depend on the steps above */
        if
        CERTAIN(0) CERTAIN(1) CERTAIN(2) CERTAIN(3)
        :: else -> assert(!(HOLDER_IS_RENEWED && SUCCESSOR_IS_RENEWED))
        fi
    od
}
