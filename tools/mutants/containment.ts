/**
 * Bugs planted in the containment of faults.
 *
 * @type {readonly import('./mutants.js').Mutant[]}
 */
export const containmentMutants = [
  {
    name: 'entry-decided-without-the-value-it-needs',
    row: 'rule: a replica does not apply an entry that depends on an unreadable value',
    file: 'packages/replicas/src/apply-queue.ts',
    find: 'if (!isSoleVoter(state)) {',
    put: 'if (state.replicaId === 0) {',
    test: 'packages/replicas/src/damaged-values.test.ts',
  },
  {
    name: 'unreadable-condition-answered-before-it-is-durable',
    row: 'rule: the outcome is flushed first, because a replay might read the value and decide differently',
    file: 'packages/replicas/src/apply-queue.ts',
    find: 'store.flush().then(() => {',
    put: 'Promise.resolve().then(() => {',
    test: 'packages/replicas/src/damaged-values.test.ts',
  },
  {
    name: 'half-a-change-is-flushed',
    row: 'rule: the memtable of a failed replica is never flushed',
    file: 'packages/storage/src/state/flush/dirty-replica-tracker.ts',
    find: ' && !replica.excluded)',
    put: ')',
    test: 'packages/replicas/src/damaged-values.test.ts',
  },
  {
    name: 'flush-fails-over-a-damaged-value',
    row: 'rule: a damaged value can be overwritten',
    file: 'packages/storage/src/state/flush/replaced-values.ts',
    find: "if (isReadFailure(readFailure(error))) return 'unreadable'",
    put: "if (error === undefined) return 'unreadable'",
    test: 'packages/replicas/src/damaged-values.test.ts',
  },
  {
    name: 'defect-of-one-replica-ends-the-turn',
    row: 'rule: a replica that throws does not stop the others',
    file: 'packages/replicas/src/ready-loop.ts',
    find: 'replica.process()\n      } catch (error) {\n        replica.onFailed(error)',
    put: 'replica.process()\n      } catch (error) {\n        this.#shared.onFatal(error)',
    test: 'packages/replicas/src/damaged-values.test.ts',
  },
  {
    name: 'full-follower-drops-the-empty-entry',
    row: "rule: a full store takes a new leader's empty entry",
    file: 'packages/replicas/src/store/store-monitor.ts',
    find: 'if (entries.every(({ type }) => type === EntryType.empty)) return true',
    put: 'if (entries.length === 0) return true',
    test: 'packages/replicas/src/store/store-monitor.test.ts',
  },
  {
    name: 'full-follower-drops-what-reads-wait-for',
    row: 'rule: a full store takes the entries that cannot commit without it',
    file: 'packages/replicas/src/store/store-monitor.ts',
    find: 'false) && this.#tryTakeRoom(entries)',
    put: 'false) && entries.length === 0',
    test: 'packages/simulator/src/scenarios/full-disks.test.ts',
  },
  {
    name: 'full-follower-leaves-no-room-for-the-protocol',
    row: "rule: a full store takes no client's entry that would make its log wait",
    file: 'packages/replicas/src/store/store-monitor.ts',
    find: 'if (neededBytes + PROTOCOL_ROOM_BYTES > log.roomBytes + freeBytes) return false',
    put: '',
    test: 'packages/simulator/src/scenarios/full-disks.test.ts',
  },
  {
    name: 'stuck-leader-counts-as-ready',
    row: 'rule: a leader that cannot commit in its term does not make a node ready',
    file: 'packages/node/src/status/leader-reachability.ts',
    find: 'if (this.#stuck.has(descriptor.rangeId)) return false',
    put: '',
    test: 'packages/simulator/src/scenarios/full-disks.test.ts',
  },
]
