/* Promises and the read rule (raftd/raft/promises.py, raftd/raft/read_index.py), for spin.
 *
 * There are three servers, and 0 leads term 1. The voters are the bits of OLD_VOTERS; the others
 * are learners. A leader may replace them by NEW_VOTERS, through a joint configuration. A log has
 * up to LOG entries, each of which counts as a write, and there are TERMS terms.
 *
 * Messages are never removed: what a leader has appended, promised or been told in its term can
 * arrive at any later time, in any order, or never. A crash loses unsaved entries, the commit index
 * and the leadership. Terms and votes are saved at once. Reads run in turn, at any server.
 *
 * Each -DNO_... leaves out one rule. tests/simulation/model/promises.py expects a violation for each.
 */

#define N 3
#define OLD 0
#define JOINT 1
#define NEW 2
#define NOBODY 7

#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define BIT(n) (1 << (n))
#define SIZE(set) (((set) & 1) + ((set) >> 1 & 1) + ((set) >> 2 & 1))
#define MOST_OF(set, voters) (2 * SIZE((set) & voters) > SIZE(voters))
#define MAJORITY(set, members) \
    ((members == NEW || MOST_OF(set, OLD_VOTERS)) && (members == OLD || MOST_OF(set, NEW_VOTERS)))

typedef Log { byte term[LOG + 1]; byte members[LOG + 1]; byte last }
typedef Server { Log log; byte term; byte saved; byte commit; bool leads }
typedef Term {
    byte candidate = NOBODY;
    byte votes;
    byte last_term;     /* of the candidate's log */
    byte last_index;
    byte start;         /* the leader's first entry */
    Log sent;
    byte promised[N];
    byte acknowledged[N]
}

Server server[N];
Term term[TERMS + 1];

/* What clients may have seen: the highest commit index of any server, and those entries. */
byte shown;
byte shown_term[LOG + 1];

mtype = { IDLE, ASKED, PENDING };
mtype phase = IDLE;
byte reader, needed, witness_term, witness_saved;
byte read_term, read_index, read_promise, confirmed, reported;

hidden byte i, j, at;

#define ME server[me]
#define MINE term[ME.term]
#define MEMBERS ME.log.members[ME.log.last]
/* A server may have heard of any commit of entries that it has. */
#define HEARD (ME.log.term[shown] == shown_term[shown] -> shown : ME.commit)
#define IS_SETTLED (MEMBERS != JOINT && ME.log.members[HEARD] == MEMBERS)
#define HAS_LEADER (server[MINE.candidate].leads && server[MINE.candidate].term == ME.term)
#define SAVED_IN_TERM (ME.log.term[ME.saved] == ME.term -> ME.saved : 0)

inline commit_to(k) {
    for (j : 1 .. k) {
        assert(j > shown || shown_term[j] == ME.log.term[j]);  /* state machine safety */
        shown_term[j] = ME.log.term[j]
    }
    shown = MAX(shown, k)
}

inline cut_to(k) {
    for (j : k + 1 .. LOG) { ME.log.term[j] = 0; ME.log.members[j] = 0 }
    ME.log.last = k;
    ME.saved = MIN(ME.saved, k)
}

inline append(new_members) {
    ME.log.members[ME.log.last + 1] = new_members;
    ME.log.last++;
    ME.log.term[ME.log.last] = ME.term;
    for (j : 1 .. ME.log.last) {
        MINE.sent.term[j] = ME.log.term[j];
        MINE.sent.members[j] = ME.log.members[j]
    }
    MINE.sent.last = ME.log.last
}

inline end_read() {
    phase = IDLE; needed = 0;
    read_term = 0; read_index = 0; read_promise = 0; confirmed = 0; reported = 0
}

inline resign() {
    if
    :: ME.leads && read_term == ME.term -> end_read()
    :: else
    fi;
    if
    :: ME.leads -> for (j : 0 .. N - 1) { MINE.acknowledged[j] = 0 }; ME.leads = false; ME.commit = 0
    :: else
    fi
}

/* Figure 2: a leader commits an entry of its term that a majority has saved. */
#define HAS(n, k) ((n == me -> ME.saved : MINE.acknowledged[n]) >= k -> BIT(n) : 0)
#define COUNT(k) \
    :: d_step { ME.leads && k > ME.commit && k <= ME.log.last && ME.log.term[k] == ME.term \
            && MAJORITY(HAS(0, k) | HAS(1, k) | HAS(2, k), MEMBERS) -> \
        commit_to(k); ME.commit = k }

#ifdef NO_SAVE_BEFORE_PROMISE
#define PROMISABLE ME.log.last
#else
#define PROMISABLE ME.saved
#endif

#ifdef NO_MAJORITY_FOR_PROMISE
#define IS_PAIR(peer) true
#else
#define IS_PAIR(peer) (IS_SETTLED && MAJORITY(BIT(me) | BIT(peer), MEMBERS))
#endif

#define OWN MIN(MINE.promised[me], ME.saved)
#ifdef NO_TERM_OF_ENTRY
#define MAY_FOLLOW (OWN > ME.commit)
#else
#define MAY_FOLLOW (OWN > ME.commit && ME.log.term[OWN] == ME.term)
#endif

#ifdef NO_SAVED_IN_REPORT
#define REPORT ME.commit
#else
#define REPORT SAVED_IN_TERM
#endif

#ifdef NO_TERM_OF_WITNESS
#define IS_WITNESS true
#else
#define IS_WITNESS (witness_term == ME.term)
#endif

