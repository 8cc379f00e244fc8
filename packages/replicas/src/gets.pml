/*
 * A model of one get as `MultiRangeGetHandler` serves it, for the model checker spin. It
 * accompanies the proofs "Confirming a leader" and "Gets of many ranges" in timestamp-order.ts.
 * Nothing ties it to the code, so change it when those rules change.
 * `npm run nightly -- gets-model` checks it.
 *
 * One range holds one key. A run has elections, and at most one put, one change of voters, one
 * split and one restart. Spin tries all orders of the steps, each of which is a `d_step`. The claim
 * is the assertion in `Get`: a get sees every write that was acknowledged before it began.
 *
 * The model leaves out timestamps (rules 6 and 7), intents, merges and snapshots. A request arrives
 * at once or never, but its sender acts on the answer in a later step, so answers can be late.
 */

/* --- Settings, which `spin -DNAME=value` overrides. A set of nodes has one bit per node. --- */

#ifndef NODES
#define NODES 3               /* At most 4. A node that is not a voter is a learner. */
#endif
#ifndef TERMS
#define TERMS 2
#endif
#define OLD_VOTERS 7          /* Nodes 0, 1 and 2. */
#ifndef NEW_VOTERS
#define NEW_VOTERS OLD_VOTERS
#endif
#ifndef MAY_SPLIT
#define MAY_SPLIT 0
#endif
#ifndef MAY_RESTART
#define MAY_RESTART 0
#endif
#ifndef WITHOUT
#define WITHOUT 0             /* A rule to remove, which must lead to a counterexample. */
#endif

/* The rules. The witness is the gateway's replica, whose term travels with the get. */
mtype = {
  ROUND,                  /* Unless the witness completes a quorum, a round confirms the leader. */
  WITNESS_TERM,           /* The witness counts only if it was in the leader's term. */
  LATE_SAMPLE,            /* The witness's term is sampled after the get began. */
  COMMIT_IN_TERM,         /* A leader serves only after it has applied an entry of its term. */
  READ_INDEX,             /* The get waits until the commit index at its arrival is applied. */
  DESCRIPTOR_CHECK,       /* The range must still hold the key then. */
  VOTERS_ONLY,            /* A learner confirms nobody. */
  BOTH_MAJORITIES,        /* In a joint configuration, old and new voters must confirm. */
  APPLY_BEFORE_CAMPAIGN,  /* A replica applies committed changes of voters before it campaigns. */
  STORED_COMMIT           /* The commit index is stored along with a change of voters. */
}
#define removed(rule) (WITHOUT == rule)

/* --- State. Steps reset the fields that they are done with, so that spin has fewer states. --- */

mtype = { FOLLOWER, CANDIDATE, LEADER }
mtype = { EMPTY, PUT, SPLIT, ENTER_JOINT, LEAVE_JOINT }
mtype = { OLD, JOINT, NEW }
mtype = { IDLE, SAMPLED, SENT, CONFIRMING, CONFIRMED }

/* An empty entry for each term after the first, the put, two for the change, and the split. */
#define LOG_MAX (TERMS + 2 + MAY_SPLIT)

typedef Entry { byte term; mtype kind }

typedef Replica {
  mtype role = FOLLOWER;
  byte term = 1;
  Entry log[LOG_MAX];     /* The entry with index x is log[x - 1]. */
  byte lastIndex, commit, storedCommit, applied;
  /* The applied state. */
  mtype config = OLD;
  bool hasPut, isSplit;
  /* The state of a candidate or leader. */
  byte votes, match[NODES];
  byte termStart;         /* The index of the leader's empty entry. */
  byte lastChange;        /* No change of voters lies above this index. */
}

typedef Call {
  mtype phase = IDLE;
  bool mustSeePut, mustSeeSplit;
  byte witness, witnessTerm;
  byte leader, term, readIndex;  /* These and `config` are noted when the get arrives. */
  mtype config;
  byte agreeing;                 /* The nodes that have answered the round with `term`. */
}

Replica node[NODES];
Call get;
bool isPutProposed, isChangeProposed, isSplitProposed, hasRestarted;
/* Once any replica has applied the split, the new range may acknowledge a write of the key. */
bool isPutAcked, isSplitAcked;
bool hasLeader[TERMS + 1];
/* Temporary variables within one step. */
hidden byte k, holders, nextCommit, entryKind, hasNewEntries, mayCampaign;

/* In each process below, `i` is the node that acts, and `j` is its peer. */
#define me node[i]
#define peer node[j]

#define only(n) (1 << (n))
#define has(set, n) (((set) >> (n)) & 1)
#define count(set) (has(set, 0) + has(set, 1) + has(set, 2) + has(set, 3))
#define isMajority(set, voters) (2 * count((set) & voters) > count(voters))
#define isQuorum(r, set) ( \
  (r.config == NEW || isMajority(set, OLD_VOTERS)) && \
  (r.config == OLD || isMajority(set, NEW_VOTERS)))
