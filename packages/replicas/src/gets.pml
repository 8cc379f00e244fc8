/*
 * A model of one get, for the model checker spin. A read at a snapshot takes the same path, so it
 * is called a get here too. The model accompanies the proofs in timestamp-order.ts, and uses their
 * rule numbers. Nothing ties it to the code, so change it when those rules change.
 * `npm run nightly -- gets-model` checks it.
 *
 * A run has one range, elections, and at most one put of the key that is read. The settings add
 * other events, each at most once. Spin tries all orders of the steps, each of which is atomic. It
 * checks the assertion in `Sender`: a get sees every write that was acknowledged before it began,
 * and a read at a snapshot S sees every write that ever commits at or below S.
 *
 * A request arrives at once or never, but its sender acts on the answer in a later step, so answers
 * can be late. The model leaves out:
 *
 * - merges, Raft snapshots, scans, and reads that a follower serves;
 * - rules 6 and 7 for a get without a snapshot;
 * - the oracle's own leadership, spare timestamps, and an S that was never issued;
 * - lock steps, commits, and the range that holds a transaction's record.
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
#ifndef MAY_REPLACE
#define MAY_REPLACE 0         /* A node may lose its replica, and get a successor with a new id. */
#endif
#ifndef FROM_CLIENT
#define FROM_CLIENT 0         /* The sender is a client (`ConfirmingSender`) instead of a node. */
#endif
#ifndef AT_SNAPSHOT
#define AT_SNAPSHOT 0         /* The get and the writes have timestamps. A client's is unchecked. */
#endif
#ifndef MAY_EXPIRE
#define MAY_EXPIRE 0          /* The key's old value has a TTL. Needs AT_SNAPSHOT. */
#endif
#ifndef HAS_INTENT
#define HAS_INTENT 0          /* The key has a committed intent, and the put resolves it. */
#endif
#ifndef WITHOUT
#define WITHOUT 0             /* A rule to remove, which must lead to a counterexample. */
#endif

/*
 * The rules. A request names a follower and its expected term. A node names its own replica and
 * samples the term, while a client guesses the term and asks the follower whether it was right.
 */
mtype = {
  ROUND,                  /* Unless the follower completes a quorum, a round confirms the leader. */
  EXPECTED_TERM,          /* The follower counts only if the expected term is the leader's. */
  LATE_SAMPLE,            /* A node samples its term after the get began and S was issued. */
  COMMIT_IN_TERM,         /* A leader serves only after it has applied an entry of its term. */
  READ_INDEX,             /* The get waits until the commit index at its arrival is applied. */
  DESCRIPTOR_CHECK,       /* The range must still hold the key then. */
  VOTERS_ONLY,            /* A learner confirms nobody. */
  BOTH_MAJORITIES,        /* In a joint configuration, old and new voters must confirm. */
  APPLY_BEFORE_CAMPAIGN,  /* A replica applies committed changes of voters before it campaigns. */
  STORED_COMMIT,          /* The commit index is stored along with a change of voters. */

  AWAIT_ANSWER,           /* A client uses the reply only after the follower has answered. */
  ANSWER_TERM,            /* That answer must have the expected term. */
  ANSWER_REPLICA_ID,      /* It must also come from the replica that the request names. */
  LATE_QUESTION,          /* The client asks after the get began, and reuses no older answer. */
  OWN_REQUEST,            /* An expected term confirms only the request that carries it. */

  OWN_TIMESTAMP_FIRST,    /* A piggybacked timestamp is above one requested in this term. */
  MAX_READ_TIMESTAMP,     /* Rule 3: after a read at a checked S, all proposals are above S. */
  AWAIT_PROPOSED,         /* Rule 4: a read waits for proposed writes of its key at or below S. */
  AWAIT_REQUESTED,        /* Rule 6: at an unchecked S, it waits for requested timestamps too. */
  PIGGYBACK_ABOVE,        /* Rule 7: later piggybacked timestamps are above an unchecked S. */
  SECOND_ROUND            /* A second pass ignores the expected term, and runs a new round. */
}
#define removed(rule) (WITHOUT == rule)