/* The read rule: each holder of an open promise has reported since the read began. */
#define KNOWS(n) (confirmed & BIT(n) || MIN(MINE.promised[n], read_promise) <= ME.commit)
#if defined(NO_READ_RULE) || defined(NO_NEW_REPORT)
#define MAY_RELEASE true
#else
#define MAY_RELEASE (KNOWS(0) && KNOWS(1) && KNOWS(2))
#endif

#define PROMISE(peer) \
    :: d_step { ME.leads && peer != me && IS_PAIR(peer) \
            && PROMISABLE > MAX(ME.commit, MINE.promised[peer]) -> \
        MINE.promised[peer] = PROMISABLE }

/* A vote, or any other message of a later term. */
#define IN_TERM(t) \
    :: d_step { t > ME.term && term[t].candidate != NOBODY -> \
        resign(); ME.term = t; \
        if \
        :: term[t].start == 0 && term[t].last_term * 8 + term[t].last_index \
                >= ME.log.term[ME.log.last] * 8 + ME.log.last -> \
            term[t].votes = term[t].votes | BIT(me) \
        :: else \
        fi }

proctype Run(byte me) {
end:
    do
    /* elections */
    :: d_step { ME.term < TERMS && term[ME.term + 1].candidate == NOBODY && ME.saved == ME.log.last ->
        resign(); ME.term++;
        MINE.candidate = me; MINE.votes = BIT(me);
        MINE.last_term = ME.log.term[ME.log.last]; MINE.last_index = ME.log.last }
    IN_TERM(TERMS - 1)
    IN_TERM(TERMS)
    :: d_step { MINE.candidate == me && MINE.start == 0 && MAJORITY(MINE.votes, MEMBERS) ->
        for (i : 1 .. shown) {  /* leader completeness */
            assert(shown_term[i] > ME.term || shown_term[i] == ME.log.term[i])
        }
        MINE.votes = 0; MINE.last_term = 0; MINE.last_index = 0;
        ME.leads = true; MINE.start = ME.log.last + 1;
        if
        :: ME.log.last < LOG -> append(MEMBERS)
        :: else
        fi }

    /* a leader */
    :: d_step { ME.leads && ME.log.last < LOG -> append(MEMBERS) }
#if OLD_VOTERS != NEW_VOTERS
    :: d_step { ME.leads && ME.log.last < LOG && MEMBERS != NEW &&
            ME.log.members[ME.commit] == MEMBERS && (ME.term == 1 || ME.commit >= MINE.start) ->
        append(MEMBERS + 1) }
#endif
    PROMISE(0)
    PROMISE(1)
    PROMISE(2)
    COUNT(1)
    COUNT(2)
#if LOG > 2
    COUNT(3)
#endif

    /* a follower takes the first entry that it lacks, and drops what contradicts it */
    :: d_step { MINE.candidate != me && MINE.sent.last > 0 &&
            ME.log.term[MINE.sent.last] != ME.term ->
        at = 1;
        do
        :: ME.log.term[at] == MINE.sent.term[at] -> at++
        :: else -> break
        od;
        cut_to(at - 1);
        ME.log.last = at;
        ME.log.term[at] = MINE.sent.term[at];
        ME.log.members[at] = MINE.sent.members[at] }
    :: d_step { MINE.candidate != me && MAY_FOLLOW ->
        at = OWN; commit_to(at);
#ifdef NO_SAVED_IN_REPORT
        ME.commit = at  /* otherwise no rule reads a follower's commit index */
#endif
    }

    /* the disk */
    :: d_step { ME.saved < ME.log.last ->
        ME.saved++;
        if
        :: !ME.leads && HAS_LEADER -> MINE.acknowledged[me] = SAVED_IN_TERM
        :: else
        fi }
    :: d_step { ME.leads || ME.commit > 0 || ME.saved < ME.log.last ->
        resign(); cut_to(ME.saved); ME.commit = 0 }

#ifndef WITHOUT_READS
    /* A read begins, and its server sends its term and its report. A leader gets them. */
    :: d_step { phase == IDLE && shown > 0 ->
        phase = ASKED; reader = me; needed = shown; witness_term = ME.term; witness_saved = REPORT }
    :: d_step { phase == ASKED && ME.leads ->
        phase = PENDING; read_term = ME.term; confirmed = BIT(me);
        read_index = MAX(ME.commit, (ME.term == 1 -> 0 : MINE.start));
        for (i : 0 .. N - 1) { read_promise = MAX(read_promise, MINE.promised[i]) }
        if
        :: reader != me && IS_WITNESS ->
            confirmed = confirmed | BIT(reader);
            reported = MIN(witness_saved, MINE.promised[reader])
        :: else
        fi;
        reader = 0; witness_term = 0; witness_saved = 0 }
    /* The answer to a heartbeat. To count it at once hides nothing: the release can come later. */
    :: d_step { phase == PENDING && ME.term == read_term && !(confirmed & BIT(me)) && HAS_LEADER ->
        confirmed = confirmed | BIT(me);
        reported = MAX(reported, MIN(REPORT, MINE.promised[me])) }
    :: d_step { phase == PENDING && ME.leads && ME.term == read_term &&
            MAJORITY(confirmed, MEMBERS) && MAY_RELEASE ->
#ifndef NO_READ_RULE
        read_index = MAX(read_index, MIN(read_promise, MAX(ME.commit, reported)));
#endif
        assert(read_index >= needed);  /* no stale read */
        end_read() }
#endif
    od
}

init {
    atomic {
        for (i : 0 .. N - 1) { server[i].term = 1 }
        server[0].leads = true; term[1].candidate = 0; term[1].start = 1;
        run Run(0); run Run(1); run Run(2)
    }
}