#define isVoter(n) ( \
  (node[n].config != NEW && has(OLD_VOTERS, n)) || \
  (node[n].config != OLD && has(NEW_VOTERS, n)))

/* --- Raft, in which a change of voters takes effect when it is applied --- */

#define lastTerm(r) (r.lastIndex == 0 -> 1 : r.log[r.lastIndex - 1].term)
#define isUpToDate(a, b) \
  (lastTerm(a) > lastTerm(b) || (lastTerm(a) == lastTerm(b) && a.lastIndex >= b.lastIndex))
#define isSameEntry(a, b) (a.term == b.term && a.kind == b.kind)
#define isChange(kind) (kind == ENTER_JOINT || kind == LEAVE_JOINT)
#define hasAppliedInTerm(r) (r.applied >= r.termStart)

inline becomeFollower(r, newTerm) {
  r.role = FOLLOWER;
  r.term = newTerm;
  for (k : 0 .. NODES - 1) { r.match[k] = 0 }
  r.votes = 0; r.termStart = 0; r.lastChange = 0
}

/* The stored commit index lags while only puts lie above it (decision 0006 of raft-core). */
inline storeCommit(r) {
  for (k : r.storedCommit .. r.lastIndex - 1) {
    if
    :: MAY_RESTART && r.log[k].kind != PUT && !removed(STORED_COMMIT) -> r.storedCommit = r.commit
    :: else
    fi
  }
  skip  /* A `d_step` cannot end with a loop. */
}

inline propose(newKind) {
  me.log[me.lastIndex].term = me.term;
  me.log[me.lastIndex].kind = newKind;
  me.lastIndex++;
  me.lastChange = (newKind == EMPTY || isChange(newKind) -> me.lastIndex : me.lastChange);
  storeCommit(me)
}

inline tryCampaign() {
  mayCampaign = true;
  for (k : me.applied .. me.commit - 1) { mayCampaign = mayCampaign && !isChange(me.log[k].kind) }
  if
  :: mayCampaign || removed(APPLY_BEFORE_CAMPAIGN) ->
     becomeFollower(me, me.term + 1);
     me.role = CANDIDATE;
     me.votes = only(i)
  :: else
  fi
}

inline becomeLeader() {
  assert(!hasLeader[me.term]);
  hasLeader[me.term] = true;
  me.role = LEADER;
  me.votes = 0;
  propose(EMPTY);
  me.termStart = me.lastIndex
}

/* Only entries of the leader's own term commit by counting. */
inline tryCommit() {
  nextCommit = (me.commit < me.termStart -> me.termStart : me.commit + 1);
  holders = only(i);
  for (k : 0 .. NODES - 1) { holders = holders | (me.match[k] >= nextCommit -> only(k) : 0) }
  me.commit = (isQuorum(me, holders) -> nextCommit : me.commit)
}

inline applyEntry() {
  entryKind = me.log[me.applied].kind;
  me.applied++;
  if
  :: entryKind == PUT && !me.isSplit -> me.hasPut = true; isPutAcked = true
  :: entryKind == SPLIT -> me.isSplit = true; isSplitAcked = true
  :: isChange(entryKind) ->
     me.config = (entryKind == ENTER_JOINT -> JOINT : NEW);
     if
     :: me.role == CANDIDATE || !isVoter(i) -> becomeFollower(me, me.term)
     :: else
     fi
  :: else
  fi
}

/* The term and the log are durable, but none of the applied state has been flushed. */
inline restart() {
  hasRestarted = true;
  becomeFollower(me, me.term);
  me.commit = me.storedCommit;
  me.applied = 0; me.config = OLD; me.hasPut = false; me.isSplit = false
}

/* The leader sends its whole log, which must never replace a committed entry. */
inline replicate() {
  becomeFollower(peer, me.term);
  hasNewEntries = me.match[j] < me.lastIndex;
  for (k : 0 .. LOG_MAX - 1) {
    assert(k >= peer.commit || isSameEntry(peer.log[k], me.log[k]));
    peer.log[k].term = me.log[k].term;
    peer.log[k].kind = me.log[k].kind
  }
  peer.lastIndex = me.lastIndex;
  peer.commit = (me.commit > peer.commit -> me.commit : peer.commit);
  me.match[j] = me.lastIndex;
  if
  :: hasNewEntries -> storeCommit(peer)
  :: else
  fi
}

#define isGetAt(n) ((get.phase == CONFIRMING || get.phase == CONFIRMED) && get.leader == n)

