/* A suspended holder asks its node to confirm its lock (raftd.api.leases.confirmation), for spin.
 *
 * The property: the holder does not resume if a majority of the voters knew, when the confirmation
 * began, that its key was deleted or its lease was revoked or closed. A later change races with a
 * holder that is running again, which revocations.pml covers. renewals.pml covers the expiry.
 *
 * The nodes 0, 1 and 2 are voters, and node 3 is a learner. The holder's node is 0 or 3. Entry 1 of
 * the log takes the lock away. After a deletion, entry 2 creates the key again with a new token.
 * A voter responds from its copy of the leases, which follows its state with a delay. Every step can
 * be delayed for any time. A restarted voter first applies all committed entries, which these
 * steps include.
 *
 * The parameter comes from the environment. tests/simulation/model/sessions.py lists the cases.
 */

/* Each of these leaves out one rule. */
#define NO_MAJORITY (omit == 1)         /* one response is enough */
#define LOSS_IGNORED (omit == 2)        /* a response that reports the lease as lost counts */
#define NO_CATCH_UP (omit == 3)         /* the node reads its state as it is */
#define LAST_INDEX (omit == 4)          /* the node applies only the index of the last response */
#define KEY_IGNORED (omit == 5)         /* a lease that exists counts as having its key */
#define REVOCATION_IGNORED (omit == 6)  /* only the voters' copies are asked about a revocation */
#define CLOSE_IGNORED (omit == 7)       /* only the voters' copies are asked about a close */
#define TOKEN_IGNORED (omit == 8)       /* a key that was created again counts */
#define EARLY_RESPONSES (omit == 9)     /* responses to a renewal before the call count */
/* This is no fault. It asserts that no holder resumes, to show that the search reaches that step. */
#define NEVER_RESUMES (omit == 10)

#define DELETE 0
#define REVOKE 1
#define CLOSE 2

#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define IS_MAJORITY(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) >= 2)

byte omit, holder, change;
byte commit, applied[4];
byte copy[3];           /* the index of each voter's copy of the leases */
byte refusing;          /* the voters that the leader has told to refuse the closed lease */

bool has_begun;         /* the confirmation */
bool is_taken;          /* a majority knew of the change at that time */
byte responded;         /* the set of voters */
bool is_lost;           /* a response reports the lease as lost */
byte awaited;           /* the index that the holder's node must apply */

#define KNOWS(n) (applied[n] > 0 || HAS(refusing, n))
#define IS_RENEWED ((NO_MAJORITY -> responded : IS_MAJORITY(responded)) && (!is_lost || LOSS_IGNORED))
#define HAS_CAUGHT_UP (applied[holder] >= awaited || NO_CATCH_UP)
#define STATE_AGREES (applied[holder] == 0 || \
    (change == DELETE && applied[holder] == 1 && KEY_IGNORED) || \
    (change == DELETE && applied[holder] == 2 && TOKEN_IGNORED) || \
    (change == REVOKE && REVOCATION_IGNORED) || (change == CLOSE && CLOSE_IGNORED))

#define APPLY(n) :: d_step { applied[n] < commit -> applied[n]++ }

#define VOTER(n) \
    APPLY(n) \
    :: d_step { copy[n] < applied[n] -> copy[n] = applied[n] } \
    :: d_step { change == CLOSE && commit > 0 -> refusing = refusing | BIT(n) } \
    :: d_step { (has_begun || EARLY_RESPONSES) && !HAS(responded, n) -> \
        responded = responded | BIT(n); \
        is_lost = is_lost || HAS(refusing, n) || (change != DELETE && copy[n] > 0); \
        awaited = (applied[n] > awaited || LAST_INDEX -> applied[n] : awaited) }

active proctype cluster()
{
    atomic {
        c_code { now.omit = atoi(getenv("OMIT")); }
        select (change : 0 .. 2)
        if
        :: holder = 0
        :: holder = 3
        fi
    }
    do
    VOTER(0) VOTER(1) VOTER(2) APPLY(3)
    :: d_step { commit < 1 + (change == DELETE) -> commit++ }
    :: d_step { !has_begun -> has_begun = true; is_taken = KNOWS(0) + KNOWS(1) + KNOWS(2) >= 2 }
    :: has_begun && IS_RENEWED && HAS_CAUGHT_UP && STATE_AGREES ->
        assert(!is_taken && !NEVER_RESUMES)
    od
}