/* --- State. Steps reset the fields that they are done with, so that spin has fewer states. --- */

mtype = { FOLLOWER, CANDIDATE, LEADER }
mtype = { EMPTY, PUT, SPLIT, ENTER_JOINT, LEAVE_JOINT }
mtype = { OLD, JOINT, NEW }
mtype = { IDLE, SAMPLED, SENT, SECOND_PASS, CONFIRMING, CONFIRMED, REPLIED }
mtype = { REQUESTED, PIGGYBACKED, PROPOSED }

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
  byte putIndex;          /* Where this leader has proposed the put, if that has a timestamp. */
  byte lastTimestamp, maxReadTimestamp, uncheckedAt;
}

typedef Call {
  mtype phase = IDLE;
  bool mustSeePut, mustSeeSplit;
  byte at;                       /* The snapshot S. */
  byte follower, expectedTerm;
  bool isAnswered;               /* The client has accepted the follower's answer. */
  bool isSecondPass;
  byte leader, term, readIndex;  /* These and `config` are noted when the get arrives. */
  mtype config;
  byte agreeing;                 /* The nodes that have answered the round with `term`. */
}

typedef Write {
  mtype phase = IDLE;
  byte timestamp;
  byte leader, term;             /* The leader that has requested the timestamp, and its term. */
}

Replica node[NODES];
Call get;
Write put;
byte oracle;                     /* The last timestamp that was issued. */
byte replaced;                   /* The set of nodes whose replica is a successor. */
bool isOtherKeyWritten, isChangeProposed, isSplitProposed, hasRestarted;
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
  r.votes = 0; r.termStart = 0; r.lastChange = 0; r.putIndex = 0;
  r.lastTimestamp = 0; r.maxReadTimestamp = 0; r.uncheckedAt = 0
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

/*
 * The successor has lost the vote, and is back in the first term. No configuration has its id, so
 * it takes no part in Raft or in rounds. But it does answer a client that asks its node.
 */
inline replace() { replaced = only(i); becomeFollower(me, 1) }
#define isOriginal(n) (!has(replaced, n))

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
  :: d_step { me.role != LEADER && me.term < TERMS && isVoter(i) && isOriginal(i) -> tryCampaign() }
  :: d_step { me.role == CANDIDATE && isQuorum(me, me.votes) -> becomeLeader() }
  :: d_step { me.role == LEADER && !AT_SNAPSHOT && put.phase == IDLE ->
       put.phase = PROPOSED; propose(PUT) }
  :: d_step { me.role == LEADER && MAY_SPLIT && !isSplitProposed ->
       isSplitProposed = true; propose(SPLIT) }
  :: d_step { me.role == LEADER && hasAppliedInTerm(me) &&
              NEW_VOTERS != OLD_VOTERS && !isChangeProposed ->
       isChangeProposed = true; propose(ENTER_JOINT) }
  :: d_step { me.role == LEADER && me.config == JOINT && me.applied >= me.lastChange ->
       propose(LEAVE_JOINT) }
  :: d_step { me.role == LEADER && me.commit < me.lastIndex -> tryCommit() }
  :: d_step { me.applied < me.commit && isOriginal(i) -> applyEntry() }
  /* A get would end with its node, so such a restart has nothing to check. */
  :: d_step { MAY_RESTART && !hasRestarted && !isGetAt(i) -> restart() }
  :: d_step { MAY_REPLACE && replaced == 0 && !isGetAt(i) -> replace() }
  od
}

proctype Link(byte i; byte j) {
  do
  /* The peer grants its vote. */
  :: d_step { me.role == CANDIDATE && peer.term < me.term && isUpToDate(me, peer) &&
              isOriginal(j) ->
       becomeFollower(peer, me.term);
       me.votes = me.votes | only(j) }
  :: d_step { me.role == LEADER && peer.term <= me.term && isOriginal(j) &&
              (peer.term < me.term || me.match[j] < me.lastIndex || peer.commit < me.commit) ->
       replicate() }
  od
}

/* --- Writes with timestamps --- */

inline issue(result) { oracle++; result = oracle }