proctype Raft(byte i) {
  do
  :: d_step { me.role != LEADER && me.term < TERMS && isVoter(i) -> tryCampaign() }
  :: d_step { me.role == CANDIDATE && isQuorum(me, me.votes) -> becomeLeader() }
  :: d_step { me.role == LEADER && !isPutProposed -> isPutProposed = true; propose(PUT) }
  :: d_step { me.role == LEADER && MAY_SPLIT && !isSplitProposed ->
       isSplitProposed = true; propose(SPLIT) }
  :: d_step { me.role == LEADER && hasAppliedInTerm(me) &&
              NEW_VOTERS != OLD_VOTERS && !isChangeProposed ->
       isChangeProposed = true; propose(ENTER_JOINT) }
  :: d_step { me.role == LEADER && me.config == JOINT && me.applied >= me.lastChange ->
       propose(LEAVE_JOINT) }
  :: d_step { me.role == LEADER && me.commit < me.lastIndex -> tryCommit() }
  :: d_step { me.applied < me.commit -> applyEntry() }
  /* A get would end with its node, so such a restart has nothing to check. */
  :: d_step { MAY_RESTART && !hasRestarted && !isGetAt(i) -> restart() }
  od
}

proctype Link(byte i; byte j) {
  do
  /* The peer grants its vote. */
  :: d_step { me.role == CANDIDATE && peer.term < me.term && isUpToDate(me, peer) ->
       becomeFollower(peer, me.term);
       me.votes = me.votes | only(j) }
  :: d_step { me.role == LEADER && peer.term <= me.term &&
              (peer.term < me.term || me.match[j] < me.lastIndex || peer.commit < me.commit) ->
       replicate() }
  od
}

/* --- The get --- */

#define confirms(set) (isQuorum(me, set) || \
  (removed(VOTERS_ONLY) && count(set) >= 2) || \
  (removed(BOTH_MAJORITIES) && me.config == JOINT && isMajority(set, NEW_VOTERS)))
#define witnesses (get.witnessTerm == me.term || removed(WITNESS_TERM) -> only(get.witness) : 0)
/* To save states, the model follows only a get that has a write to miss. */
#define isAnyWriteAcked (isPutAcked || isSplitAcked)
#define couldBeStale (get.mustSeeSplit || !me.hasPut)

inline beginGet() { get.phase = SENT; get.mustSeePut = isPutAcked; get.mustSeeSplit = isSplitAcked }
inline sampleTerm() { get.witness = i; get.witnessTerm = me.term }

proctype Get(byte i) {
  do
  /* 1. The get begins with this node as its gateway. */
  :: d_step { get.phase == IDLE && isAnyWriteAcked -> beginGet(); sampleTerm() }
  :: d_step { get.phase == IDLE && removed(LATE_SAMPLE) -> sampleTerm(); get.phase = SAMPLED }
  :: d_step { get.phase == SAMPLED && isAnyWriteAcked -> beginGet() }

  /* 2. It arrives at a node that believes that it leads the key's range. */
  :: d_step { get.phase == SENT && me.role == LEADER && !me.isSplit && couldBeStale &&
              (hasAppliedInTerm(me) || removed(COMMIT_IN_TERM)) ->
       get.leader = i; get.term = me.term; get.readIndex = me.commit; get.config = me.config;
       get.agreeing = only(i);
       get.phase = (confirms(only(i) | witnesses) || removed(ROUND) -> CONFIRMED : CONFIRMING);
       get.witness = 0; get.witnessTerm = 0 }

  /* 3. If the witness was not enough, peers answer a round, and the leader counts them. */
  :: d_step { get.phase == CONFIRMING && me.term == get.term && !has(get.agreeing, i) ->
       get.agreeing = get.agreeing | only(i) }
  :: d_step { get.phase == CONFIRMING && get.leader == i &&
              me.role == LEADER && me.term == get.term && confirms(get.agreeing) ->
       get.phase = CONFIRMED;
       get.agreeing = 0; get.term = 0 }

  /* 4. The leader reads the key. A get that never gets here stands for a deferred one. */
  :: d_step { get.phase == CONFIRMED && get.leader == i && me.config == get.config &&
              (me.applied >= get.readIndex || removed(READ_INDEX)) &&
              (!me.isSplit || removed(DESCRIPTOR_CHECK)) ->
       assert(!get.mustSeeSplit && (me.hasPut || !get.mustSeePut)) }
  od
}

init {
  byte i, j;
  atomic {
    node[0].role = LEADER;
    hasLeader[1] = true;
    for (i : 0 .. NODES - 1) {
      run Raft(i);
      run Get(i);
      for (j : 0 .. NODES - 1) {
        if
        :: i != j -> run Link(i, j)
        :: else
        fi
      }
    }
  }
}
