import { accessMutants } from './access.js'
import { backupMutants } from './backup.js'
import { confirmationMutants } from './confirmation.js'
import { confirmingClientMutants } from './confirming-client.js'
import { containmentMutants } from './containment.js'
import { coordinationMutants } from './coordination.js'
import { dedupMutants } from './dedup.js'
import { etcdMutants } from './etcd.js'
import { etcdKvMutants } from './etcd-kv.js'
import { logMutants } from './log.js'
import { multiRangeGetMutants } from './multi-range-gets.js'
import { placementMutants } from './placement.js'
import { raftCoreMutants } from './raft-core.js'
import { rangeMutants } from './range.js'
import { regressionMutants } from './regressions.js'
import { roundTripMutants } from './round-trip.js'
import { slowReadMutants } from './slow-read.js'
import { snapshotReadMutants } from './snapshot-reads.js'
import { spanHoldMutants } from './span-holds.js'
import { staleReadMutants } from './stale-read.js'
import { stateMutants } from './state.js'
import { strictSerializabilityMutants } from './strict-serializability.js'
import { transactionMutants } from './transaction.js'
import { updateMutants } from './update.js'
import { upgradeMutants } from './upgrade.js'
import { watchMutants } from './watch.js'

/**
 * A deliberate bug that a test must catch. See `bug-bank.ts`.
 *
 * @typedef {object} Mutant
 * @property {string} name
 * @property {string} row the failure it causes, as numbered in test/CATALOGUE.md, or a broken rule
 * @property {string} file
 * @property {string} find text that occurs exactly once in `file`
 * @property {string} put its replacement
 * @property {string} test the path prefix of the tests that must catch it
 * @property {string} [title] runs only the tests whose names contain this text
 * @property {string} [profile] a simulator profile whose random runs must find it too. Give one only
 *   if a few seeds usually suffice, so that no change of timing can hide the bug in 500.
 */