inline proposePut() {
  propose(PUT);
  me.putIndex = me.lastIndex; me.lastTimestamp = 0;
  put.phase = PROPOSED; put.leader = 0; put.term = 0
}

#define isPutRequestedHere (put.phase == REQUESTED && put.leader == i)
#define admitsPut (me.role == LEADER && put.timestamp > me.lastTimestamp && \
  (put.timestamp > me.maxReadTimestamp || removed(MAX_READ_TIMESTAMP)))

/* A rejected put is not retried, because its retry is like a put that arrives later. */
proctype Writes(byte i) {
  do
  :: d_step { me.role == LEADER && put.phase == IDLE ->
       put.phase = REQUESTED; put.leader = i; put.term = me.term; issue(put.timestamp) }
  :: d_step { isPutRequestedHere && put.term == me.term && admitsPut -> proposePut() }

  /* The leader writes another key. No get waits for that, so the model keeps only its timestamp. */
  :: d_step { me.role == LEADER && put.phase == IDLE && !isOtherKeyWritten ->
       isOtherKeyWritten = true; issue(me.lastTimestamp) }

  /* Rule 7 also admits a timestamp above one requested after the read, which is above S here. */
  :: d_step { put.phase == IDLE -> put.phase = PIGGYBACKED; issue(put.timestamp) }
  :: d_step { put.phase == PIGGYBACKED && admitsPut &&
              (me.lastTimestamp > 0 || removed(OWN_TIMESTAMP_FIRST)) &&
              (put.timestamp > me.uncheckedAt || removed(PIGGYBACK_ABOVE)) ->
       proposePut() }
  od
}

/* --- The sender of the get --- */

/* To save states, the model follows only a get that may have a write to miss. */
#define mayBegin (isPutAcked || isSplitAcked || (AT_SNAPSHOT && put.phase != IDLE) || \
  MAY_EXPIRE || HAS_INTENT)
#define isPutInSnapshot (AT_SNAPSHOT && put.timestamp <= get.at)

inline beginGet() {
  get.phase = SENT; get.mustSeePut = isPutAcked; get.mustSeeSplit = isSplitAcked;
  if
  :: AT_SNAPSHOT -> issue(get.at)
  :: else
  fi
}

inline sampleTerm() { get.follower = i; get.expectedTerm = me.term }

/* Node `i` has the replica that the request names. It may even be a learner, or the leader. */
proctype Sender(byte i) {
  byte guess;
  do
  /* The get begins with this node as its gateway. */
  :: d_step { !FROM_CLIENT && get.phase == IDLE && mayBegin && isOriginal(i) ->
       beginGet(); sampleTerm() }

  /* Or it begins in a client, with any guess. The follower answers before or after the leader. */
  :: atomic { FROM_CLIENT && get.phase == IDLE && mayBegin ->
       select(guess : 1 .. TERMS);
       beginGet(); get.follower = i; get.expectedTerm = guess }
  :: d_step { FROM_CLIENT && get.phase != IDLE && get.follower == i && !get.isAnswered &&
              (me.term == get.expectedTerm || removed(ANSWER_TERM)) &&
              (isOriginal(i) || removed(ANSWER_REPLICA_ID)) ->
       get.isAnswered = true }

  /* A faulty sender relies on a term that it learned before the get began. */
  :: d_step { get.phase == IDLE && (removed(LATE_SAMPLE) || removed(LATE_QUESTION)) ->
       sampleTerm(); get.isAnswered = FROM_CLIENT; get.phase = SAMPLED }
  :: d_step { get.phase == SAMPLED && mayBegin -> beginGet() }

  /* The sender uses a reply that lacks a write. This step repeats, as the put may commit later. */
  :: d_step { get.phase == REPLIED && (!FROM_CLIENT || get.isAnswered || removed(AWAIT_ANSWER)) ->
       assert(!get.mustSeeSplit && !get.mustSeePut && !(isPutAcked && isPutInSnapshot)) }
  od
}

/* --- The get at the leader --- */

#define confirms(set) (isQuorum(me, set) || \
  (removed(VOTERS_ONLY) && count(set) >= 2) || \
  (removed(BOTH_MAJORITIES) && me.config == JOINT && isMajority(set, NEW_VOTERS)))
