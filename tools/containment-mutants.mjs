// @ts-check

/**
 * A fault stops the smallest thing that contains it.
 *
 * @type {readonly import('./mutants.mjs').Mutant[]}
 */
export const containmentMutants = [
  {
    name: 'entry-decided-without-the-value-it-needs',
    row: 'a replica that cannot read a value must not decide what an entry does',
    file: 'packages/replicas/src/committed-entries.ts',
    find: 'if (!isAlone(state)) {',
    put: 'if (state.replicaId === 0) {',
    test: 'packages/replicas',
  },
  {
    name: 'unreadable-condition-answered-before-it-is-durable',
    row: 'after a restart the value may be readable, and the entry do something else',
    file: 'packages/replicas/src/committed-entries.ts',
    find: 'store.flush().then(() => {',
    put: 'Promise.resolve().then(() => {',
    test: 'packages/replicas',
  },
  {
    name: 'half-a-change-is-flushed',
    row: 'what a failed replica has in memory is never flushed',
    file: 'packages/storage/src/state/flush/pending-flush.ts',
    find: ' && !replica.excluded)',
    put: ')',
    test: 'packages/replicas',
  },
  {
    name: 'flush-fails-over-a-damaged-value',
    row: 'a write mends a damaged value',
    file: 'packages/storage/src/state/flush/flusher.ts',
    find: "if (isReadFailure(readFailure(error))) return 'unreadable'",
    put: "if (error === undefined) return 'unreadable'",
    test: 'packages/replicas',
  },
  {
    name: 'defect-of-one-replica-ends-the-turn',
    row: 'one replica that throws does not stop the others',
    file: 'packages/replicas/src/ready-loop.ts',
    find: 'replica.process()\n      } catch (error) {\n        replica.onFailed(error)',
    put: 'replica.process()\n      } catch (error) {\n        this.#shared.onFatal(error)',
    test: 'packages/replicas',
  },
]