/** @type {readonly Mutant[]} */
export const mutants = [
  ...raftCoreMutants,
  ...rangeMutants,
  ...placementMutants,
  ...transactionMutants,
  ...dedupMutants,
  ...strictSerializabilityMutants,
  ...multiRangeGetMutants,
  ...spanHoldMutants,
  ...regressionMutants,
  ...roundTripMutants,
  ...slowReadMutants,
  ...snapshotReadMutants,
  ...staleReadMutants,
  ...logMutants,
  ...stateMutants,
  ...confirmationMutants,
  ...confirmingClientMutants,
  ...containmentMutants,
  ...upgradeMutants,
  ...accessMutants,
  ...watchMutants,
  ...etcdKvMutants,
  ...backupMutants,
  ...coordinationMutants,
  ...updateMutants,
  ...etcdMutants,
  {
    name: 'read-without-confirmation',
    row: '11: a deposed leader serves reads',
    file: 'packages/raft-core/src/raft-group.ts',
    find: 'voter === id || peers.includes(voter)',
    put: 'true',
    test: 'packages/raft-core/src/scripts',
  },
  {
    name: 'vote-without-comparing-logs',
    row: 'rule: a candidate needs an up-to-date log (paper 5.4.1)',
    file: 'packages/raft-core/src/elections.ts',
    find: 'if (!isUpToDate || !isFree) {',
    put: 'if (!isFree || log.lastIndex > 2 ** 40) {',
    test: 'packages/raft-core/src/scripts',
    profile: 'crash',
  },
  {
    name: 'two-votes-a-term',
    row: '26: a replica votes twice in one term',
    file: 'packages/raft-core/src/elections.ts',
    find: 'state.vote === from || (state.vote === NONE && state.leader === NONE)',
    put: 'state.vote === from || state.leader === NONE',
    test: 'packages/raft-core/src/scripts',
  },
  {
    name: 'append-acknowledged-before-durable',
    row: '9, 10: a follower acknowledges before its fsync',
    file: 'packages/raft-core/src/follower.ts',
    find: 'state.sendAfterSync(appendReply(state, to, true, index))',
    put: 'state.send(appendReply(state, to, true, index))',
    test: 'packages/raft-core/src/scripts',
    profile: 'disk',
  },
  {
    name: 'leader-counts-its-disk-too-early',
    row: '10: a leader counts its own log before its fsync',
    file: 'packages/raft-core/src/elections.ts',
    find: 'voter === id ? log.durableIndex',
    put: 'voter === id ? log.lastIndex',
    test: 'packages/raft-core/src/scripts',
    profile: 'disk',
  },
  {
    name: 'append-without-comparing-terms',
    row: 'rule: log matching (paper 5.3)',
    file: 'packages/raft-core/src/follower.ts',
    find: 'if (log.termAt(prevIndex) !== prevTerm) {',
    put: 'if (log.termAt(prevIndex) === undefined) {',
    test: 'packages/raft-core/src/scripts',
  },
  {
    name: 'log-without-fsync',
    row: '10: nothing is ever synced',
    file: 'packages/storage/src/log/log-batch-writer.ts',
    find: 'return file.writeThrough(',
    put: 'return file.write(',
    test: 'packages/storage/src/log/group-commit',
    profile: 'disk',
  },
  {
    name: 'second-cluster-beside-members-that-are-away',
    row: '34, 42: the first node returns with an empty disk and bootstraps a second cluster',
    file: 'packages/node/src/joining/cluster-bootstrap.ts',
    find: "if (kind !== 'empty') return",
    put: 'if (kind === undefined) return',
    test: 'packages/node/src/joining/cluster-bootstrap.test.ts',
  },
  {
    name: 'cut-links-stay-cut',
    row: '7, 41: one broken link stops ranges that have a majority',
    file: 'packages/rpc/src/relay/relaying-transport.ts',
    find: 'if (route === undefined) return',
    put: 'if (route !== undefined) return',
    test: 'packages/simulator/src/scenarios/cut-links.test.ts',
  },
  {
    name: 'unused-segment-file-recovered',
    row: '25: recovery mistakes an unused spare file for a segment',
    file: 'packages/storage/src/log/recovery.ts',
    find: 'if (!isTaken || !walkSegment(await reader.read(file), sequence, undefined).next().done) {',
    put: 'if (!isTaken) {',
    test: 'packages/storage/src/log',
  },
  {
    name: 'damage-taken-for-a-tear',
    row: '25: a damaged batch is treated as a torn tail, and later batches are lost',
    file: 'packages/storage/src/log/segment-walk.ts',
    find: 'if (!later ||',
    put: 'if (!later || number !== undefined ||',
    test: 'packages/storage/src/log/recovery',
  },
  {
    name: 'failed-fsync-tried-again',
    row: '22: the log continues after a failed fsync',
    file: 'packages/storage/src/log/group-commit.ts',
    find: '    } catch (error) {\n      this.fail(error)',
    put: '    } catch {\n      this.#current?.resolve()',
    test: 'packages/storage/src/log/group-commit',
    title: 'stops the log for good',
  },
  {
    name: 'compacted-by-a-commit-that-is-not-durable-here',
    row: '29: the log is compacted past the durable index',
    file: 'packages/replicas/src/store/log-retention.ts',
    find: 'Math.min(leader.core.commitIndex, leader.core.durableIndex)',
    put: 'leader.core.commitIndex',
    test: 'packages/replicas/src/multi-raft-host.test.ts',
  },
  {
    name: 'compacted-before-all-have-it',
    row: '29: the log drops entries that a lagging follower needs',
    file: 'packages/replicas/src/store/log-retention.ts',
    find: 'least = Math.min(least, leader.core.progressOf(member.replicaId)?.matchIndex ?? 0)',
    put: 'least = Math.min(least, leader.core.commitIndex)',
    test: 'packages/replicas/src/multi-raft-host.test.ts',
  },
  {
    name: 'applied-index-apart-from-the-data',
    row: '15: the applied index and the data are written separately',
    file: 'packages/storage/src/state/flush/memtable-flusher.ts',
    find: 'await catalog.write(batch, [...records, ...tombstones], writer)',
    put: 'await catalog.write(this.#deps.engine.batch(), [...records, ...tombstones], writer)\n      await batch.write()',
    test: 'packages/storage/src/state/state-store.test',
    title: 'is atomic despite a power failure',
  },
  {
    name: 'max-read-timestamp-not-raised-by-reads',
    row: 'rule: a write gets a higher timestamp than all earlier reads (timestamp rule 3)',
    file: 'packages/replicas/src/timestamp-order.ts',
    find: 'if (timestamp > this.#maxReadTimestamp) this.#maxReadTimestamp = timestamp',
    put: 'if (timestamp > this.#maxReadTimestamp + 2 ** 50) this.#maxReadTimestamp = timestamp',
    test: 'packages/replicas/src/timestamps.test.ts',
  },
  {
    name: 'read-does-not-wait-for-what-was-proposed',
    row: 'rule: a read waits for the proposed writes of its keys (timestamp rule 4)',
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: 'reply, request.at > 0 ? this.#lastEarlyWrite(request) : 0',
    put: 'reply, 0',
    test: 'packages/replicas/src/timestamps.test.ts',
  },
  {
    name: 'sole-voter-does-not-raise-its-max-read-timestamp',
    row: 'rule: a write gets a higher timestamp than all earlier reads (timestamp rule 3)',
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: 'order.raiseMaxReadTimestamp(request.at) // Rule 3.\n      this.#enqueue(',
    put: 'this.#enqueue(',
    test: 'packages/replicas/src/reads/sole-voter-reads',
  },
  {
    name: 'sole-voter-does-not-wait-for-what-it-proposed',
    row: 'rule: a read waits for the proposed writes of its keys (timestamp rule 4)',
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: '[read], indexMin)',
    put: '[read])',
    test: 'packages/replicas/src/reads/sole-voter-reads',
  },
  {
    name: 'timestamps-of-an-earlier-term',
    row: 'rule: a leader rejects timestamps that it requested in an earlier term (timestamp rule 1)',
    file: 'packages/replicas/src/timestamp-order.ts',
    find: 'askedIn === term',
    put: 'askedIn <= term',
    test: 'packages/replicas/src/write-proposer.test.ts',
  },
  {
    name: 'lost-proposal-outlasts-its-term',
    row: 'rule: a lost record of the oracle does not bind a later oracle (timestamp rule 2)',
    file: 'packages/replicas/src/timestamp-order.ts',
    find: 'term === this.#term ? this.#last : this.#lastApplied',
    put: 'this.#last',
    test: 'packages/replicas/src/timestamps.test.ts',
  },
  {
    name: 'timestamp-from-before-the-term',
    row: 'rule: a piggybacked timestamp must exceed one requested in this term (timestamp rule 1)',
    file: 'packages/replicas/src/timestamp-order.ts',
    find: 'return this.admits(first, this.#term, term)',
    put: 'return this.admits(first, term, term)',
    test: 'packages/replicas/src/piggybacked-timestamps',
  },
  {
    name: 'timestamp-claim-reused',
    row: 'rule: every attempt to get timestamps makes new claims',
    file: 'packages/timestamps/src/timestamp-client.ts',
    find: 'const claim = waiter.claim()',
    put: 'const claim = earlier.find((one) => one.waiter === waiter)?.claim ?? waiter.claim()',
    test: 'packages/timestamps/src/timestamp-client',
  },
  {
    name: 'timestamps-of-an-earlier-attempt',
    row: 'rule: the reply to an abandoned attempt does not count',
    file: 'packages/timestamps/src/timestamp-client.ts',
    find: 'if (!this.#inFlight.includes(attempt)) return',
    put: 'if (!this.#inFlight.includes(attempt)) attempt = this.#inFlight[0] ?? attempt',
    test: 'packages/timestamps/src/timestamp-client',
  },
  {
    name: 'timestamps-issued-after-the-confirming-turn',
    row: 'rule: the oracle issues timestamps in the turn that confirms its leadership',
    file: 'packages/timestamps/src/answer-timestamps.ts',
    find: "leader.confirm('committed', (round) => {",
    put: "leader.confirm('committed', async (round) => {\n    await Promise.resolve()",
    test: 'packages/timestamps/src/answer-timestamps',
  },
  {
    name: 'timestamp-of-a-deposed-oracle',
    row: 'rule: the receiver of a piggybacked timestamp must be in the same term as the oracle',
    file: 'packages/replicas/src/piggybacked-timestamps.ts',
    find: 'system.replicaId === replicaId && system.core.term === term',
    put: 'system.replicaId === replicaId && term > 0',
    test: 'packages/replicas/src/piggybacked-timestamps',
  },
  {
    name: 'timestamp-for-a-write-unconfirmed',
    row: 'rule: the sender of a write confirms the oracle only if their terms match',
    file: 'packages/replicas/src/piggybacked-timestamps.ts',
    find: 'return system.core.isConfirmedBy(replicaId, term) ?',
    put: 'return system.core.isConfirmedBy(replicaId, system.core.term) ?',
    test: 'packages/replicas/src/piggybacked-timestamps',
  },
  {
    name: 'carried-entries-read-before-they-are-written',
    row: 'rule: entries are read from disk only after their write has finished',
    file: 'packages/storage/src/log/entry-loader.ts',
    find: 'if (isBeingWritten) await',
    put: 'if (isBeingWritten && to < from) await',
    test: 'packages/storage/src/log/space',
  },
  {
    name: 'oracle-unconfirmed',
    row: 'rule: the oracle confirms its leadership after every request',
    file: 'packages/timestamps/src/answer-timestamps.ts',
    find: 'if (leader.isConfirmedBy(request))',
    put: 'if (request.count >= 0)',
    test: 'packages/replicas/src/timestamps',
  },
  {
    name: 'read-vouched-for-by-another-term',
    row: '11: a peer in another term confirms a read',
    file: 'packages/raft-core/src/raft-group.ts',
    find: 'const counts = term === state.term ? peer : NONE',
    put: 'const counts = term > 0 ? peer : NONE',
    test: 'packages/replicas/src/reads/confirmed-reads',
  },
  {
    name: 'oracle-begins-at-its-version',
    row: 'rule: a new oracle starts above the stored bound',
    file: 'packages/timestamps/src/timestamp-oracle.ts',
    find: 'next: record.bound + 1,',
    put: 'next: (stored?.version ?? 0) + 1,',
    test: 'packages/timestamps/src/timestamp-oracle',
    profile: 'crash',
  },
  {
    name: 'operations-forgotten',
    row: '27: a retry applies a write twice',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: 'if (sequences[at] === sequence) return this.outcomes[at]',
    put: 'if (sequences[at] === sequence && at < 0) return this.outcomes[at]',
    test: 'packages/ranges/src/apply/apply-entry',
    profile: 'swarm',
  },
  {
    name: 'idempotency-ids-forgotten',
    row: '27, 35: a client’s retry has two effects',
    file: 'packages/ranges/src/apply/apply-entry.ts',
    find: 'if (record === undefined || record.madeAt <= tenMinutesAgo) return undefined',
    put: 'if (record === undefined || record.madeAt > tenMinutesAgo) return undefined',
    test: 'packages/ranges/src/apply/apply-entry',
    profile: 'swarm',
  },
  {
    name: 'condition-not-checked-at-apply',
    row: 'rule: conditions are checked when a write is applied',
    file: 'packages/ranges/src/apply/apply-transaction.ts',
    find: '(ifVersion === undefined || ifVersion === newest)',
    put: '(ifVersion === undefined || ifVersion <= newest)',
    test: 'packages/ranges/src/apply/apply-entry',
    profile: 'calm',
  },
  {
    name: 'unknown-outcome-called-unavailable',
    row: 'rule: a write that may have been proposed has an unknown outcome',
    file: 'packages/router/src/dispatch/refusals.ts',
    find: "const isUnknown = batch.kind === 'write' && (batch.state === 'in-flight' || batch.mayBeProposed)",
    put: "const isUnknown = batch.kind === 'write' && batch.count === -1",
    test: 'packages/router/src/router.test',
    profile: 'swarm',
  },
  {
    name: 'request-keeps-its-memory',
    row: 'rule: the budget ends at zero',
    file: 'packages/rpc/src/peer-request-server.ts',
    find: 'answer, memory, isUrgent)\n      memory?.close()',
    put: 'answer, memory, isUrgent)\n      memory?.release(memory.bytes - 1)',
    test: 'packages/simulator/src/scenarios/small-budget',
  },
  {
    name: 'old-image-taken-back',
    row: '26: an old disk image reverts a vote',
    file: 'packages/rpc/src/peer-rollback-detector.ts',
    find: 'const contradiction = known && contradictionOf(known, boot)',
    put: 'const contradiction = known && boot.nonce < 0 ? contradictionOf(known, boot) : undefined',
    test: 'packages/rpc/src/peer-rollback-detector',
    profile: 'disk',
  },
  {
    name: 'outdated-probe-trusted',
    row: 'rule: a client probes a restarted node again before it uses a relay',
    file: 'packages/node/src/clients/relay-chooser.ts',
    find: 'if (isProbeOutdated || ',
    put: 'if (',
    test: 'packages/node/src/clients/node-address-tracker',
  },
  {
    name: 'large-write-unmarked',
    row: 'rule: a link that is busy with a large write is not silent',
    file: 'packages/rpc/src/send-window.ts',
    find: 'Math.min(this.stepBytes, UNMARKED_BYTES_MAX)',
    put: 'this.stepBytes',
    test: 'packages/rpc/src/send-window',
  },
  {
    name: 'canary',
    row: 'rule: acknowledged writes are applied (an obvious bug, to test the checkers)',
    file: 'packages/ranges/src/apply/apply-entry.ts',
    find: 'if (outcome === write.version) writes[kept++] = write',
    put: 'if (outcome === write.version && outcome % 50 !== 0) writes[kept++] = write',
    test: 'packages/ranges/src/apply/apply-entry',
    title: 'applies every write that it acknowledges',
    profile: 'calm',
  },
]