#define followerCounts ((get.expectedTerm == me.term || removed(EXPECTED_TERM)) && \
  (!get.isSecondPass || removed(SECOND_ROUND)))
#define skipsRound \
  (confirms(only(i) | (followerCounts -> only(get.follower) : 0)) || removed(ROUND))
#define couldBeStale (get.mustSeeSplit || !me.hasPut)
#define isUnchecked (FROM_CLIENT && !get.isSecondPass)
#define awaitsPut (me.putIndex > me.commit && isPutInSnapshot && !removed(AWAIT_PROPOSED))
#define mayRead (get.phase == CONFIRMED && get.leader == i && me.config == get.config && \
  (me.applied >= get.readIndex || removed(READ_INDEX)) && \
  (!me.isSplit || removed(DESCRIPTOR_CHECK)) && couldBeStale)

inline arrive() {
  get.leader = i; get.term = me.term; get.config = me.config; get.agreeing = only(i);
  get.readIndex = (awaitsPut -> me.putIndex : me.commit);
  get.phase = (skipsRound -> CONFIRMED : CONFIRMING);
  if
  :: isUnchecked -> me.uncheckedAt = get.at
  :: else -> me.maxReadTimestamp = get.at
  fi
  if
  :: !FROM_CLIENT && !removed(SECOND_ROUND) -> get.follower = 0; get.expectedTerm = 0
  :: else
  fi
}

inline endPass(nextPhase) {
  get.phase = nextPhase;
  get.isSecondPass = (nextPhase == SECOND_PASS);
  get.term = 0; get.readIndex = 0; get.agreeing = 0
}

proctype Get(byte i) {
  do
  /*
   * 1. The get arrives at a node that believes that it leads the key's range. One that waits by
   * rule 6 is like one that arrives after the wait.
   */
  :: d_step { (get.phase == SENT || (get.phase == SECOND_PASS && get.leader == i)) &&
              me.role == LEADER && !me.isSplit && couldBeStale &&
              (hasAppliedInTerm(me) || removed(COMMIT_IN_TERM)) &&
              (!isUnchecked || !isPutRequestedHere || removed(AWAIT_REQUESTED)) ->
       arrive() }

  /* 2. If the follower was not enough, peers answer a round, and the leader counts them. */
  :: d_step { get.phase == CONFIRMING && me.term == get.term && isOriginal(i) &&
              !has(get.agreeing, i) ->
       get.agreeing = get.agreeing | only(i) }
  :: d_step { get.phase == CONFIRMING && get.leader == i &&
              me.role == LEADER && me.term == get.term && confirms(get.agreeing) ->
       get.phase = CONFIRMED;
       get.agreeing = 0; get.term = 0 }
  /* A faulty leader also counts this node because another client's request expects the term. */
  :: d_step { get.phase == CONFIRMING && removed(OWN_REQUEST) ->
       get.agreeing = get.agreeing | only(i) }

  /*
   * 3. The leader reads the key. A get that never gets here stands for a deferred one, or for one
   * that has seen the put, whether as a value or through the intent's record.
   */
  :: d_step { mayRead && (!HAS_INTENT || get.isSecondPass) -> endPass(REPLIED) }

  /* It reads an expiring value again, at a new timestamp. */
  :: d_step { MAY_EXPIRE && mayRead && !get.isSecondPass -> issue(get.at); endPass(SECOND_PASS) }

  /*
   * The record may be absent once any leader has resolved the intent. If the second pass still
   * found the intent, it would ignore a committed transaction.
   */
  :: d_step { HAS_INTENT && mayRead && !get.isSecondPass && isPutAcked ->
       get.mustSeePut = true; endPass(SECOND_PASS) }
  od
}

init {
  byte i, j;
  atomic {
    node[0].role = LEADER;
    hasLeader[1] = true;
    for (i : 0 .. NODES - 1) {
      run Raft(i);
      run Sender(i);
      run Get(i);
#if AT_SNAPSHOT
      run Writes(i);
#endif
      for (j : 0 .. NODES - 1) {
        if
        :: i != j -> run Link(i, j)
        :: else
        fi
      }
    }
  }
}
